/* The core of the messenger: encrypted key store rows, startup, sending, and deferred tasks.
 * messenger.h documents the interface. */
#include "client/messenger/groups.h"
#include "client/messenger/expiry.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <stdlib.h>
#include <string.h>

/* ---- rows ----------------------------------------------------------------- */

static struct vault_place row_context(uint8_t key[12], enum crypt_table t, uint64_t id,
				      uint32_t sub)
{
	put_be64(key, id);
	put_be32(key + 8, sub);
	return (struct vault_place){ .table = t, .row = span_of(key, 12) };
}

int crypt_row_put(struct crypt *m, enum crypt_table t, uint64_t id, uint32_t sub, const void *p,
		  size_t n)
{
	struct client_row row = { .table = (uint8_t)t, .id = id, .sub = sub };
	struct buf stored = BUF_INIT;
	struct vault_place context;
	uint8_t key[12];
	int rv;

	context = row_context(key, t, id, sub);
	if (n)
		vault_seal(m->cfg.vault, &context, p, n, m->cfg.rand, &stored);
	AN(stored.len <= CLIENT_ROW_MAX);
	row.value = stored.data;
	row.len = (uint32_t)stored.len;
	keyrows_put(&m->rows, &row);
	/* Callers may ignore this error, because it also fails the next sync. */
	rv = m->cfg.store->ops->row(m->cfg.store, &row, NULL);
	buf_release(&stored);
	return rv;
}

static int decrypt_row(const struct vault *v, const struct client_row *row, enum crypt_table table,
		       struct buf *out)
{
	struct vault_place context;
	uint8_t key[12];

	if (row->table != table || !row->len)
		return ERR_NOT_FOUND;
	context = row_context(key, table, row->id, row->sub);
	buf_reserve(out, row->len);
	return vault_open(v, &context, row->value, row->len, out);
}

int crypt_row_open(const struct keyrows *rows, const struct vault *v, enum crypt_table t,
		   uint64_t id, uint32_t sub, struct buf *out)
{
	const struct client_row *row = keyrows_get(rows, (uint8_t)t, id, sub);

	return row ? decrypt_row(v, row, t, out) : ERR_NOT_FOUND;
}

int crypt_row_get(const struct crypt *m, enum crypt_table t, uint64_t id, uint32_t sub,
		  struct buf *out)
{
	return crypt_row_open(&m->rows, m->cfg.vault, t, id, sub, out);
}

int crypt_read_group(const struct vault *v, const struct client_row *row, struct groupstate *s)
{
	struct buf b = BUF_INIT;
	int rv = decrypt_row(v, row, CRYPT_ROOM, &b);

	if (!rv)
		rv = groupstate_decode(s, b.data, b.len, NULL);
	buf_release(&b);
	return rv;
}

int crypt_read_identity(const struct vault *v, const struct client_row *row, struct identity *id)
{
	struct buf b = BUF_INIT;
	int rv = decrypt_row(v, row, CRYPT_IDENTITY, &b);

	if (!rv)
		rv = identity_decode(id, b.data, b.len, NULL);
	prim_wipe_buf(&b);
	return rv;
}

static struct vault_place content_context(const uint8_t mid[16])
{
	return (struct vault_place){ .table = CRYPT_CONTENT, .row = span_of(mid, 16) };
}

void crypt_seal_content(struct crypt *m, const uint8_t mid[16], const void *p, size_t n,
			struct buf *out)
{
	const struct vault_place context = content_context(mid);

	vault_seal(m->cfg.vault, &context, p, n, m->cfg.rand, out);
}

int crypt_unseal(const struct vault *v, const uint8_t mid[16], const void *stored, size_t n,
		 struct buf *content)
{
	const struct vault_place context = content_context(mid);

	buf_reserve(content, n);
	return vault_open(v, &context, stored, n, content);
}

void crypt_tell(struct crypt *m, enum crypt_event_type type, uint64_t account, const char *reason)
{
	const struct crypt_event ev = { .type = type, .account = account, .why = reason };

	if (m->cfg.event)
		m->cfg.event(m->cfg.arg, &ev);
}

/* ---- startup and shutdown ---------------------------------------------------------------- */

static void on_row(void *arg, const struct client_row *r)
{
	keyrows_put(arg, r);
}

struct load_state {
	struct crypt *messenger;
	int rv;
	struct err *e;
};

static void load_row(void *arg, const struct client_row *r)
{
	struct load_state *l = arg;

	if (l->rv == 0 && r->table == CRYPT_ROOM) {
		l->rv = room_load(l->messenger, r->id);
		if (l->rv)
			err_set(l->e, l->rv, "cannot load group %016llx from the key store: %s",
				(unsigned long long)r->id, err_text(l->rv));
	}
	if (l->rv == 0 && r->table == CRYPT_LOG) {
		l->rv = crypt_log_load(l->messenger, r->id);
		if (l->rv)
			err_set(l->e, l->rv,
				"cannot load the key log of shard %llu from the key store: %s",
				(unsigned long long)r->id, err_text(l->rv));
	}
	if (l->rv == 0 && r->table == CRYPT_PERSON) {
		l->rv = crypt_load_person(l->messenger, r->id);
		if (l->rv)
			err_set(l->e, l->rv, "cannot load account %016llx from the key store: %s",
				(unsigned long long)r->id, err_text(l->rv));
	}
}

int crypt_open(struct crypt **out, const struct crypt_config *cfg, struct err *e)
{
	struct crypt *m = xcalloc(1, sizeof *m);
	struct load_state l = { m, 0, e };

	prim_init();
	m->cipher.ops = &crypt_ops;
	m->cfg = *cfg;
	keyrows_init(&m->rows);
	map_init(&m->people);
	map_init(&m->rooms);
	map_init(&m->log.heads);
	keyring_init(&m->keyring);
	cfg->store->ops->rows(cfg->store, on_row, &m->rows);
	l.rv = crypt_load_own(m, e);
	if (!l.rv)
		keyrows_each(&m->rows, load_row, &l);
	if (!l.rv)
		l.rv = crypt_shared_load(m, e);
	if (!l.rv)
		crypt_fading_load(m);
	m->publish_due = true;
	m->unlisted = !crypt_meet(m, cfg->account)->has_list;
	if (m->unlisted)
		crypt_look_up(m, cfg->account);
	if (!l.rv && cfg->store->ops->sync(cfg->store, e))
		l.rv = e ? e->code : ERR_IO;
	if (l.rv) {
		crypt_free(m);
		return l.rv;
	}
	crypt_open_waiting(m, 0);
	*out = m;
	return 0;
}

void crypt_free(struct crypt *m)
{
	struct person *contact;
	struct room *g;

	if (!m)
		return;
	while ((contact = map_any(&m->people))) {
		map_del(&m->people, contact->account);
		crypt_past_forget(contact);
		free(contact);
	}
	map_release(&m->people);
	while ((g = map_any(&m->rooms))) {
		map_del(&m->rooms, g->group);
		room_free(g);
	}
	map_release(&m->rooms);
	crypt_log_free(m);
	crypt_shared_free(m);
	crypt_fading_free(m);
	keyrows_release(&m->rows);
	keyring_release(&m->keyring);
	identity_release(&m->self);
	sign_key_wipe(&m->aik);
	buf_release(&m->body);
	buf_release(&m->parcel);
	buf_release(&m->keys);
	buf_release(&m->own);
	free(m);
}

struct client_cipher *crypt_cipher(struct crypt *m)
{
	return &m->cipher;
}

void crypt_attach(struct crypt *m, struct client *c)
{
	m->client = c;
	client_clock(c, crdt_clock(&m->shared));
}

const struct crypt_counts *crypt_counts(const struct crypt *m)
{
	return &m->counts;
}

/* ---- sending -------------------------------------------------------------- */

static int put_in_outbox(struct crypt *m, uint64_t to, uint8_t cls, uint32_t ttl,
			 const uint8_t mid[16], const void *p, size_t n, uint64_t *seq,
			 struct err *e)
{
	struct client_draft d = { .to = to, .cls = cls, .ttl = ttl, .sealed = true, .mid = mid };
	struct buf stored = BUF_INIT;
	int rv;

	crypt_seal_content(m, mid, p, n, &stored);
	d.body = stored.data;
	d.body_len = stored.len;
	rv = client_send(m->client, &d, seq, e);
	buf_release(&stored);
	return rv;
}

int crypt_send_part(struct crypt *m, uint64_t to, struct content *c, uint32_t ttl, uint64_t *seq,
		    struct err *e)
{
	struct buf b = BUF_INIT;
	int rv;

	c->conversation = to;
	c->sent_ms = crypt_now_ms(m);
	if (prim_is_zero(c->mid, sizeof c->mid))
		rand_fill(m->cfg.rand, c->mid, sizeof c->mid);
	if (content_class(c->kind) == 1 && !c->timer_s)
		c->timer_s = crypt_timer(m, to);
	crypt_log_tell(m, to, c);
	rv = content_encode(c, &b, e);
	if (!rv && b.len > CLIENT_BODY_MAX - 256)
		rv = err_set(e, ERR_TOO_LARGE,
			     "cannot send: the message is %zu bytes, the limit is %u", b.len,
			     CLIENT_BODY_MAX - 256);
	if (!rv)
		rv = put_in_outbox(m, to, (uint8_t)content_class(c->kind), ttl, c->mid, b.data,
				   b.len, seq, e);
	if (!rv)
		crypt_fading_sent(m, to, *seq, c);
	prim_wipe_buf(&b);
	return rv;
}

int crypt_send(struct crypt *m, uint64_t to, struct content *c, uint32_t ttl, uint64_t *seq,
	       struct err *e)
{
	struct client_store *store = m->cfg.store;
	int rv, commit_rv;

	store->ops->begin(store);
	rv = crypt_send_part(m, to, c, ttl, seq, e);
	commit_rv = store->ops->commit(store, rv ? NULL : e);
	return rv ? rv : commit_rv;
}

/* ---- deferred tasks ---------------------------------------------------------------------- */

void crypt_owe(struct crypt *m, const struct todo *t)
{
	unsigned i;

	for (i = 0; i < m->n_todo; i++)
		if (m->todo[i].what == t->what && m->todo[i].account == t->account &&
		    memcmp(m->todo[i].mid, t->mid, 16) == 0)
			return;
	if (m->n_todo < CRYPT_TODO_MAX)
		m->todo[m->n_todo++] = *t;
}

/* Sends an OMEMO empty message, which makes the recipient advance its DH ratchet. */
static void send_heartbeat(struct crypt *m, const struct todo *t)
{
	uint8_t mid[16];
	uint64_t seq;

	rand_fill(m->cfg.rand, mid, sizeof mid);
	put_in_outbox(m, t->account, 2, 7 * 86400, mid, "", 0, &seq, NULL);
}

static void send_retry_request(struct crypt *m, const struct todo *t)
{
	struct content c = { .kind = CONTENT_RETRY, .reason = t->reason };
	uint64_t seq;

	/* For a sender key request, the account may be this device's own. */
	c.ref.sender = t->account;
	memcpy(c.ref.mid, t->mid, 16);
	if (crypt_send(m, t->account, &c, 0, &seq, NULL) == 0)
		m->counts.retries++;
}

/* Requests the sender key of a group message that could not be decrypted. */
static void request_sender_key(struct crypt *m, const struct todo *t)
{
	struct todo retry = *t;

	retry.reason = CONTENT_NO_SENDER_KEY;
	if (crypt_may_reset(m, crypt_meet(m, t->account)))
		send_retry_request(m, &retry);
}

static void resend_message(struct crypt *m, const struct todo *t)
{
	struct buf stored = BUF_INIT, plain = BUF_INIT;
	struct content c;
	uint64_t seq;
	uint8_t cls;

	if (m->cfg.sent && m->cfg.sent(m->cfg.arg, t->mid, t->account, &stored, &cls) &&
	    crypt_unseal(m->cfg.vault, t->mid, stored.data, stored.len, &plain) == 0 &&
	    content_decode(&c, plain.data, plain.len, NULL) == 0 && c.conversation == t->account) {
		if (!c.resent)
			memcpy(c.resend, c.mid, sizeof c.resend);
		c.resent = true;
		memset(c.mid, 0, sizeof c.mid);
		if (crypt_send(m, t->account, &c, 0, &seq, NULL) == 0)
			m->counts.resent++;
	}
	buf_release(&stored);
	prim_wipe_buf(&plain);
}

static void resend_sender_keys(struct crypt *m, const struct todo *t)
{
	const struct person *contact = crypt_meet(m, t->account);

	MAP_FOREACH(slot, &m->rooms)
		room_hand_again(m, slot->val, contact);
}

static bool poll_groups(struct crypt *m)
{
	bool progress = false;

	MAP_FOREACH(slot, &m->rooms)
		progress = room_turn(m, slot->val) || progress;
	return progress;
}

bool crypt_turn(struct crypt *m)
{
	unsigned i, n = m->n_todo;

	for (i = 0; m->client && i < n; i++) {
		const struct todo *t = &m->todo[i];

		if (t->what == TODO_EMPTY)
			send_heartbeat(m, t);
		else if (t->what == TODO_RETRY)
			send_retry_request(m, t);
		else if (t->what == TODO_ASK_KEY)
			request_sender_key(m, t);
		else if (t->what == TODO_GIVE_KEYS)
			resend_sender_keys(m, t);
		else
			resend_message(m, t);
	}
	if (!m->client)
		return false;
	crypt_fade(m);
	m->n_todo = 0;
	return poll_groups(m) || n > 0;
}
