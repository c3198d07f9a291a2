/* Encodes content and adds it to the delivery engine's outbox, encrypted only for storage. The
 * engine asks for its envelope later, when it is about to transmit it. */
#include "client/sessions/key_log.h"
#include "client/sessions/outgoing.h"
#include "client/sessions/peers.h"

static int put_in_outbox(struct session_manager *m, uint64_t to, uint8_t cls, uint32_t ttl,
			 uint32_t flags, const uint8_t mid[16], const void *p, size_t n,
			 uint64_t *seq, struct err *e)
{
	struct delivery_draft d = {
		.to = to, .cls = cls, .ttl = ttl, .flags = flags, .encrypted = true, .mid = mid
	};
	struct buf stored = BUF_INIT;
	int rv;

	d.automatic = cls == CLASS_RECEIPT || cls == CLASS_GROUP_KEY || cls == CLASS_CALL;
	sessions_encrypt_stored(m, mid, p, n, &stored);
	d.body = stored.data;
	d.body_len = stored.len;
	rv = delivery_send(m->engine, &d, seq, e);
	buf_release(&stored);
	return rv;
}

/* Only these kinds are always the user's own action towards the conversation. */
static uint32_t consent_flags(const struct content *c)
{
	return content_class(c->kind) == CLASS_MESSAGE || c->kind == CONTENT_REACTION ?
		       CLIENT_RECORD_ACCEPT :
		       0;
}

int outgoing_add(struct session_manager *m, uint64_t to, struct content *c, uint32_t ttl,
		 uint64_t *seq, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv;

	c->conversation = to;
	c->sent_ms = sessions_now_ms(m);
	if (prim_is_zero(c->mid, sizeof c->mid))
		rand_fill(m->cfg.rand, c->mid, sizeof c->mid);
	if (!is_group_id(to))
		peers_touch(m, to, ORIGIN_CONTACT);
	key_log_attach_head(m, c);
	rv = content_encode(c, &b, e);
	if (!rv && b.len > CLIENT_BODY_MAX - 256)
		rv = err_set(e, ERR_TOO_LARGE,
			     "cannot send: the message is %zu bytes, the limit is %u", b.len,
			     CLIENT_BODY_MAX - 256);
	if (!rv)
		rv = put_in_outbox(m, to, (uint8_t)content_class(c->kind), ttl, consent_flags(c),
				   c->mid, b.data, b.len, seq, e);
	prim_wipe_buf(&b);
	return rv;
}

int outgoing_send(struct session_manager *m, uint64_t to, struct content *c, uint32_t ttl,
		  uint64_t *seq, struct err *e)
{
	struct client_store *store = m->cfg.store;
	int rv, commit_rv;

	store->ops->begin(store);
	rv = outgoing_add(m, to, c, ttl, seq, e);
	commit_rv = store->ops->commit(store, rv ? NULL : e);
	return rv ? rv : commit_rv;
}

int outgoing_load(const struct session_manager *m, const struct client_entry *e, struct buf *out)
{
	int rv = sessions_decrypt_stored(m->cfg.vault, e->mid, e->body.data, e->body.len, out);

	if (!rv && out->len)
		key_log_update_head(m, out);
	return rv;
}

int sessions_send_heartbeat(struct session_manager *m, uint64_t account)
{
	uint8_t mid[16];
	uint64_t seq;

	rand_fill(m->cfg.rand, mid, sizeof mid);
	return put_in_outbox(m, account, CLASS_RECEIPT, 0, 0, mid, "", 0, &seq, NULL);
}
