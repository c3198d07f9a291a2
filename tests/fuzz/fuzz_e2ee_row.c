/* Fuzzes the stored state of client/e2ee/, as a corrupt store could return it. The first byte
 * selects an identity, a keyring or a session set. Accepted state must re-encode to the same
 * bytes, and using it may return errors but must not crash. */
#include "base/assert.h"
#include "client/e2ee/pairwise/envelope.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_equal(const struct buf *b, const uint8_t *data, size_t size)
{
	AN(b->len == size && memcmp(b->data, data, size) == 0);
}

static void fuzz_identity(const uint8_t *data, size_t size, struct buf *out)
{
	struct device_identity id;
	struct err e;

	if (identity_decode(&id, data, size, &e))
		return;
	identity_encode(&id, out);
	check_equal(out, data, size);
	identity_release(&id);
}

static void fuzz_keyring(const uint8_t *data, size_t size, struct buf *out, struct rand *rand)
{
	static const struct keyring_counts left = { 30, 3 };
	struct keyring k;
	struct err e;

	if (keyring_decode(&k, data, size, &e))
		return;
	keyring_encode(&k, out);
	check_equal(out, data, size);
	if (k.next_id < UINT32_MAX - 200)
		keyring_maintain(&k, SUITES_ALL, &left, 1800000000000ull, rand);
	keyring_delete_used(&k);
	keyring_release(&k);
}

/* Encrypts a message with the sessions, then checks that an invalid message is rejected. */
static void use_sessions(struct session_set *s, struct rand *rand)
{
	static const uint8_t key[2] = { SUITE_HYBRID, 8 };
	struct device_identity self;
	struct keyring empty_keyring;
	struct remote_device peer = { .account = 1, .device = 1, .suites = SUITES_ALL };
	struct envelope_recipient to = { &peer, s, 0, BUF_INIT, false };
	struct envelope_plaintext plaintext;
	struct buf body = BUF_INIT;
	struct err e;
	unsigned failed;
	int rv;

	identity_generate(&self, SUITES_ALL, rand);
	keyring_init(&empty_keyring);
	if (s->n > 0) /* give the peer the identity key that the session expects */
		memcpy(peer.ik, s->list[0]->ad + 1 + (s->list[0]->initiator ? 44 : 0), PRIM_KEY);
	rv = envelope_encrypt(&self, &to, 1, "x", 1, 0, rand, &body, &failed, &e);
	AN(rv == 0 || rv == ERR_NO_SESSION || rv == ERR_CORRUPT);
	AN(envelope_decrypt(&self, &empty_keyring, &peer, s, E2EE_RATCHET_MESSAGE, key, sizeof key,
			    NULL, 0, 0, &plaintext, &e) < 0);
	buf_release(&to.key);
	buf_release(&body);
	identity_release(&self);
}

static void fuzz_sessions(const uint8_t *data, size_t size, struct buf *out, struct rand *rand)
{
	struct session_set s;
	struct err e;

	if (session_set_decode(&s, data, size, &e))
		return;
	session_set_encode(&s, out);
	check_equal(out, data, size);
	use_sessions(&s, rand);
	session_set_release(&s);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf out = BUF_INIT;
	struct rand rand;

	if (size == 0)
		return 0;
	rand_seeded(&rand, 4);
	if (data[0] % 3 == 0)
		fuzz_identity(data + 1, size - 1, &out);
	else if (data[0] % 3 == 1)
		fuzz_keyring(data + 1, size - 1, &out, &rand);
	else
		fuzz_sessions(data + 1, size - 1, &out, &rand);
	buf_release(&out);
	return 0;
}
