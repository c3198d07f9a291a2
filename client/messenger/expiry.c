/* Tracks the timers of disappearing messages and erases expired messages. See expiry.h. */
#include "client/messenger/groups.h"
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
static bool is_expired(const struct fading *entry, uint64_t now_ms)
{
	return entry->end_ms && entry->end_ms <= now_ms && !entry->open;
}

static void update_next_expiry(struct crypt *m, const struct fading *entry)
{
	if (is_expired(entry, m->fading.next_ms))
		m->fading.next_ms = entry->end_ms;
}

static void store_entry(struct crypt *m, const struct fading *entry)
{
	struct buf b = BUF_INIT;

	buf_u64(&b, entry->conversation);
	buf_u64(&b, entry->author);
	buf_u64(&b, entry->lamport);
	buf_u64(&b, entry->end_ms);
	buf_u32(&b, entry->timer_s);
	buf_u8(&b, entry->open);
	buf_put(&b, entry->mid, sizeof entry->mid);
	crypt_row_put(m, CRYPT_FADING, entry->id, entry->sent, b.data, b.len);
	buf_release(&b);
	update_next_expiry(m, entry);
}

static bool load_entry(const struct keyrows *rows, const struct vault *v, struct fading *entry)
{
	struct buf b = BUF_INIT;
	bool valid = crypt_row_open(rows, v, CRYPT_FADING, entry->id, entry->sent, &b) == 0 &&
		     b.len == ROW_LEN;
	struct cursor c = cursor_of(b.data, b.len);

	if (valid) {
		entry->conversation = cursor_u64(&c);
		entry->author = cursor_u64(&c);
		entry->lamport = cursor_u64(&c);
		entry->end_ms = cursor_u64(&c);
		entry->timer_s = cursor_u32(&c);
		entry->open = cursor_u8(&c);
		memcpy(entry->mid, cursor_bytes(&c, sizeof entry->mid), sizeof entry->mid);
	}
	buf_release(&b);
	return valid;
}

bool fading_row(uint8_t table)
{
	return table == CRYPT_FADING;
}

bool fading_find(const struct keyrows *rows, const struct vault *v, uint64_t n, uint64_t seq,
		 uint64_t *expires_ms)
{
	struct fading entry = { .id = n ? n : seq, .sent = !n };

	if (!keyrows_get(rows, CRYPT_FADING, entry.id, entry.sent) || !load_entry(rows, v, &entry))
		return false;
	*expires_ms = entry.end_ms;
	return true;
}

static struct fading *append_entry(struct crypt *m)
{
	struct fadings *list = &m->fading;

	if (list->n == list->cap) {
		list->cap = list->cap ? 2 * list->cap : 16;
		list->of = xrealloc(list->of, list->cap * sizeof *list->of);
	}
	return memset(&list->of[list->n++], 0, sizeof *list->of);
}

static void on_row(void *arg, const struct client_row *r)
{
	struct crypt *m = arg;
	struct fading *entry;

	if (r->table != CRYPT_FADING)
		return;
	entry = append_entry(m);
	entry->id = r->id;
	entry->sent = r->sub;
	if (!load_entry(&m->rows, m->cfg.vault, entry))
		m->fading.n--;
}

void crypt_fading_load(struct crypt *m)
{
	keyrows_each(&m->rows, on_row, m);
	/* Start the timers of messages that were read just before a crash. */
	crypt_fading_read(m, crypt_now_ms(m));
	m->fading.next_ms = 0;
	crypt_fade(m);
}

void crypt_fading_free(struct crypt *m)
{
	free(m->fading.of);
}

/* ---- erasing expired messages ------------------------------------------------------------ */

void crypt_fade(struct crypt *m)
{
	struct client_store *store = m->cfg.store;
	uint64_t now = crypt_now_ms(m);
	size_t i, kept = 0, erased = 0;

	if (m->fading.next_ms > now)
		return;
	m->fading.next_ms = UINT64_MAX;
	store->ops->begin(store);
	for (i = 0; i < m->fading.n; i++) {
		const struct fading *entry = &m->fading.of[i];

		if (is_expired(entry, now)) {
			store->ops->forget(store, entry->sent ? 0 : entry->id,
					   entry->sent ? entry->id : 0, NULL);
			crypt_row_put(m, CRYPT_FADING, entry->id, entry->sent, NULL, 0);
			if (++erased % TRANSACTION_ENTRIES_MAX == 0) {
				store->ops->commit(store, NULL);
				store->ops->begin(store);
			}
			continue;
		}
		update_next_expiry(m, entry);
		m->fading.of[kept++] = *entry;
	}
	m->fading.n = kept;
	store->ops->commit(store, NULL);
}

/* ---- starting timers --------------------------------------------------------------------- */

static uint64_t last_read_lamport(struct crypt *m, uint64_t conversation)
{
	uint8_t key[8];
	const struct crdt_entry *en = crdt_find(crypt_shared(m), CRDT_READ,
						crdt_conversation(key, conversation));

	return en ? en->number : 0;
}

void crypt_fading_read(struct crypt *m, uint64_t at_ms)
{
	size_t i, started = 0;

	for (i = 0; i < m->fading.n; i++) {
		struct fading *entry = &m->fading.of[i];

		if (entry->end_ms || entry->author == m->cfg.account ||
		    entry->lamport > last_read_lamport(m, entry->conversation))
			continue;
		entry->end_ms = at_ms + entry->timer_s * 1000ull;
		/* The caller may hold a transaction, so limit the writes. A timer that is not
		 * stored restarts when the store is next opened. */
		if (started++ < TRANSACTION_ENTRIES_MAX)
			store_entry(m, entry);
		else
			update_next_expiry(m, entry);
	}
}

/* Returns the entry of the message that `c` refers to, or NULL if that message has no timer. */
static const struct fading *find_referenced(const struct crypt *m, const struct content *c)
{
	size_t i;

	for (i = 0; c->ref.sender && i < m->fading.n; i++)
		if (m->fading.of[i].author == c->ref.sender &&
		    memcmp(m->fading.of[i].mid, c->ref.mid, sizeof c->ref.mid) == 0)
			return &m->fading.of[i];
	return NULL;
}

/* Initializes an entry from the content's timer. An edit or reaction inherits the entry of its
 * target. Returns false if the message does not expire. */
static bool init_entry(struct crypt *m, const struct content *c, struct fading *entry)
{
	const struct fading *target = content_class(c->kind) == 1 ? NULL : find_referenced(m, c);

	memset(entry, 0, sizeof *entry);
	if (target)
		*entry = *target;
	else
		entry->timer_s = content_class(c->kind) == 1 ? c->timer_s : 0;
	memcpy(entry->mid, c->mid, sizeof entry->mid);
	return entry->timer_s;
}

void crypt_fading_sent(struct crypt *m, uint64_t to, uint64_t seq, const struct content *c)
{
	struct fading entry;

	if (!init_entry(m, c, &entry))
		return;
	if (content_class(c->kind) == 1) {
		entry.conversation = to;
		entry.author = m->cfg.account;
	}
	entry.id = seq;
	entry.sent = entry.open = true;
	*append_entry(m) = entry;
	store_entry(m, &entry);
}

void crypt_fading_settled(struct crypt *m, const struct client_settled *d)
{
	uint64_t start_ms = d->outcome == CLIENT_ACKED ?
				    crypt_said_ms(m, d->time_ms, d->composed_ms) :
				    crypt_now_ms(m);
	size_t i;

	for (i = 0; i < m->fading.n; i++) {
		struct fading *entry = &m->fading.of[i];

		if (!entry->sent || entry->id != d->seq)
			continue;
		if (!entry->end_ms && entry->author == m->cfg.account)
			entry->end_ms = start_ms + entry->timer_s * 1000ull;
		entry->open = false;
		store_entry(m, entry);
	}
}

static void track_received(struct crypt *m, const struct client_record *r, const struct content *c)
{
	uint64_t start_ms = crypt_said_ms(m, r->time_ms, c->sent_ms);
	bool own = r->from == m->cfg.account;
	struct fading entry;

	if (!init_entry(m, c, &entry))
		return;
	if (content_class(c->kind) == 1) {
		entry.conversation = r->group ? r->group : own ? c->conversation : r->from;
		entry.author = r->from;
		entry.lamport = r->lamport;
		/* The duration comes from the authenticated content, never from the server's
		 * TTL. */
		if (own || r->ttl)
			entry.end_ms = start_ms + entry.timer_s * 1000ull;
		else if (entry.lamport <= last_read_lamport(m, entry.conversation))
			entry.end_ms = crypt_now_ms(m) + entry.timer_s * 1000ull;
	}
	entry.id = r->n;
	entry.sent = entry.open = false;
	*append_entry(m) = entry;
	store_entry(m, &entry);
}

static void on_timer_message(struct crypt *m, const struct client_record *r,
			     const struct content *c);

void crypt_fading_opened(struct crypt *m, const struct client_record *r, const struct buf *content)
{
	struct content *c;

	if (r->cls != 1 && r->cls != 3)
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

uint32_t crypt_timer(struct crypt *m, uint64_t conversation)
{
	const struct groupstate *group;
	const struct crdt_entry *en;
	uint8_t key[8];

	if (group_is(conversation)) {
		group = crypt_group(m, conversation);
		return group ? group->timer : 0;
	}
	en = crdt_find(crypt_shared(m), CRDT_TIMER, crdt_conversation(key, conversation));
	return en && en->value.n == 4 ? get_be32(en->value.p) : 0;
}

static void encode_timer_delta(struct buf *b, uint64_t conversation, uint32_t seconds)
{
	uint8_t key[8], value[4];
	struct crdt delta;

	crdt_init(&delta);
	put_be32(value, seconds);
	crdt_write(&delta, CRDT_TIMER, crdt_conversation(key, conversation),
		   span_of(value, seconds ? sizeof value : 0));
	crdt_put(&delta, b);
	crdt_release(&delta);
}

int crypt_set_timer(struct crypt *m, uint64_t account, uint32_t seconds, struct err *e)
{
	struct content c = { .kind = CONTENT_TIMER, .timer_s = seconds };
	struct buf b = BUF_INIT;
	int rv;

	encode_timer_delta(&b, account, seconds);
	rv = crypt_send_change(m, account, &c, span_of(b.data, b.len), e);
	buf_release(&b);
	return rv;
}

static void on_timer_message(struct crypt *m, const struct client_record *r,
			     const struct content *c)
{
	struct buf b = BUF_INIT;

	/* A sender that has not been accepted may not set the timer of this account's messages. */
	if (r->flags & FLAG_REQUEST && !(m->cfg.knows && m->cfg.knows(m->cfg.arg, r->from)))
		return;
	encode_timer_delta(&b, r->from == m->cfg.account ? c->conversation : r->from, c->timer_s);
	crypt_shared_merge(m, span_of(b.data, b.len), r);
	buf_release(&b);
}
