#include "client/e2ee/envelope.h"
#include "base/assert.h"
#include "client/e2ee/payload.h"

/* What an empty message carries in place of key and tag (XEP-0384, 5.5.3). */
enum { EMPTY_KEY = PRIM_KEY };

/* All that can fail comes before anything is sealed; a ratchet that turned and did not
 * send is as good as before. */
static int make_ready(const struct identity *self, struct letter_to *to, unsigned n,
		      uint64_t now_ms, struct rand *rand, unsigned *at)
{
	for (*at = 0; *at < n; ++*at)
		if (sessions_need(to[*at].sessions, self, to[*at].peer, now_ms) == SESSIONS_NONE)
			return ERR_NO_SESSION;
	for (*at = 0; *at < n; ++*at)
		if (ratchet_turn(&to[*at].sessions->list[0]->ratchet, rand))
			return ERR_DAMAGED;
	return 0;
}

int letter_seal(const struct identity *self, struct letter_to *to, unsigned n, const void *content,
		size_t len, uint64_t now_ms, struct rand *rand, struct buf *body, unsigned *failed,
		struct err *e)
{
	uint8_t key[PAYLOAD_KEY] = { 0 };
	size_t before = body->len;
	unsigned i;
	int rv;

	for (i = 0; i < n; i++)
		buf_init(&to[i].key);
	if (content)
		payload_seal(content, len, rand, body, key);
	rv = make_ready(self, to, n, now_ms, rand, failed);
	for (i = 0; rv == 0 && i < n; i++)
		to[i].kind = session_seal(to[i].sessions->list[0], key,
					  content ? PAYLOAD_KEY : EMPTY_KEY, &to[i].key);
	prim_wipe(key, sizeof key);
	if (rv == 0)
		return 0;
	body->len = before;
	return err_set(e, rv, "letter to device %u of account %016llx: %s",
		       to[*failed].peer->device, (unsigned long long)to[*failed].peer->account,
		       err_text(rv));
}

static int open_payload(const uint8_t *key, size_t key_len, const void *body, size_t body_len,
			struct letter_opened *opened, struct err *e)
{
	int rv;

	if (key_len == EMPTY_KEY && body_len == 0) {
		opened->empty = true;
		return 0;
	}
	if (key_len != PAYLOAD_KEY)
		return err_set(e, ERR_FORMAT, "a message without a key for its body");
	rv = payload_open(body, body_len, key, &opened->content);
	if (rv)
		err_set(e, rv, "body: %s", err_text(rv));
	return rv;
}

int letter_open(const struct identity *self, struct keyring *keyring, const struct peer *from,
		struct sessions *sessions, enum session_kind kind, const void *key, size_t key_len,
		const void *body, size_t body_len, uint64_t now_ms, struct letter_opened *opened,
		struct err *e)
{
	uint8_t text[RATCHET_TEXT_MAX + PRIM_AES_BLOCK];
	struct sessions_step step;
	size_t len;
	int rv;

	memset(opened, 0, sizeof *opened);
	rv = sessions_try(sessions, self, keyring, from, kind, key, key_len, now_ms, text, &len,
			  &step, e);
	if (rv)
		return rv;
	rv = open_payload(text, len, body, body_len, opened, e);
	prim_wipe(text, sizeof text);
	if (rv) {
		prim_wipe_buf(&opened->content);
		sessions_drop(&step);
		return rv;
	}
	opened->heartbeat = step.heartbeat;
	opened->keyring_changed = sessions_take(sessions, keyring, &step);
	return 0;
}
