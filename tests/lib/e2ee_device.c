#include "tests/lib/e2ee_device.h"
#include "base/assert.h"

void pal_init(struct pal *p, unsigned number, unsigned suites, uint64_t seed)
{
	unsigned i;

	memset(p, 0, sizeof *p);
	p->number = number;
	p->now_ms = PAL_NOW;
	p->rand = &p->own_rand;
	rand_seeded(p->rand, seed + number);
	identity_generate(&p->self, suites, p->rand);
	p->self.account = 0x1000 + number;
	p->self.device = number + 1;
	p->peer.account = p->self.account;
	p->peer.device = p->self.device;
	p->peer.suites = p->self.suites;
	memcpy(p->peer.ik, p->self.ik.public, PRIM_KEY);
	keyring_init(&p->keyring);
	pal_tend(p);
	for (i = 0; i < PALS_MAX; i++)
		session_set_init(&p->sessions[i]);
}

/* What is new goes in front of nothing: the shard has signed keys by suite, one-time
 * keys by id, the last resort at the end. */
static void publish(struct pal *p, const struct prekeys *fresh)
{
	struct prekeys *k = &p->shard, old = *k;
	unsigned i;

	memset(k, 0, sizeof *k);
	for (i = p->next_one; i < old.n_one_time; i++)
		k->one_time[k->n_one_time++] = old.one_time[i];
	for (i = 0; i < fresh->n_one_time; i++)
		k->one_time[k->n_one_time++] = fresh->one_time[i];
	for (i = p->next_kem; i < old.n_kem; i++)
		if (old.kem[i].kind == PREKEY_ONE_TIME)
			k->kem[k->n_kem++] = old.kem[i];
	for (i = 0; i < fresh->n_kem; i++)
		k->kem[k->n_kem++] = fresh->kem[i];
	if (old.n_kem && k->kem[k->n_kem - 1].kind == PREKEY_ONE_TIME)
		k->kem[k->n_kem++] = old.kem[old.n_kem - 1];
	for (i = 0; i < old.n_signed; i++)
		if (!fresh->n_signed)
			k->signed_keys[k->n_signed++] = old.signed_keys[i];
	for (i = 0; i < fresh->n_signed; i++)
		k->signed_keys[k->n_signed++] = fresh->signed_keys[i];
	p->next_one = p->next_kem = 0;
}

bool pal_runs_low(const struct pal *p)
{
	return p->shard.n_one_time - p->next_one <= KEYRING_ONE_TIME_LOW;
}

void pal_tend(struct pal *p)
{
	struct keyring_counts left = { p->shard.n_one_time - p->next_one, 0 };
	struct prekeys fresh;
	uint32_t last_id;

	if (p->shard.n_kem)
		left.kem = p->shard.n_kem - 1 - p->next_kem;
	keyring_maintain(&p->keyring, p->self.suites, &left, p->now_ms, p->rand);
	last_id = keyring_prepare_upload(&p->keyring, &p->self, &fresh);
	if (last_id) {
		publish(p, &fresh);
		keyring_mark_published(&p->keyring, last_id, p->now_ms);
	}
}

void pal_release(struct pal *p)
{
	unsigned i;

	for (i = 0; i < PALS_MAX; i++)
		session_set_release(&p->sessions[i]);
	keyring_release(&p->keyring);
	identity_release(&p->self);
}

/* Through the rows and back: what a device finds after a restart. */
static void stored(struct pal *p, unsigned other)
{
	struct buf row = BUF_INIT;
	struct err e;

	if (p->lazy)
		return;
	session_set_encode(&p->sessions[other], &row);
	session_set_release(&p->sessions[other]);
	AZ(session_set_decode(&p->sessions[other], row.data, row.len, &e));
	buf_clear(&row);
	keyring_encode(&p->keyring, &row);
	keyring_release(&p->keyring);
	AZ(keyring_decode(&p->keyring, row.data, row.len, &e));
	prim_wipe_buf(&row);
}

void pal_hand_out(struct pal *of, enum suite suite, struct prekey_bundle *b)
{
	const struct prekeys *k = &of->shard;
	unsigned i;

	memset(b, 0, sizeof *b);
	b->device = of->self.device;
	b->list_epoch = 1;
	memcpy(b->identity, of->peer.ik, PRIM_KEY);
	for (i = 0; i < k->n_signed; i++)
		if (k->signed_keys[i].suite == suite)
			b->signed_key = k->signed_keys[i];
	if (of->next_one < k->n_one_time) {
		b->one_time = k->one_time[of->next_one++];
		b->has_one_time = true;
	}
	if (suite == SUITE_HYBRID) { /* the last one is the last resort */
		b->kem = k->kem[of->next_kem];
		b->has_kem = true;
		if (b->kem.kind == PREKEY_ONE_TIME)
			of->next_kem++;
	}
}

int pal_begin(struct pal *p, struct pal *of, struct err *e)
{
	struct prekey_bundle b, read;
	struct buf bytes = BUF_INIT;
	int rv;

	pal_hand_out(of, suite_negotiate(p->self.suites, of->self.suites), &b);
	prekey_bundle_encode(&bytes, &b);
	rv = prekey_bundle_decode(&read, bytes.data, bytes.len, e);
	buf_release(&bytes);
	if (rv == 0)
		rv = session_set_initiate(&p->sessions[of->number], &p->self, &of->peer, &read,
					  p->now_ms, p->rand, e);
	stored(p, of->number);
	return rv;
}

int pal_write(struct pal *p, struct pal *const *to, unsigned n, const char *text, struct mail *out,
	      struct err *e)
{
	struct envelope_recipient each[PALS_MAX];
	struct buf body = BUF_INIT;
	unsigned i, failed;
	int rv;

	AN(n <= PALS_MAX);
	for (i = 0; i < n; i++) {
		each[i].peer = &to[i]->peer;
		each[i].sessions = &p->sessions[to[i]->number];
	}
	rv = envelope_encrypt(&p->self, each, n, text, text ? strlen(text) : 0, p->now_ms, p->rand,
			      &body, &failed, e);
	for (i = 0; rv == 0 && i < n; i++) {
		out[i].from = p->number;
		out[i].to = to[i]->number;
		out[i].kind = each[i].kind;
		out[i].key = each[i].key;
		buf_init(&out[i].body);
		buf_put(&out[i].body, body.data, body.len);
		stored(p, to[i]->number);
	}
	buf_release(&body);
	return rv;
}

int pal_read(struct pal *p, const struct pal *from, const struct mail *m,
	     struct envelope_plaintext *opened, struct err *e)
{
	int rv = envelope_decrypt(&p->self, &p->keyring, &from->peer, &p->sessions[from->number],
				  m->kind, m->key.data, m->key.len, m->body.data, m->body.len,
				  p->now_ms, opened, e);

	stored(p, from->number);
	return rv;
}

void mail_release(struct mail *m)
{
	buf_release(&m->key);
	buf_release(&m->body);
}
