/* Combines one encrypted payload with a copy of its key for each device, as in OMEMO 2. */
#include "client/e2ee/pairwise/envelope.h"
#include "client/e2ee/pairwise/payload.h"

/* An empty message carries 32 zero bytes instead of a key and tag (XEP-0384, 5.5.3). */
enum { EMPTY_KEY_LEN = PRIM_KEY };

/* Performs every step that can fail, before any message key is consumed. A DH ratchet step is
 * harmless if no message follows it. */
static int prepare_sessions(const struct device_identity *self, struct envelope_recipient *to,
			    unsigned n, uint64_t now_ms, struct rand *rand, unsigned *index)
{
	for (*index = 0; *index < n; ++*index)
		if (session_set_status(to[*index].sessions, self, to[*index].peer, now_ms) ==
		    SESSION_NONE)
			return ERR_NO_SESSION;
	for (*index = 0; *index < n; ++*index)
		if (ratchet_prepare_send(&to[*index].sessions->list[0]->ratchet, rand))
			return ERR_CORRUPT;
	return 0;
}

int envelope_encrypt(const struct device_identity *self, struct envelope_recipient *to, unsigned n,
		     const void *content, size_t len, uint64_t now_ms, struct rand *rand,
		     struct buf *body, unsigned *failed, struct err *e)
{
	uint8_t key[PAYLOAD_KEY] = { 0 };
	size_t start_len = body->len;
	unsigned i;
	int rv;

	for (i = 0; i < n; i++)
		buf_init(&to[i].key);
	if (content)
		payload_encrypt(content, len, rand, body, key);
	rv = prepare_sessions(self, to, n, now_ms, rand, failed);
	for (i = 0; rv == 0 && i < n; i++) {
		static const uint8_t zeros[EMPTY_KEY_LEN];
		bool empty = !content || to[i].withheld;

		to[i].kind = e2ee_session_encrypt(to[i].sessions->list[0], empty ? zeros : key,
						  empty ? sizeof zeros : sizeof key, &to[i].key);
	}
	prim_wipe(key, sizeof key);
	if (rv == 0)
		return 0;
	body->len = start_len;
	return err_set(e, rv, "cannot encrypt for device %u of account %016llx: %s",
		       to[*failed].peer->device, (unsigned long long)to[*failed].peer->account,
		       err_text(rv));
}

static int decrypt_payload(const uint8_t *key, size_t key_len, const void *body, size_t body_len,
			   struct envelope_plaintext *result, struct err *e)
{
	int rv;

	if (key_len == EMPTY_KEY_LEN) { /* any body is for other devices */
		result->empty = true;
		return 0;
	}
	if (key_len != PAYLOAD_KEY)
		return err_set(e, ERR_FORMAT,
			       "cannot decrypt message body: the payload key has the wrong length");
	rv = payload_decrypt(body, body_len, key, &result->content);
	if (rv)
		err_set(e, rv, "cannot decrypt message body: %s", err_text(rv));
	return rv;
}

int envelope_decrypt(const struct device_identity *self, struct keyring *keyring,
		     const struct remote_device *from, struct session_set *sessions,
		     enum e2ee_message_kind kind, const void *key, size_t key_len, const void *body,
		     size_t body_len, uint64_t now_ms, struct envelope_plaintext *result,
		     struct err *e)
{
	uint8_t payload_key[RATCHET_PLAINTEXT_MAX + PRIM_AES_BLOCK];
	struct session_set_update update;
	size_t len;
	int rv;

	memset(result, 0, sizeof *result);
	rv = session_set_try_decrypt(sessions, self, keyring, from, kind, key, key_len, now_ms,
				     payload_key, &len, &update, e);
	if (rv)
		return rv;
	rv = decrypt_payload(payload_key, len, body, body_len, result, e);
	prim_wipe(payload_key, sizeof payload_key);
	if (rv) {
		prim_wipe_buf(&result->content);
		session_set_abort(&update);
		return rv;
	}
	result->heartbeat = update.heartbeat;
	result->keyring_changed = session_set_commit(sessions, keyring, &update);
	return 0;
}
