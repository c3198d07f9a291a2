/* The messenger is the end-to-end encryption layer above the client's protocol engine. It holds one
 * device's keys, contacts and groups, and performs no I/O itself. This file handles startup,
 * sending, deferred tasks, and the encryption of the rows in which that state is stored.
 * messenger.h documents the interface. */
#include "client/messenger/groups.h"
#include "base/proto/message_class.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <stdlib.h>
#include <string.h>

#define HEARTBEAT_TTL_S (7 * 86400) /* the maximum TTL of a receipt */

/* ---- rows ----------------------------------------------------------------- */

struct vault_context messenger_row_context(uint8_t key[12], enum messenger_table t, uint64_t id,
					   uint32_t sub)
{
	put_be64(key, id);
	put_be32(key + 8, sub);
	return (struct vault_context){ .table = t, .row = span_of(key, 12) };
}

int messenger_row_put(struct messenger *m, enum messenger_table t, uint64_t id, uint32_t sub,
		      const void *p, size_t n)
{
	struct client_row row = { .table = (uint8_t)t, .id = id, .sub = sub };
	struct buf stored = BUF_INIT;
	struct vault_context context;
	uint8_t key[12];
	int rv;

	context = messenger_row_context(key, t, id, sub);
	if (n)
		vault_encrypt(m->cfg.vault, &context, p, n, m->cfg.rand, &stored);
	AN(stored.len <= CLIENT_ROW_MAX);
	row.value = stored.data;
	row.len = (uint32_t)stored.len;
	/* Callers may ignore this error, because it also fails the next sync. */
	rv = messenger_write_row(m, &row);
	buf_release(&stored);
	return rv;
}

int messenger_decrypt_row(const struct vault *v, const struct client_row *row,
			  enum messenger_table table, struct buf *out)
{
	struct vault_context context;
	uint8_t key[12];

	if (row->table != table || !row->len)
		return ERR_NOT_FOUND;
	context = messenger_row_context(key, table, row->id, row->sub);
	buf_reserve(out, row->len);
	return vault_decrypt(v, &context, row->value, row->len, out);
}

int messenger_row_decrypt(const struct key_rows *rows, const struct vault *v,
			  enum messenger_table t, uint64_t id, uint32_t sub, struct buf *out)
{
	const struct client_row *row = key_rows_get(rows, (uint8_t)t, id, sub);

	return row ? messenger_decrypt_row(v, row, t, out) : ERR_NOT_FOUND;
}

int messenger_row_get(const struct messenger *m, enum messenger_table t, uint64_t id, uint32_t sub,
		      struct buf *out)
{
	return messenger_row_decrypt(&m->rows, m->cfg.vault, t, id, sub, out);
}

int messenger_read_group(const struct vault *v, const struct client_row *row, struct groupstate *s)
{
	struct buf b = BUF_INIT;
	int rv = messenger_decrypt_row(v, row, KEYSTORE_GROUP, &b);

	if (!rv)
		rv = groupstate_decode(s, b.data, b.len, NULL);
	buf_release(&b);
	return rv;
}

int messenger_read_identity(const struct vault *v, const struct client_row *row,
			    struct device_identity *id)
{
	struct buf b = BUF_INIT;
	int rv = messenger_decrypt_row(v, row, KEYSTORE_IDENTITY, &b);

	if (!rv)
		rv = identity_decode(id, b.data, b.len, NULL);
	prim_wipe_buf(&b);
	return rv;
}

static struct vault_context content_context(const uint8_t mid[16])
{
	return (struct vault_context){ .table = KEYSTORE_CONTENT, .row = span_of(mid, 16) };
}

void messenger_encrypt_stored(struct messenger *m, const uint8_t mid[16], const void *p, size_t n,
			      struct buf *out)
{
	const struct vault_context context = content_context(mid);

	vault_encrypt(m->cfg.vault, &context, p, n, m->cfg.rand, out);
}

int messenger_decrypt_stored(const struct vault *v, const uint8_t mid[16], const void *stored,
			     size_t n, struct buf *content)
{
	const struct vault_context context = content_context(mid);

	buf_reserve(content, n);
	return vault_decrypt(v, &context, stored, n, content);
}

void messenger_emit(struct messenger *m, enum messenger_event_type type, uint64_t account,
		    const char *reason)
{
	const struct messenger_event ev = { .type = type, .account = account, .reason = reason };

	if (m->cfg.event)
		m->cfg.event(m->cfg.arg, &ev);
}

/* ---- startup and shutdown ---------------------------------------------------------------- */

struct load_state {
	struct messenger *messenger;
	int rv;
	struct err *e;
};

static void load_row(void *arg, const struct client_row *r)
{
	struct load_state *l = arg;

	if (r->table == KEYSTORE_GROUP_EPOCHS)
		groups_load_behind(l->messenger, r);
	if (r->table == KEYSTORE_GOSSIP)
		transparency_load_gossip(l->messenger, r->id);
	if (l->rv == 0 && r->table == KEYSTORE_GROUP) {
		l->rv = groups_load(l->messenger, r->id);
		if (l->rv)
			err_set(l->e, l->rv, "cannot load group %016llx from the key store: %s",
				(unsigned long long)r->id, err_text(l->rv));
	}
	if (l->rv == 0 && r->table == KEYSTORE_KEY_LOG) {
		l->rv = transparency_load(l->messenger, r->id);
		if (l->rv)
			err_set(l->e, l->rv,
				"cannot load the key log of shard %llu from the key store: %s",
				(unsigned long long)r->id, err_text(l->rv));
	}
	if (l->rv == 0 && r->table == KEYSTORE_CONTACT) {
		l->rv = contacts_load_entry(l->messenger, r->id);
		if (l->rv)
			err_set(l->e, l->rv, "cannot load account %016llx from the key store: %s",
				(unsigned long long)r->id, err_text(l->rv));
	}
}

int messenger_open(struct messenger **out, const struct messenger_config *cfg, struct err *e)
{
	struct messenger *m = xcalloc(1, sizeof *m);
	struct load_state l = { m, 0, e };

	prim_init();
	m->cipher.ops = &messenger_cipher_ops;
	m->cfg = *cfg;
	key_rows_init(&m->rows);
	map_init(&m->contacts);
	map_init(&m->groups);
	map_init(&m->log.heads);
	keyring_init(&m->keyring);
	l.rv = messenger_load_rows(m, e);
	if (!l.rv)
		l.rv = messenger_load_own_keys(m, e);
	if (!l.rv)
		key_rows_each(&m->rows, load_row, &l);
	if (!l.rv)
		account_state_load(m);
	transparency_resume_gossip(m);
	m->publish_due = true;
	m->unlisted = !contacts_find_or_add(m, cfg->account)->has_list;
	if (m->unlisted)
		messenger_lookup(m, cfg->account);
	if (!l.rv && cfg->store->ops->sync(cfg->store, e))
		l.rv = e ? e->code : ERR_IO;
	if (l.rv) {
		messenger_free(m);
		return l.rv;
	}
	messenger_retry_deferred(m, 0);
	*out = m;
	return 0;
}

void messenger_free(struct messenger *m)
{
	struct messenger_contact *contact;
	struct messenger_group *g;

	if (!m)
		return;
	while ((contact = map_any(&m->contacts))) {
		map_del(&m->contacts, contact->account);
		device_history_clear(contact);
		free(contact);
	}
	map_release(&m->contacts);
	while ((g = map_any(&m->groups))) {
		map_del(&m->groups, g->group);
		groups_free(g);
	}
	map_release(&m->groups);
	transparency_free(m);
	account_state_free(m);
	key_rows_release(&m->rows);
	keyring_release(&m->keyring);
	identity_release(&m->self);
	sign_key_wipe(&m->aik);
	buf_release(&m->body);
	buf_release(&m->ciphertext);
	buf_release(&m->keys);
	buf_release(&m->own_keys);
	free(m);
}

struct client_cipher *messenger_cipher(struct messenger *m)
{
	return &m->cipher;
}

void messenger_attach(struct messenger *m, struct client *c)
{
	m->client = c;
	client_advance_clock(c, crdt_max_lamport(&m->account_state));
}

const struct messenger_counts *messenger_counts(const struct messenger *m)
{
	return &m->counts;
}

/* ---- sending -------------------------------------------------------------- */

static int put_in_outbox(struct messenger *m, uint64_t to, uint8_t cls, uint32_t ttl,
			 const uint8_t mid[16], const void *p, size_t n, uint64_t *seq,
			 struct err *e)
{
	struct client_draft d = { .to = to, .cls = cls, .ttl = ttl, .encrypted = true, .mid = mid };
	struct buf stored = BUF_INIT;
	int rv;

	messenger_encrypt_stored(m, mid, p, n, &stored);
	d.body = stored.data;
	d.body_len = stored.len;
	rv = client_send(m->client, &d, seq, e);
	buf_release(&stored);
	return rv;
}

static uint32_t conversation_timer(struct messenger *m, uint64_t conversation)
{
	const struct groupstate *group;

	if (!is_group_id(conversation))
		return account_state_timer(account_state_get(m), conversation);
	group = messenger_group_state(m, conversation);
	return group ? group->timer : 0;
}

int messenger_send_in_transaction(struct messenger *m, uint64_t to, struct content *c, uint32_t ttl,
				  uint64_t *seq, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv;

	c->conversation = to;
	c->sent_ms = messenger_now_ms(m);
	if (prim_is_zero(c->mid, sizeof c->mid))
		rand_fill(m->cfg.rand, c->mid, sizeof c->mid);
	if (content_class(c->kind) == CLASS_MESSAGE && !c->timer_s)
		c->timer_s = conversation_timer(m, to);
	transparency_attach_head(m, to, c);
	rv = content_encode(c, &b, e);
	if (!rv && b.len > CLIENT_BODY_MAX - 256)
		rv = err_set(e, ERR_TOO_LARGE,
			     "cannot send: the message is %zu bytes, the limit is %u", b.len,
			     CLIENT_BODY_MAX - 256);
	if (!rv)
		rv = put_in_outbox(m, to, (uint8_t)content_class(c->kind), ttl, c->mid, b.data,
				   b.len, seq, e);
	prim_wipe_buf(&b);
	return rv;
}

int messenger_send(struct messenger *m, uint64_t to, struct content *c, uint32_t ttl, uint64_t *seq,
		   struct err *e)
{
	struct client_store *store = m->cfg.store;
	int rv, commit_rv;

	store->ops->begin(store);
	rv = messenger_send_in_transaction(m, to, c, ttl, seq, e);
	commit_rv = store->ops->commit(store, rv ? NULL : e);
	return rv ? rv : commit_rv;
}

/* ---- deferred tasks ---------------------------------------------------------------------- */

void messenger_queue_task(struct messenger *m, const struct messenger_task *t)
{
	unsigned i;

	for (i = 0; i < m->n_tasks; i++)
		if (m->tasks[i].type == t->type && m->tasks[i].account == t->account &&
		    memcmp(m->tasks[i].mid, t->mid, 16) == 0)
			return;
	if (m->n_tasks < MESSENGER_TASKS_MAX)
		m->tasks[m->n_tasks++] = *t;
}

/* Sends an OMEMO empty message, which makes the recipient advance its DH ratchet. */
static void send_heartbeat(struct messenger *m, const struct messenger_task *t)
{
	uint8_t mid[16];
	uint64_t seq;

	rand_fill(m->cfg.rand, mid, sizeof mid);
	put_in_outbox(m, t->account, CLASS_RECEIPT, HEARTBEAT_TTL_S, mid, "", 0, &seq, NULL);
}

static void send_retry_request(struct messenger *m, const struct messenger_task *t)
{
	struct content c = { .kind = CONTENT_RETRY, .reason = t->reason };
	uint64_t seq;

	/* For a sender key request, the account may be this device's own. */
	c.ref.sender = t->account;
	memcpy(c.ref.mid, t->mid, 16);
	if (messenger_send(m, t->account, &c, 0, &seq, NULL) == 0)
		m->counts.retries++;
}

/* Requests the sender key of a group message that could not be decrypted. */
static void request_sender_key(struct messenger *m, const struct messenger_task *t)
{
	struct messenger_task retry = *t;

	retry.reason = CONTENT_NO_SENDER_KEY;
	if (contacts_allow_reset(m, contacts_find_or_add(m, t->account)))
		send_retry_request(m, &retry);
}

static void report_resend(struct messenger *m, const struct content *c)
{
	const struct messenger_event ev = { .type = MESSENGER_EV_RESENT, .content = c };

	m->counts.resent++;
	if (m->cfg.event)
		m->cfg.event(m->cfg.arg, &ev);
}

static void resend_message(struct messenger *m, const struct messenger_task *t)
{
	struct buf stored = BUF_INIT, plain = BUF_INIT;
	struct content c;
	uint64_t seq;
	uint8_t cls;

	if (m->cfg.find_sent && m->cfg.find_sent(m->cfg.arg, t->mid, t->account, &stored, &cls) &&
	    messenger_decrypt_stored(m->cfg.vault, t->mid, stored.data, stored.len, &plain) == 0 &&
	    content_decode(&c, plain.data, plain.len, NULL) == 0 && c.conversation == t->account) {
		if (!c.resent)
			memcpy(c.resend, c.mid, sizeof c.resend);
		c.resent = true;
		memset(c.mid, 0, sizeof c.mid);
		if (messenger_send(m, t->account, &c, 0, &seq, NULL) == 0)
			report_resend(m, &c);
	}
	buf_release(&stored);
	prim_wipe_buf(&plain);
}

static void resend_sender_keys(struct messenger *m, const struct messenger_task *t)
{
	const struct messenger_contact *contact = contacts_find_or_add(m, t->account);

	MAP_FOREACH(slot, &m->groups)
		groups_resend_keys(m, slot->val, contact);
}

static bool poll_groups(struct messenger *m)
{
	bool progress = false;

	MAP_FOREACH(slot, &m->groups)
		progress = groups_poll(m, slot->val) || progress;
	return progress;
}

bool messenger_poll(struct messenger *m)
{
	unsigned i, n = m->n_tasks;

	for (i = 0; m->client && i < n; i++) {
		const struct messenger_task *t = &m->tasks[i];

		if (t->type == TASK_HEARTBEAT)
			send_heartbeat(m, t);
		else if (t->type == TASK_REQUEST_RESEND)
			send_retry_request(m, t);
		else if (t->type == TASK_REQUEST_KEY)
			request_sender_key(m, t);
		else if (t->type == TASK_RESEND_KEYS)
			resend_sender_keys(m, t);
		else
			resend_message(m, t);
	}
	if (!m->client)
		return false;
	m->n_tasks = 0;
	return poll_groups(m) || n > 0;
}
