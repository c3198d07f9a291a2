/* Test devices for the end-to-end encryption layer. See e2ee_device.h. */
#include "tests/lib/e2ee_device.h"
#include "base/assert.h"

void e2ee_device_init(struct e2ee_device *p, unsigned number, unsigned suites, uint64_t seed)
{
	unsigned i;

	memset(p, 0, sizeof *p);
	p->number = number;
	p->now_ms = E2EE_START_MS;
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
	e2ee_device_refill_prekeys(p);
	for (i = 0; i < E2EE_DEVICES_MAX; i++)
		session_set_init(&p->sessions[i]);
}

/* Merges newly uploaded prekeys into the server's pool. Unclaimed one-time keys stay ahead of
 * the new ones, the last-resort key comes last, and new signed keys replace the old ones. */
static void publish(struct e2ee_device *p, const struct prekeys *fresh)
{
	struct prekeys *k = &p->published, old = *k;
	unsigned i;

	memset(k, 0, sizeof *k);
	for (i = p->next_one_time; i < old.n_one_time; i++)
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
	p->next_one_time = p->next_kem = 0;
}

bool e2ee_device_prekeys_low(const struct e2ee_device *p)
{
	return p->published.n_one_time - p->next_one_time <= KEYRING_ONE_TIME_LOW;
}

void e2ee_device_refill_prekeys(struct e2ee_device *p)
{
	struct keyring_counts left = { p->published.n_one_time - p->next_one_time, 0 };
	struct prekeys fresh;
	uint32_t last_id;

	if (p->published.n_kem)
		left.kem = p->published.n_kem - 1 - p->next_kem;
	keyring_maintain(&p->keyring, p->self.suites, &left, p->now_ms, p->rand);
	last_id = keyring_prepare_upload(&p->keyring, &p->self, &fresh);
	if (last_id) {
		publish(p, &fresh);
		keyring_mark_published(&p->keyring, last_id, p->now_ms);
	}
}

void e2ee_device_release(struct e2ee_device *p)
{
	unsigned i;

	for (i = 0; i < E2EE_DEVICES_MAX; i++)
		session_set_release(&p->sessions[i]);
	keyring_release(&p->keyring);
	identity_release(&p->self);
}

/* Serializes and parses the keyring and the sessions with device `other`, as a restart would. */
static void reload_state(struct e2ee_device *p, unsigned other)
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

void e2ee_device_claim_bundle(struct e2ee_device *owner, enum suite suite, struct prekey_bundle *b)
{
	const struct prekeys *k = &owner->published;
	unsigned i;

	memset(b, 0, sizeof *b);
	b->device = owner->self.device;
	b->list_epoch = 1;
	memcpy(b->identity, owner->peer.ik, PRIM_KEY);
	for (i = 0; i < k->n_signed; i++)
		if (k->signed_keys[i].suite == suite)
			b->signed_key = k->signed_keys[i];
	if (owner->next_one_time < k->n_one_time) {
		b->one_time = k->one_time[owner->next_one_time++];
		b->has_one_time = true;
	}
	if (suite == SUITE_HYBRID) { /* the final KEM key is the reusable last-resort key */
		b->kem = k->kem[owner->next_kem];
		b->has_kem = true;
		if (b->kem.kind == PREKEY_ONE_TIME)
			owner->next_kem++;
	}
}

int e2ee_device_start_session(struct e2ee_device *p, struct e2ee_device *owner, struct err *e)
{
	struct prekey_bundle b, decoded;
	struct buf bytes = BUF_INIT;
	int rv;

	e2ee_device_claim_bundle(owner, suite_negotiate(p->self.suites, owner->self.suites), &b);
	prekey_bundle_encode(&bytes, &b);
	rv = prekey_bundle_decode(&decoded, bytes.data, bytes.len, e);
	buf_release(&bytes);
	if (rv == 0)
		rv = session_set_initiate(&p->sessions[owner->number], &p->self, &owner->peer,
					  &decoded, p->now_ms, p->rand, e);
	reload_state(p, owner->number);
	return rv;
}

int e2ee_device_encrypt(struct e2ee_device *p, struct e2ee_device *const *to, unsigned n,
			const char *text, struct sent_envelope *out, struct err *e)
{
	struct envelope_recipient recipients[E2EE_DEVICES_MAX] = { 0 };
	struct buf body = BUF_INIT;
	unsigned i, failed;
	int rv;

	AN(n <= E2EE_DEVICES_MAX);
	for (i = 0; i < n; i++) {
		recipients[i].peer = &to[i]->peer;
		recipients[i].sessions = &p->sessions[to[i]->number];
	}
	rv = envelope_encrypt(&p->self, recipients, n, text, text ? strlen(text) : 0, p->now_ms,
			      p->rand, &body, &failed, e);
	for (i = 0; rv == 0 && i < n; i++) {
		out[i].from = p->number;
		out[i].to = to[i]->number;
		out[i].kind = recipients[i].kind;
		out[i].key = recipients[i].key;
		buf_init(&out[i].body);
		buf_put(&out[i].body, body.data, body.len);
		reload_state(p, to[i]->number);
	}
	buf_release(&body);
	return rv;
}

int e2ee_device_decrypt(struct e2ee_device *p, const struct e2ee_device *from,
			const struct sent_envelope *m, struct envelope_plaintext *plaintext,
			struct err *e)
{
	int rv = envelope_decrypt(&p->self, &p->keyring, &from->peer, &p->sessions[from->number],
				  m->kind, m->key.data, m->key.len, m->body.data, m->body.len,
				  p->now_ms, plaintext, e);

	reload_state(p, from->number);
	return rv;
}

void sent_envelope_release(struct sent_envelope *m)
{
	buf_release(&m->key);
	buf_release(&m->body);
}
