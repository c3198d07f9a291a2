/* Generates signed device lists and prekeys for tests. See keychain.h. */
#include "tests/lib/keychain.h"
#include "base/assert.h"

#include <string.h>

void keychain_init(struct keychain *k, uint64_t account)
{
	memset(k, 0, sizeof *k);
	rand_seeded(&k->rand, account);
	k->account = account;
	sign_key_generate(&k->aik, &k->rand);
}

static unsigned device_index(const struct keychain *k, uint32_t number)
{
	unsigned i;

	for (i = 0; i < k->n && k->devices[i].number != number; i++)
		;
	AN(i < k->n);
	return i;
}

void keychain_add(struct keychain *k, uint32_t number)
{
	AN(k->n < DEVLIST_DEVICES_MAX);
	k->devices[k->n].number = number;
	k->devices[k->n].suites[0] = PREKEY_SUITE_HYBRID;
	sign_key_generate(&k->devices[k->n].identity, &k->rand);
	sign_key_generate(&k->devices[k->n].auth, &k->rand);
	k->n++;
}

void keychain_remove(struct keychain *k, uint32_t number)
{
	unsigned i = device_index(k, number);

	memmove(&k->devices[i], &k->devices[i + 1], (k->n - i - 1) * sizeof k->devices[0]);
	k->n--;
}

void keychain_list(struct keychain *k, struct buf *out)
{
	struct devlist *l = &k->list;
	unsigned i;

	memcpy(l->previous, l->hash, SHA256_LEN);
	l->account = k->account;
	l->epoch++;
	l->day = 20000 + l->epoch;
	l->n = k->n;
	memcpy(l->aik, k->aik.public, SIGN_PUBLIC_LEN);
	memset(l->devices, 0, sizeof l->devices);
	for (i = 0; i < k->n; i++) {
		struct devlist_device *d = &l->devices[i];

		d->device = k->devices[i].number;
		d->flags = i == 0 ? DEVLIST_PRIMARY : 0;
		memcpy(d->identity, k->devices[i].identity.public, SIGN_PUBLIC_LEN);
		memcpy(d->auth, k->devices[i].auth.public, SIGN_PUBLIC_LEN);
		memcpy(d->suites, k->devices[i].suites, DEVLIST_SUITES_MAX);
		devlist_prove(d->proof, k->account, l->aik, d->auth, &k->devices[i].identity);
	}
	devlist_sign(l, &k->aik);
	devlist_encode(out, l);
}

const uint8_t *keychain_identity(const struct keychain *k, uint32_t number)
{
	return k->devices[device_index(k, number)].identity.public;
}

static void generate_dh_key(struct keychain *k, uint8_t key[PREKEY_DH_LEN])
{
	rand_fill(&k->rand, key, PREKEY_DH_LEN);
	key[31] &= 0x3f;
}

/* Generates a well-formed ML-KEM public key: all coefficients zero, then a random seed. */
static void generate_kem_key(struct keychain *k, struct prekey_kem *x, uint8_t kind,
			     const struct sign_key *identity)
{
	x->kind = kind;
	x->id = ++k->kem_id;
	memset(x->key, 0, sizeof x->key);
	rand_fill(&k->rand, x->key + PREKEY_KEM_LEN - 32, 32);
	prekey_kem_sign(x, identity);
}

void keychain_prekeys(struct keychain *k, uint32_t number, unsigned n_one_time, unsigned n_kem,
		      struct buf *out)
{
	unsigned index = device_index(k, number), i;
	const struct sign_key *identity = &k->devices[index].identity;
	static struct prekeys p;

	memset(&p, 0, sizeof p);
	k->signed_id++;
	p.n_signed = 1;
	p.signed_keys[0].suite = k->devices[index].suites[0];
	p.signed_keys[0].id = k->signed_id;
	generate_dh_key(k, p.signed_keys[0].key);
	prekey_signed_sign(&p.signed_keys[0], identity);
	for (i = 0; i < n_kem; i++)
		generate_kem_key(k, &p.kem[p.n_kem++], PREKEY_ONE_TIME, identity);
	generate_kem_key(k, &p.kem[p.n_kem++], PREKEY_LAST_RESORT, identity);
	for (i = 0; i < n_one_time; i++) {
		p.one_time[p.n_one_time].id = ++k->one_id;
		generate_dh_key(k, p.one_time[p.n_one_time++].key);
	}
	prekeys_encode(out, &p);
}
