/* The session manager is the end-to-end encryption layer above the client's protocol engine. It
 * holds one device's keys, contacts and groups, and performs no I/O itself. This file handles
 * startup, sending, and the encryption of the rows in which that state is stored. manager.h
 * documents the interface. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "base/proto/message_class.h"
#include "client/sessions/groups.h"

#include <stdlib.h>
#include <string.h>

#define HEARTBEAT_TTL_S (7 * 86400) /* the maximum TTL of a receipt */

/* ---- rows ----------------------------------------------------------------- */

struct vault_context sessions_row_context(uint8_t key[12], enum sessions_table t, uint64_t id,
					  uint32_t sub)
{
	put_be64(key, id);
	put_be32(key + 8, sub);
	return (struct vault_context){ .table = t, .row = span_of(key, 12) };
}

int sessions_row_put(struct session_manager *m, enum sessions_table t, uint64_t id, uint32_t sub,
		     const void *p, size_t n)
{
	struct client_row row = { .table = (uint8_t)t, .id = id, .sub = sub };
	struct buf stored = BUF_INIT;
	struct vault_context context;
	uint8_t key[12];
	int rv;

	context = sessions_row_context(key, t, id, sub);
	if (n)
		vault_encrypt(m->cfg.vault, &context, p, n, m->cfg.rand, &stored);
	AN(stored.len <= CLIENT_ROW_MAX);
	row.value = stored.data;
	row.len = (uint32_t)stored.len;
	/* Callers may ignore this error, because it also fails the next sync. */
	rv = sessions_write_row(m, &row);
	buf_release(&stored);
	return rv;
}

int sessions_decrypt_row(const struct vault *v, const struct client_row *row,
			 enum sessions_table table, struct buf *out)
{
	struct vault_context context;
	uint8_t key[12];

	if (row->table != table || !row->len)
		return ERR_NOT_FOUND;
	context = sessions_row_context(key, table, row->id, row->sub);
	buf_reserve(out, row->len);
	return vault_decrypt(v, &context, row->value, row->len, out);
}

int sessions_row_decrypt(const struct key_rows *rows, const struct vault *v, enum sessions_table t,
			 uint64_t id, uint32_t sub, struct buf *out)
{
	const struct client_row *row = key_rows_get(rows, (uint8_t)t, id, sub);

	return row ? sessions_decrypt_row(v, row, t, out) : ERR_NOT_FOUND;
}

int sessions_row_get(const struct session_manager *m, enum sessions_table t, uint64_t id,
		     uint32_t sub, struct buf *out)
{
	struct client_row row = { .table = (uint8_t)t, .id = id, .sub = sub };
	struct buf stored = BUF_INIT;
	int rv;

	if (sessions_table_is_cached(row.table))
		return sessions_row_decrypt(&m->rows, m->cfg.vault, t, id, sub, out);
	m->cfg.store->ops->get_row(m->cfg.store, row.table, id, sub, &stored);
	row.value = stored.data;
	row.len = (uint32_t)stored.len;
	rv = sessions_decrypt_row(m->cfg.vault, &row, t, out);
	buf_release(&stored);
	return rv;
}

int sessions_read_group(const struct vault *v, const struct client_row *row, struct groupstate *s)
{
	struct buf b = BUF_INIT;
	int rv = sessions_decrypt_row(v, row, KEYSTORE_GROUP, &b);

	if (!rv)
		rv = groupstate_decode(s, b.data, b.len, NULL);
	buf_release(&b);
	return rv;
}

int sessions_read_identity(const struct vault *v, const struct client_row *row,
			   struct device_identity *id)
{
	struct buf b = BUF_INIT;
	int rv = sessions_decrypt_row(v, row, KEYSTORE_IDENTITY, &b);

	if (!rv)
		rv = identity_decode(id, b.data, b.len, NULL);
	prim_wipe_buf(&b);
	return rv;
}

static struct vault_context content_context(const uint8_t mid[16])
{
	return (struct vault_context){ .table = KEYSTORE_CONTENT, .row = span_of(mid, 16) };
}

void sessions_encrypt_stored(struct session_manager *m, const uint8_t mid[16], const void *p,
			     size_t n, struct buf *out)
{
	const struct vault_context context = content_context(mid);

	vault_encrypt(m->cfg.vault, &context, p, n, m->cfg.rand, out);
}

int sessions_decrypt_stored(const struct vault *v, const uint8_t mid[16], const void *stored,
			    size_t n, struct buf *content)
{
	const struct vault_context context = content_context(mid);

	buf_reserve(content, n);
	return vault_decrypt(v, &context, stored, n, content);
}

void sessions_emit(struct session_manager *m, enum sessions_event_type type, uint64_t account,
		   const char *reason)
{
	const struct sessions_event ev = { .type = type, .account = account, .reason = reason };

	if (m->cfg.event)
		m->cfg.event(m->cfg.arg, &ev);
}

/* ---- startup and shutdown ---------------------------------------------------------------- */

struct load_state {
	struct session_manager *sessions;
	int rv;
	struct err *e;
};

static void load_row(void *arg, const struct client_row *r)
{
	struct load_state *l = arg;

	if (r->table == KEYSTORE_GROUP_EPOCHS)
		groups_load_behind(l->sessions, r);
	if (r->table == KEYSTORE_GOSSIP)
		transparency_load_gossip(l->sessions, r->id);
	if (l->rv == 0 && r->table == KEYSTORE_GROUP) {
		l->rv = groups_load(l->sessions, r->id);
		if (l->rv)
			err_set(l->e, l->rv, "cannot load group %016llx from the key store: %s",
				(unsigned long long)r->id, err_text(l->rv));
	}
	if (l->rv == 0 && r->table == KEYSTORE_KEY_LOG) {
		l->rv = transparency_load(l->sessions, r->id);
		if (l->rv)
			err_set(l->e, l->rv,
				"cannot load the key log of shard %llu from the key store: %s",
				(unsigned long long)r->id, err_text(l->rv));
	}
	if (l->rv == 0 && r->table == KEYSTORE_CONTACT) {
		l->rv = contacts_load_entry(l->sessions, r->id);
		if (l->rv)
			err_set(l->e, l->rv, "cannot load account %016llx from the key store: %s",
				(unsigned long long)r->id, err_text(l->rv));
	}
}

int sessions_open(struct session_manager **out, const struct sessions_config *cfg, struct err *e)
{
	struct session_manager *m = xcalloc(1, sizeof *m);
	struct load_state l = { m, 0, e };

	prim_init();
	m->cipher.ops = &sessions_cipher_ops;
	m->cfg = *cfg;
	key_rows_init(&m->rows);
	map_init(&m->contacts);
	map_init(&m->groups);
	map_init(&m->log.heads);
	keyring_init(&m->keyring);
	l.rv = sessions_load_rows(m, e);
	if (!l.rv)
		l.rv = sessions_load_own_keys(m, e);
	if (!l.rv)
		key_rows_each(&m->rows, load_row, &l);
	if (!l.rv)
		account_state_load(m);
	transparency_resume_gossip(m);
	m->publish_due = true;
	m->unlisted = !contacts_find_or_add(m, cfg->account)->has_list;
	if (m->unlisted)
		sessions_lookup(m, cfg->account);
	if (!l.rv && cfg->store->ops->sync(cfg->store, e))
		l.rv = e ? e->code : ERR_IO;
	if (l.rv) {
		sessions_free(m);
		return l.rv;
	}
	deferred_resume(m);
	*out = m;
	return 0;
}

void sessions_free(struct session_manager *m)
{
	struct sessions_contact *contact;
	struct sessions_group *g;

	if (!m)
		return;
	while ((contact = map_any(&m->contacts))) {
		map_del(&m->contacts, contact->account);
		contacts_free(contact);
	}
	map_release(&m->contacts);
	while ((g = map_any(&m->groups))) {
		map_del(&m->groups, g->group);
		groups_free(g);
	}
	map_release(&m->groups);
	deferred_free(&m->deferred);
	transparency_free(m);
	account_state_free(m);
	key_rows_release(&m->rows);
	keyring_release(&m->keyring);
	identity_release(&m->self);
	sign_key_wipe(&m->aik);
	for (unsigned i = 0; i < SESSIONS_REQUESTS_MAX; i++)
		buf_release(&m->requests[i].body);
	buf_release(&m->ciphertext);
	buf_release(&m->keys);
	buf_release(&m->own_keys);
	free(m);
}

struct delivery_cipher *sessions_cipher(struct session_manager *m)
{
	return &m->cipher;
}

void sessions_attach(struct session_manager *m, struct delivery_engine *c)
{
	m->client = c;
	delivery_advance_clock(c, crdt_max_lamport(&m->account_state));
}

const struct sessions_counts *sessions_counts(const struct session_manager *m)
{
	return &m->counts;
}

uint64_t sessions_local_time(const struct session_manager *m, uint64_t server_ms, uint64_t sent_ms)
{
	uint64_t now_ms = sessions_now_ms(m), server_now_ms = delivery_server_time_ms(m->client);

	if (!server_now_ms)
		server_now_ms = now_ms;
	return now_ms - min_u64(server_now_ms - min_u64(server_now_ms, server_ms),
				now_ms - min_u64(now_ms, sent_ms));
}

/* ---- sending -------------------------------------------------------------- */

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
	rv = delivery_send(m->client, &d, seq, e);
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

static uint32_t conversation_timer(struct session_manager *m, uint64_t conversation)
{
	const struct groupstate *group;

	if (!is_group_id(conversation))
		return account_state_timer(account_state_get(m), conversation);
	group = sessions_group_state(m, conversation);
	return group ? group->timer : 0;
}

int sessions_send_in_transaction(struct session_manager *m, uint64_t to, struct content *c,
				 uint32_t ttl, uint64_t *seq, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv;

	c->conversation = to;
	c->sent_ms = sessions_now_ms(m);
	if (prim_is_zero(c->mid, sizeof c->mid))
		rand_fill(m->cfg.rand, c->mid, sizeof c->mid);
	if (content_class(c->kind) == CLASS_MESSAGE && !c->timer_s)
		c->timer_s = conversation_timer(m, to);
	if (!is_group_id(to))
		inbound_contact(m, to, ORIGIN_CONTACT);
	transparency_attach_head(m, to, c);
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

int sessions_send(struct session_manager *m, uint64_t to, struct content *c, uint32_t ttl,
		  uint64_t *seq, struct err *e)
{
	struct client_store *store = m->cfg.store;
	int rv, commit_rv;

	store->ops->begin(store);
	rv = sessions_send_in_transaction(m, to, c, ttl, seq, e);
	commit_rv = store->ops->commit(store, rv ? NULL : e);
	return rv ? rv : commit_rv;
}

int sessions_send_heartbeat(struct session_manager *m, uint64_t account)
{
	uint8_t mid[16];
	uint64_t seq;

	rand_fill(m->cfg.rand, mid, sizeof mid);
	return put_in_outbox(m, account, CLASS_RECEIPT, HEARTBEAT_TTL_S, 0, mid, "", 0, &seq, NULL);
}

bool sessions_poll(struct session_manager *m)
{
	bool progress = false;

	if (!m->client)
		return false;
	MAP_FOREACH(slot, &m->groups)
		progress = groups_poll(m, slot->val) || progress;
	return inbound_poll(m) || progress;
}
