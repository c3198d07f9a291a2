/* Tracks the timers of disappearing messages and erases expired messages. See expiry.h. */
#include "client/messenger/groups.h"
#include "base/proto/message_class.h"
#include "client/messenger/expiry.h"
#include "base/alloc.h"

#include <stdlib.h>
#include <string.h>

/* Row format: conversation u64, author u64, lamport u64, expires_ms u64, timer_s u32, unsettled
 * u8, message ID (16 bytes). */
#define ROW_LEN (4 * 8 + 4 + 1 + 16)

/* Record flag: the sender is not an accepted contact. */
#define FLAG_REQUEST 2u

/* Entries per store transaction. Transactions are limited in size, and any number of messages
 * can expire at once. */
#define TRANSACTION_ENTRIES_MAX 10000

/* A message does not expire while it is in the outbox. */
static bool is_expired(const struct expiry_entry *entry, uint64_t now_ms)
{
	return entry->expires_ms && entry->expires_ms <= now_ms && !entry->unsettled;
}

static void update_next_expiry(struct messenger *m, const struct expiry_entry *entry)
{
	if (is_expired(entry, m->expiry.next_ms))
		m->expiry.next_ms = entry->expires_ms;
}

static void store_entry(struct messenger *m, const struct expiry_entry *entry)
{
	struct buf b = BUF_INIT;

	buf_u64(&b, entry->conversation);
	buf_u64(&b, entry->author);
	buf_u64(&b, entry->lamport);
	buf_u64(&b, entry->expires_ms);
	buf_u32(&b, entry->timer_s);
	buf_u8(&b, entry->unsettled);
	buf_put(&b, entry->mid, sizeof entry->mid);
	messenger_row_put(m, KEYSTORE_EXPIRY, entry->id, entry->sent, b.data, b.len);
	buf_release(&b);
	update_next_expiry(m, entry);
}

static bool load_entry(const struct key_rows *rows, const struct vault *v,
		       struct expiry_entry *entry)
{
	struct buf b = BUF_INIT;
	bool valid = messenger_row_decrypt(rows, v, KEYSTORE_EXPIRY, entry->id, entry->sent, &b) ==
			     0 &&
		     b.len == ROW_LEN;
	struct cursor c = cursor_of(b.data, b.len);

	if (valid) {
		entry->conversation = cursor_u64(&c);
		entry->author = cursor_u64(&c);
		entry->lamport = cursor_u64(&c);
		entry->expires_ms = cursor_u64(&c);
		entry->timer_s = cursor_u32(&c);
		entry->unsettled = cursor_u8(&c);
		memcpy(entry->mid, cursor_bytes(&c, sizeof entry->mid), sizeof entry->mid);
	}
	buf_release(&b);
	return valid;
}

bool expiry_uses_table(uint8_t table)
{
	return table == KEYSTORE_EXPIRY;
}

bool expiry_find(const struct key_rows *rows, const struct vault *v, uint64_t n, uint64_t seq,
		 uint64_t *expires_ms)
{
	struct expiry_entry entry = { .id = n ? n : seq, .sent = !n };

	if (!key_rows_get(rows, KEYSTORE_EXPIRY, entry.id, entry.sent) ||
	    !load_entry(rows, v, &entry))
		return false;
	*expires_ms = entry.expires_ms;
	return true;
}

static struct expiry_entry *append_entry(struct messenger *m)
{
	struct expiry_list *list = &m->expiry;

	if (list->n == list->cap) {
		list->cap = list->cap ? 2 * list->cap : 16;
		list->entries = xrealloc(list->entries, list->cap * sizeof *list->entries);
	}
	return memset(&list->entries[list->n++], 0, sizeof *list->entries);
}

static void on_row(void *arg, const struct client_row *r)
{
	struct messenger *m = arg;
	struct expiry_entry *entry;

	if (r->table != KEYSTORE_EXPIRY)
		return;
	entry = append_entry(m);
	entry->id = r->id;
	entry->sent = r->sub;
	if (!load_entry(&m->rows, m->cfg.vault, entry))
		m->expiry.n--;
}

void expiry_load(struct messenger *m)
{
	key_rows_each(&m->rows, on_row, m);
	/* Start the timers of messages that were read just before a crash. */
	expiry_on_read(m, messenger_now_ms(m));
	m->expiry.next_ms = 0;
	expiry_erase_due(m);
}

void expiry_free(struct messenger *m)
{
	free(m->expiry.entries);
}

/* ---- erasing expired messages ------------------------------------------------------------ */

void expiry_erase_due(struct messenger *m)
{
	struct client_store *store = m->cfg.store;
	uint64_t now = messenger_now_ms(m);
	size_t i, kept = 0, erased = 0;

	if (m->expiry.next_ms > now)
		return;
	m->expiry.next_ms = UINT64_MAX;
	store->ops->begin(store);
	for (i = 0; i < m->expiry.n; i++) {
		const struct expiry_entry *entry = &m->expiry.entries[i];

		if (is_expired(entry, now)) {
			store->ops->erase(store, entry->sent ? 0 : entry->id,
					  entry->sent ? entry->id : 0, NULL);
			messenger_row_put(m, KEYSTORE_EXPIRY, entry->id, entry->sent, NULL, 0);
			if (++erased % TRANSACTION_ENTRIES_MAX == 0) {
				store->ops->commit(store, NULL);
				store->ops->begin(store);
			}
			continue;
		}
		update_next_expiry(m, entry);
		m->expiry.entries[kept++] = *entry;
	}
	m->expiry.n = kept;
	store->ops->commit(store, NULL);
}

/* ---- starting timers --------------------------------------------------------------------- */

static uint64_t last_read_lamport(struct messenger *m, uint64_t conversation)
{
	uint8_t key[8];
	const struct crdt_entry *en = crdt_find(account_state_get(m), CRDT_READ,
						crdt_conversation_key(key, conversation));

	return en ? en->number : 0;
}

void expiry_on_read(struct messenger *m, uint64_t at_ms)
{
	size_t i, started = 0;

	for (i = 0; i < m->expiry.n; i++) {
		struct expiry_entry *entry = &m->expiry.entries[i];

		if (entry->expires_ms || entry->author == m->cfg.account ||
		    entry->lamport > last_read_lamport(m, entry->conversation))
			continue;
		entry->expires_ms = at_ms + entry->timer_s * 1000ull;
		/* The caller may hold a transaction, so limit the writes. A timer that is not
		 * stored restarts when the store is next opened. */
		if (started++ < TRANSACTION_ENTRIES_MAX)
			store_entry(m, entry);
		else
			update_next_expiry(m, entry);
	}
}

/* Returns the entry of the message that `c` refers to, or NULL if that message has no timer. */
static const struct expiry_entry *find_referenced(const struct messenger *m,
						  const struct content *c)
{
	size_t i;

	for (i = 0; c->ref.sender && i < m->expiry.n; i++)
		if (m->expiry.entries[i].author == c->ref.sender &&
		    memcmp(m->expiry.entries[i].mid, c->ref.mid, sizeof c->ref.mid) == 0)
			return &m->expiry.entries[i];
	return NULL;
}

/* Initializes an entry from the content's timer. An edit or reaction inherits the entry of its
 * target. Returns false if the message does not expire. */
static bool init_entry(struct messenger *m, const struct content *c, struct expiry_entry *entry)
{
	const struct expiry_entry *target = content_class(c->kind) == CLASS_MESSAGE ?
						    NULL :
						    find_referenced(m, c);

	memset(entry, 0, sizeof *entry);
	if (target)
		*entry = *target;
	else
		entry->timer_s = content_class(c->kind) == CLASS_MESSAGE ? c->timer_s : 0;
	memcpy(entry->mid, c->mid, sizeof entry->mid);
	return entry->timer_s;
}

void expiry_on_sent(struct messenger *m, uint64_t to, uint64_t seq, const struct content *c)
{
	struct expiry_entry entry;

	if (!init_entry(m, c, &entry))
		return;
	if (content_class(c->kind) == CLASS_MESSAGE) {
		entry.conversation = to;
		entry.author = m->cfg.account;
	}
	entry.id = seq;
	entry.sent = entry.unsettled = true;
	*append_entry(m) = entry;
	store_entry(m, &entry);
}

void expiry_on_settled(struct messenger *m, const struct client_settled *d)
{
	uint64_t start_ms = d->outcome == CLIENT_ACKED ?
				    messenger_clamp_server_time(m, d->time_ms, d->composed_ms) :
				    messenger_now_ms(m);
	size_t i;

	for (i = 0; i < m->expiry.n; i++) {
		struct expiry_entry *entry = &m->expiry.entries[i];

		if (!entry->sent || entry->id != d->seq)
			continue;
		if (!entry->expires_ms && entry->author == m->cfg.account)
			entry->expires_ms = start_ms + entry->timer_s * 1000ull;
		entry->unsettled = false;
		store_entry(m, entry);
	}
}

static void track_received(struct messenger *m, const struct client_record *r,
			   const struct content *c)
{
	uint64_t start_ms = messenger_clamp_server_time(m, r->time_ms, c->sent_ms);
	bool own = r->from == m->cfg.account;
	struct expiry_entry entry;

	if (!init_entry(m, c, &entry))
		return;
	if (content_class(c->kind) == CLASS_MESSAGE) {
		entry.conversation = r->group ? r->group : own ? c->conversation : r->from;
		entry.author = r->from;
		entry.lamport = r->lamport;
		/* The duration comes from the authenticated content, never from the server's
		 * TTL. */
		if (own || r->ttl)
			entry.expires_ms = start_ms + entry.timer_s * 1000ull;
		else if (entry.lamport <= last_read_lamport(m, entry.conversation))
			entry.expires_ms = messenger_now_ms(m) + entry.timer_s * 1000ull;
	}
	entry.id = r->n;
	entry.sent = entry.unsettled = false;
	*append_entry(m) = entry;
	store_entry(m, &entry);
}

static void on_timer_message(struct messenger *m, const struct client_record *r,
			     const struct content *c);

void expiry_on_received(struct messenger *m, const struct client_record *r,
			const struct buf *content)
{
	struct content *c;

	if (r->cls != CLASS_MESSAGE && r->cls != CLASS_CONTROL)
		return;
	c = xmalloc(sizeof *c);
	if (content_decode(c, content->data, content->len, NULL) == 0) {
		if (c->kind == CONTENT_TIMER && !r->group)
			on_timer_message(m, r, c);
		else
			track_received(m, r, c);
	}
	free(c);
}

/* ---- conversation timers ----------------------------------------------------------------- */

uint32_t expiry_get_timer(struct messenger *m, uint64_t conversation)
{
	const struct groupstate *group;
	const struct crdt_entry *en;
	uint8_t key[8];

	if (is_group_id(conversation)) {
		group = messenger_group_state(m, conversation);
		return group ? group->timer : 0;
	}
	en = crdt_find(account_state_get(m), CRDT_TIMER, crdt_conversation_key(key, conversation));
	return en && en->value.n == 4 ? get_be32(en->value.p) : 0;
}

static void encode_timer_delta(struct buf *b, uint64_t conversation, uint32_t seconds)
{
	uint8_t key[8], value[4];
	struct crdt delta;

	crdt_init(&delta);
	put_be32(value, seconds);
	crdt_write(&delta, CRDT_TIMER, crdt_conversation_key(key, conversation),
		   span_of(value, seconds ? sizeof value : 0));
	crdt_encode(&delta, b);
	crdt_release(&delta);
}

int expiry_set_timer(struct messenger *m, uint64_t account, uint32_t seconds, struct err *e)
{
	struct content c = { .kind = CONTENT_TIMER, .timer_s = seconds };
	struct buf b = BUF_INIT;
	int rv;

	encode_timer_delta(&b, account, seconds);
	rv = account_state_send_delta(m, account, &c, span_of(b.data, b.len), e);
	buf_release(&b);
	return rv;
}

static void on_timer_message(struct messenger *m, const struct client_record *r,
			     const struct content *c)
{
	struct buf b = BUF_INIT;

	/* A sender that has not been accepted may not set the timer of this account's messages. */
	if (r->flags & FLAG_REQUEST &&
	    !(m->cfg.is_contact && m->cfg.is_contact(m->cfg.arg, r->from)))
		return;
	encode_timer_delta(&b, r->from == m->cfg.account ? c->conversation : r->from, c->timer_s);
	account_state_merge_delta(m, span_of(b.data, b.len), r);
	buf_release(&b);
}
