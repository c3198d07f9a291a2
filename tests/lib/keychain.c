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

static unsigned place(const struct keychain *k, uint32_t number)
{
	unsigned i;

	for (i = 0; i < k->n && k->of[i].number != number; i++)
		;
	AN(i < k->n);
	return i;
}

void keychain_add(struct keychain *k, uint32_t number, bool hybrid)
{
	AN(k->n < DEVLIST_DEVICES_MAX);
	k->of[k->n].number = number;
	k->of[k->n].suites[0] = hybrid ? 2 : 1;
	k->of[k->n].suites[1] = hybrid;
	sign_key_generate(&k->of[k->n].identity, &k->rand);
	sign_key_generate(&k->of[k->n].auth, &k->rand);
	k->n++;
}

void keychain_remove(struct keychain *k, uint32_t number)
{
	unsigned i = place(k, number);

	memmove(&k->of[i], &k->of[i + 1], (k->n - i - 1) * sizeof k->of[0]);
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

		d->device = k->of[i].number;
		d->flags = i == 0 ? DEVLIST_PRIMARY : 0;
		memcpy(d->identity, k->of[i].identity.public, SIGN_PUBLIC_LEN);
		memcpy(d->auth, k->of[i].auth.public, SIGN_PUBLIC_LEN);
		memcpy(d->suites, k->of[i].suites, DEVLIST_SUITES_MAX);
		devlist_prove(d->proof, k->account, l->aik, d->auth, &k->of[i].identity);
	}
	devlist_sign(l, &k->aik);
	devlist_encode(out, l);
}

const uint8_t *keychain_identity(const struct keychain *k, uint32_t number)
{
	return k->of[place(k, number)].identity.public;
}

static void dh_key(struct keychain *k, uint8_t key[PREKEY_DH_LEN])
{
	rand_fill(&k->rand, key, PREKEY_DH_LEN);
	key[31] &= 0x3f;
}

/* Coefficients of 0 with a random seed behind them. */
static void kem_key(struct keychain *k, struct prekey_kem *x, uint8_t kind,
		    const struct sign_key *identity)
{
	x->kind = kind;
	x->id = ++k->kem_id;
	memset(x->key, 0, sizeof x->key);
	rand_fill(&k->rand, x->key + PREKEY_KEM_LEN - 32, 32);
	prekey_kem_sign(x, identity);
}

void keychain_prekeys(struct keychain *k, uint32_t number, unsigned ones, unsigned kems,
		      struct buf *out)
{
	unsigned at = place(k, number), i;
	const struct sign_key *identity = &k->of[at].identity;
	bool hybrid = k->of[at].suites[0] == PREKEY_SUITE_HYBRID;
	static struct prekeys p;

	memset(&p, 0, sizeof p);
	k->signed_id++;
	for (i = 1; i <= (hybrid ? 2u : 1u); i++) {
		struct prekey_signed *s = &p.signed_keys[p.n_signed++];

		s->suite = (uint8_t)i;
		s->id = k->signed_id;
		dh_key(k, s->key);
		prekey_signed_sign(s, identity);
	}
	for (i = 0; i < kems; i++)
		kem_key(k, &p.kem[p.n_kem++], PREKEY_ONE_TIME, identity);
	if (hybrid)
		kem_key(k, &p.kem[p.n_kem++], PREKEY_LAST_RESORT, identity);
	for (i = 0; i < ones; i++) {
		p.one_time[p.n_one_time].id = ++k->one_id;
		dh_key(k, p.one_time[p.n_one_time++].key);
	}
	prekeys_encode(out, &p);
}
