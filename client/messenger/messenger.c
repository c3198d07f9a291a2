/* Rows, opening, sending, and what is owed to others: see messenger.h for the story,
 * messenger_impl.h for who does what. */
#include "client/messenger/groups.h"
#include "client/messenger/expiry.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <stdlib.h>
#include <string.h>

/* ---- rows ----------------------------------------------------------------- */

static struct vault_place place(uint8_t key[12], enum crypt_table t, uint64_t id, uint32_t sub)
{
	put_be64(key, id);
	put_be32(key + 8, sub);
	return (struct vault_place){ .table = t, .row = span_of(key, 12) };
}

int crypt_row_put(struct crypt *x, enum crypt_table t, uint64_t id, uint32_t sub, const void *p,
		  size_t n)
{
	struct client_row row = { .table = (uint8_t)t, .id = id, .sub = sub };
	struct buf sealed = BUF_INIT;
	struct vault_place at;
	uint8_t key[12];
	int rv;

	at = place(key, t, id, sub);
	if (n)
		vault_seal(x->cfg.vault, &at, p, n, x->cfg.rand, &sealed);
	AN(sealed.len <= CLIENT_ROW_MAX);
	row.value = sealed.data;
	row.len = (uint32_t)sealed.len;
	keyrows_put(&x->rows, &row);
	/* A store that failed fails the sync, which all waits for. */
	rv = x->cfg.store->ops->row(x->cfg.store, &row, NULL);
	buf_release(&sealed);
	return rv;
}

static int decrypt_row(const struct vault *v, const struct client_row *row, enum crypt_table table,
		       struct buf *out)
{
	struct vault_place at;
	uint8_t key[12];

	if (row->table != table || !row->len)
		return ERR_NOT_FOUND;
	at = place(key, table, row->id, row->sub);
	buf_reserve(out, row->len);
	return vault_open(v, &at, row->value, row->len, out);
}

int crypt_row_open(const struct keyrows *rows, const struct vault *v, enum crypt_table t,
		   uint64_t id, uint32_t sub, struct buf *out)
{
	const struct client_row *row = keyrows_get(rows, (uint8_t)t, id, sub);

	return row ? decrypt_row(v, row, t, out) : ERR_NOT_FOUND;
}

int crypt_row_get(const struct crypt *x, enum crypt_table t, uint64_t id, uint32_t sub,
		  struct buf *out)
{
	return crypt_row_open(&x->rows, x->cfg.vault, t, id, sub, out);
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

static struct vault_place content_place(const uint8_t mid[16])
{
	return (struct vault_place){ .table = CRYPT_CONTENT, .row = span_of(mid, 16) };
}

void crypt_seal_content(struct crypt *x, const uint8_t mid[16], const void *p, size_t n,
			struct buf *out)
{
	const struct vault_place at = content_place(mid);

	vault_seal(x->cfg.vault, &at, p, n, x->cfg.rand, out);
}

int crypt_unseal(const struct vault *v, const uint8_t mid[16], const void *sealed, size_t n,
		 struct buf *content)
{
	const struct vault_place at = content_place(mid);

	buf_reserve(content, n);
	return vault_open(v, &at, sealed, n, content);
}

void crypt_tell(struct crypt *x, enum crypt_event_type type, uint64_t account, const char *why)
{
	const struct crypt_event ev = { .type = type, .account = account, .why = why };

	if (x->cfg.event)
		x->cfg.event(x->cfg.arg, &ev);
}

/* ---- opening -------------------------------------------------------------- */

static void on_row(void *arg, const struct client_row *r)
{
	keyrows_put(arg, r);
}

struct loading {
	struct crypt *x;
	int rv;
	struct err *e;
};

static void load_row(void *arg, const struct client_row *r)
{
	struct loading *l = arg;

	if (l->rv == 0 && r->table == CRYPT_ROOM) {
		l->rv = room_load(l->x, r->id);
		if (l->rv)
			err_set(l->e, l->rv, "key store, group %016llx: %s",
				(unsigned long long)r->id, err_text(l->rv));
	}
	if (l->rv == 0 && r->table == CRYPT_LOG) {
		l->rv = crypt_log_load(l->x, r->id);
		if (l->rv)
			err_set(l->e, l->rv, "key store, key log %llu: %s",
				(unsigned long long)r->id, err_text(l->rv));
	}
	if (l->rv == 0 && r->table == CRYPT_PERSON) {
		l->rv = crypt_load_person(l->x, r->id);
		if (l->rv)
			err_set(l->e, l->rv, "key store, account %016llx: %s",
				(unsigned long long)r->id, err_text(l->rv));
	}
}

int crypt_open(struct crypt **out, const struct crypt_config *cfg, struct err *e)
{
	struct crypt *x = xcalloc(1, sizeof *x);
	struct loading l = { x, 0, e };

	prim_init();
	x->cipher.ops = &crypt_ops;
	x->cfg = *cfg;
	keyrows_init(&x->rows);
	map_init(&x->people);
	map_init(&x->rooms);
	map_init(&x->log.heads);
	keyring_init(&x->keyring);
	cfg->store->ops->rows(cfg->store, on_row, &x->rows);
	l.rv = crypt_load_own(x, e);
	if (!l.rv)
		keyrows_each(&x->rows, load_row, &l);
	if (!l.rv)
		l.rv = crypt_shared_load(x, e);
	if (!l.rv)
		crypt_fading_load(x);
	x->publish_due = true;
	x->unlisted = !crypt_meet(x, cfg->account)->has_list;
	if (x->unlisted)
		crypt_look_up(x, cfg->account);
	if (!l.rv && cfg->store->ops->sync(cfg->store, e))
		l.rv = e ? e->code : ERR_IO;
	if (l.rv) {
		crypt_free(x);
		return l.rv;
	}
	crypt_open_waiting(x, 0);
	*out = x;
	return 0;
}

void crypt_free(struct crypt *x)
{
	struct person *p;
	struct room *r;

	if (!x)
		return;
	while ((p = map_any(&x->people))) {
		map_del(&x->people, p->account);
		crypt_past_forget(p);
		free(p);
	}
	map_release(&x->people);
	while ((r = map_any(&x->rooms))) {
		map_del(&x->rooms, r->group);
		room_free(r);
	}
	map_release(&x->rooms);
	crypt_log_free(x);
	crypt_shared_free(x);
	crypt_fading_free(x);
	keyrows_release(&x->rows);
	keyring_release(&x->keyring);
	identity_release(&x->self);
	sign_key_wipe(&x->aik);
	buf_release(&x->body);
	buf_release(&x->parcel);
	buf_release(&x->keys);
	buf_release(&x->own);
	free(x);
}

struct client_cipher *crypt_cipher(struct crypt *x)
{
	return &x->cipher;
}

void crypt_attach(struct crypt *x, struct client *c)
{
	x->client = c;
	client_clock(c, crdt_clock(&x->shared));
}

const struct crypt_counts *crypt_counts(const struct crypt *x)
{
	return &x->counts;
}

/* ---- sending -------------------------------------------------------------- */

static int put_in_outbox(struct crypt *x, uint64_t to, uint8_t cls, uint32_t ttl,
			 const uint8_t mid[16], const void *p, size_t n, uint64_t *seq,
			 struct err *e)
{
	struct client_draft d = { .to = to, .cls = cls, .ttl = ttl, .sealed = true, .mid = mid };
	struct buf sealed = BUF_INIT;
	int rv;

	crypt_seal_content(x, mid, p, n, &sealed);
	d.body = sealed.data;
	d.body_len = sealed.len;
	rv = client_send(x->client, &d, seq, e);
	buf_release(&sealed);
	return rv;
}

int crypt_send_part(struct crypt *x, uint64_t to, struct content *c, uint32_t ttl, uint64_t *seq,
		    struct err *e)
{
	struct buf b = BUF_INIT;
	int rv;

	c->conversation = to;
	c->sent_ms = crypt_now_ms(x);
	if (prim_is_zero(c->mid, sizeof c->mid))
		rand_fill(x->cfg.rand, c->mid, sizeof c->mid);
	if (content_class(c->kind) == 1 && !c->timer_s)
		c->timer_s = crypt_timer(x, to);
	crypt_log_tell(x, to, c);
	rv = content_encode(c, &b, e);
	if (!rv && b.len > CLIENT_BODY_MAX - 256)
		rv = err_set(e, ERR_TOO_LARGE, "a content of %zu bytes is over %u", b.len,
			     CLIENT_BODY_MAX - 256);
	if (!rv)
		rv = put_in_outbox(x, to, (uint8_t)content_class(c->kind), ttl, c->mid, b.data,
				   b.len, seq, e);
	if (!rv)
		crypt_fading_sent(x, to, *seq, c);
	prim_wipe_buf(&b);
	return rv;
}

int crypt_send(struct crypt *x, uint64_t to, struct content *c, uint32_t ttl, uint64_t *seq,
	       struct err *e)
{
	struct client_store *store = x->cfg.store;
	int rv, done;

	store->ops->begin(store);
	rv = crypt_send_part(x, to, c, ttl, seq, e);
	done = store->ops->commit(store, rv ? NULL : e);
	return rv ? rv : done;
}

/* ---- what is owed to others ----------------------------------------------- */

void crypt_owe(struct crypt *x, const struct todo *t)
{
	unsigned i;

	for (i = 0; i < x->n_todo; i++)
		if (x->todo[i].what == t->what && x->todo[i].account == t->account &&
		    memcmp(x->todo[i].mid, t->mid, 16) == 0)
			return;
	if (x->n_todo < CRYPT_TODO_MAX)
		x->todo[x->n_todo++] = *t;
}

/* Keys without a body, so that the peer's ratchet turns. */
static void send_empty(struct crypt *x, const struct todo *t)
{
	uint8_t mid[16];
	uint64_t seq;

	rand_fill(x->cfg.rand, mid, sizeof mid);
	put_in_outbox(x, t->account, 2, 7 * 86400, mid, "", 0, &seq, NULL);
}

static void ask_again(struct crypt *x, const struct todo *t)
{
	struct content c = { .kind = CONTENT_RETRY, .reason = t->reason };
	uint64_t seq;

	/* Of our own devices one may be asked for a key. */
	c.ref.sender = t->account;
	memcpy(c.ref.mid, t->mid, 16);
	if (crypt_send(x, t->account, &c, 0, &seq, NULL) == 0)
		x->counts.retries++;
}

/* For the sender key of a message to a group, which did not come. */
static void ask_for_key(struct crypt *x, const struct todo *t)
{
	struct todo retry = *t;

	retry.reason = CONTENT_NO_SENDER_KEY;
	if (crypt_may_reset(x, crypt_meet(x, t->account)))
		ask_again(x, &retry);
}

static void send_again(struct crypt *x, const struct todo *t)
{
	struct buf sealed = BUF_INIT, plain = BUF_INIT;
	struct content c;
	uint64_t seq;
	uint8_t cls;

	if (x->cfg.sent && x->cfg.sent(x->cfg.arg, t->mid, t->account, &sealed, &cls) &&
	    crypt_unseal(x->cfg.vault, t->mid, sealed.data, sealed.len, &plain) == 0 &&
	    content_decode(&c, plain.data, plain.len, NULL) == 0 && c.conversation == t->account) {
		if (!c.resent)
			memcpy(c.resend, c.mid, sizeof c.resend);
		c.resent = true;
		memset(c.mid, 0, sizeof c.mid);
		if (crypt_send(x, t->account, &c, 0, &seq, NULL) == 0)
			x->counts.resent++;
	}
	buf_release(&sealed);
	prim_wipe_buf(&plain);
}

static void give_keys(struct crypt *x, const struct todo *t)
{
	const struct person *p = crypt_meet(x, t->account);

	MAP_FOREACH(slot, &x->rooms)
		room_hand_again(x, slot->val, p);
}

static bool turn_rooms(struct crypt *x)
{
	bool some = false;

	MAP_FOREACH(slot, &x->rooms)
		some = room_turn(x, slot->val) || some;
	return some;
}

bool crypt_turn(struct crypt *x)
{
	unsigned i, n = x->n_todo;

	for (i = 0; x->client && i < n; i++) {
		const struct todo *t = &x->todo[i];

		if (t->what == TODO_EMPTY)
			send_empty(x, t);
		else if (t->what == TODO_RETRY)
			ask_again(x, t);
		else if (t->what == TODO_ASK_KEY)
			ask_for_key(x, t);
		else if (t->what == TODO_GIVE_KEYS)
			give_keys(x, t);
		else
			send_again(x, t);
	}
	if (!x->client)
		return false;
	crypt_fade(x);
	x->n_todo = 0;
	return turn_rooms(x) || n > 0;
}
