/* Receives inbox records and delivers them to the application once and in order.
 *
 * A record numbered cursor + 1 is stored and delivered. A lower number is a duplicate and is
 * dropped. A higher number means that the records in between no longer exist, which is reported
 * as a gap. After half a window of records or DELIVERY_RECV_DELAY_MS, the store is synced and the
 * cursor is acknowledged with a recv frame. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/proto/message_class.h"
#include "client/delivery/engine_impl.h"

#include <stdlib.h>
#include <string.h>

#define PAGE_RECORDS_MAX 500

/* A pending delivery_fetch() call, with its arguments. */
struct inbox_fetch {
	uint64_t id; /* request ID, once sent */
	uint64_t cursor, before;
	uint32_t limit;
	bool sent;
};

struct delivery_inbox {
	uint64_t stamp;	     /* see delivery_inbox_stamp() */
	uint64_t acked;	     /* last cursor sent on this connection */
	uint64_t end;	     /* highest inbox number known to exist */
	uint64_t ack_due_us; /* when the next acknowledgement is due, or 0 */
	uint32_t window;     /* records that the gateway may deliver without an acknowledgement */
	bool start_pending;  /* the first record delivered determines the cursor */
	struct inbox_fetch fetch[DELIVERY_FETCHES_MAX];
	unsigned n_fetch;
};

void inbox_open(struct delivery_engine *eng)
{
	eng->inbox = xcalloc(1, sizeof *eng->inbox);
	eng->inbox->end = eng->meta.cursor;
	eng->inbox->window = eng->cfg.window ? eng->cfg.window : DELIVERY_WINDOW;
}

uint64_t delivery_inbox_stamp(const struct delivery_engine *eng)
{
	return eng->inbox->stamp;
}

uint64_t delivery_inbox_end(const struct delivery_engine *eng)
{
	return eng->inbox->end;
}

uint64_t inbox_to_server(const struct delivery_engine *eng, uint64_t n)
{
	return n - min_u64(n, eng->meta.skipped);
}

uint64_t delivery_inbox_number(const struct delivery_engine *eng, uint64_t n)
{
	return n ? min_u64(n + eng->meta.skipped, WIRE_U_MAX) : 0;
}

/* Reads an inbox number of the server. 0 means that there is none. */
static uint64_t read_number(const struct delivery_engine *eng, const struct wire *w,
			    enum wire_field field)
{
	return delivery_inbox_number(eng, wire_u(w, field));
}

static void decode_record(const struct delivery_engine *eng, const struct wire *w,
			  struct client_record *r)
{
	memset(r, 0, sizeof *r);
	r->n = read_number(eng, w, W_N);
	r->from = wire_u(w, W_FROM);
	r->seq = wire_u(w, W_SEQ);
	r->lamport = wire_u(w, W_LAMPORT);
	r->stamp = wire_u(w, W_STAMP);
	r->time_ms = wire_u(w, W_TIME);
	r->group = wire_u(w, W_GROUP);
	r->device = (uint32_t)wire_u(w, W_DEV);
	r->flags = (uint32_t)wire_u(w, W_FLAGS);
	if (r->from != eng->cfg.account)
		r->flags &= ~CLIENT_RECORD_OWN;
	r->ttl = (uint32_t)wire_u(w, W_TTL);
	r->cls = (uint8_t)wire_u(w, W_CLASS);
	if (wire_has(w, W_MID) && w->b[W_MID].n == sizeof r->mid)
		memcpy(r->mid, w->b[W_MID].p, sizeof r->mid);
	if (wire_has(w, W_BODY)) {
		r->body = bytes_of(w->b[W_BODY].p, w->b[W_BODY].n);
	}
}

/* A record is encrypted if it has per-device keys or is a group message. Server events
 * are not encrypted. */
static bool is_encrypted(const struct wire *w)
{
	return wire_has(w, W_LIST) || (wire_has(w, W_GROUP) && wire_u(w, W_CLASS) != CLASS_EVENT);
}

/* ---- the inbox cursor -------------------------------------------------------------------- */

static void schedule_ack(struct delivery_engine *eng)
{
	struct delivery_inbox *in = eng->inbox;
	uint64_t now = delivery_now(eng);

	if (in->ack_due_us == 0)
		in->ack_due_us = now + DELIVERY_RECV_DELAY_MS * 1000ull;
	/* Acknowledge at half the window, so that delivery does not stall. */
	if (eng->meta.cursor - in->acked >= (in->window + 1) / 2)
		in->ack_due_us = now;
}

static void skip_gap(struct delivery_engine *eng, struct delivery_event ev)
{
	ev.type = DELIVERY_EV_GAP;
	eng->meta.cursor = ev.to;
	if (!delivery_store_meta(eng))
		return;
	delivery_emit(eng, &ev);
	schedule_ack(eng);
}

/* Skips the records from the cursor to `last`, which retention has deleted. */
static void skip_deleted(struct delivery_engine *eng, uint64_t last)
{
	skip_gap(eng, (struct delivery_event){
			      .from = eng->meta.cursor + 1, .to = last, .long_absence = true });
}

void inbox_on_welcome(struct delivery_engine *eng, const struct wire *w)
{
	struct delivery_inbox *in = eng->inbox;
	struct wire_bytes reason = w->b[W_REASON];
	bool resumed = wire_u(w, W_RESUMED);
	uint64_t oldest;

	if (wire_u(w, W_WINDOW))
		in->window = (uint32_t)w->u[W_WINDOW];
	if (!resumed && wire_has(w, W_REASON) && reason.n == 8 &&
	    memcmp(reason.p, "rollback", 8) == 0) {
		delivery_stop(eng, "rollback");
		return;
	}
	if (!resumed && wire_has(w, W_REASON) && reason.n == 5 &&
	    memcmp(reason.p, "ahead", 5) == 0) {
		delivery_stop(eng, "ahead");
		return;
	}
	if (!resumed) {
		/* This is the first session, or the shard lost history, so start at the
		 * server's cursor. Stored records remain, and unsettled messages keep their
		 * sequence numbers. */
		in->start_pending = !wire_has(w, W_CURSOR);
		eng->meta.cursor = max_u64(eng->meta.cursor, wire_u(w, W_CURSOR));
		eng->meta.skipped = eng->meta.cursor - wire_u(w, W_CURSOR);
	}
	in->end = read_number(eng, w, W_N);
	oldest = read_number(eng, w, W_TRUNCATED);
	/* The envelopes may be for devices and group states that the server has lost. */
	if (eng->meta.epoch && eng->meta.epoch != wire_u(w, W_EPOCH))
		outbox_discard_envelopes(eng);
	if (!resumed || eng->meta.epoch != wire_u(w, W_EPOCH) || !eng->meta.has_cursor) {
		eng->meta.epoch = (uint32_t)wire_u(w, W_EPOCH);
		/* If the server gave no cursor, there is none to store yet. */
		eng->meta.has_cursor = !in->start_pending;
		if (eng->meta.has_cursor && !delivery_store_meta(eng))
			return;
	}
	in->acked = eng->meta.cursor;
	if (oldest > eng->meta.cursor + 1 && !in->start_pending)
		skip_deleted(eng, oldest - 1);
}

/* ---- encrypted records ------------------------------------------------------------------- */

static void decode_envelope(const struct wire *w, const struct client_record *r,
			    struct delivery_in_envelope *envelope)
{
	struct wire_iter it;
	struct wire_key key;

	memset(envelope, 0, sizeof *envelope);
	envelope->record = *r;
	envelope->record.form = CLIENT_ENCRYPTED;
	envelope->list_epoch = (uint32_t)wire_u(w, W_LIST);
	/* 0 would mean that the body is inline. Only a group that has moved can have a message at
	 * offset 0, and the server then finds it by its Lamport timestamp. */
	if (r->flags & CLIENT_RECORD_POINTER)
		envelope->offset = wire_u(w, W_OFFSET) ? wire_u(w, W_OFFSET) : 1;
	if (!wire_has(w, W_KEY))
		return;
	wire_iter_init(&it, w, W_KEY);
	if (!wire_iter_key(&it, &key))
		return;
	envelope->kind = key.kind;
	envelope->key = key.bytes.p;
	envelope->key_len = key.bytes.n;
}

/* Decrypts a record, and stores the ratchet state and the cursor atomically. */
static void decrypt_and_store(struct delivery_engine *eng,
			      const struct delivery_in_envelope *envelope)
{
	struct client_store *store = eng->cfg.store;
	struct client_record r = envelope->record;
	struct delivery_event ev = { .type = DELIVERY_EV_RECORD, .record = &r };
	struct buf content = BUF_INIT;
	enum delivery_decrypt_result result;
	bool stored;
	struct err e;
	int rv = 0;

	store->ops->begin(store);
	result = eng->cfg.cipher->ops->decrypt(eng->cfg.cipher, envelope, &content, &r.identity);
	if (result == DELIVERY_DECRYPT_OK || result == DELIVERY_DECRYPT_FAILED) {
		r.form = result == DELIVERY_DECRYPT_OK ? CLIENT_ENCRYPTED : CLIENT_UNREADABLE;
		r.body = bytes_of(NULL, 0); /* the plaintext must not reach the store */
		rv = store->ops->record(store, &r, &e);
		stored = rv == 0;
	} else {
		stored = delivery_store_meta(eng);
	}
	eng->dirty = true;
	if (store->ops->commit(store, &e) || !stored) {
		if (!eng->err.code)
			delivery_store_failed(eng, &e);
	} else if (result == DELIVERY_DECRYPT_OK || result == DELIVERY_DECRYPT_FAILED) {
		r.body = buf_bytes(&content);
		delivery_emit(eng, &ev);
	}
	if (content.data)
		explicit_bzero(content.data, content.cap);
	buf_release(&content);
}

void delivery_decrypt_deferred(struct delivery_engine *eng,
			       const struct delivery_in_envelope *envelope)
{
	if (!eng->err.code)
		decrypt_and_store(eng, envelope);
}

/* ---- records -------------------------------------------------------------- */

/* A message, account state or history without a TTL of its own is gone after the server's TTL, or
 * because its sender's account was erased. An erasure then causes one needless history query. A
 * message with a TTL is a disappearing one, which no other device would pass on. */
static bool shows_long_absence(const struct client_record *r)
{
	return (r->cls == CLASS_MESSAGE || r->cls == CLASS_CONTROL || r->cls == CLASS_STATE) &&
	       !r->ttl;
}

/* Returns true if a timeline lacks nothing without this record. One of CLASS_GROUP_KEY with a TTL
 * is a group query, a query or answer about an attachment, or the resend of a message that has
 * disappeared by now. */
static bool leaves_no_message(const struct client_record *r)
{
	return r->cls == CLASS_RECEIPT || r->cls == CLASS_CALL ||
	       (r->cls == CLASS_GROUP_KEY && r->ttl);
}

void inbox_on_deliver(struct delivery_engine *eng, const struct wire *w)
{
	struct delivery_inbox *in = eng->inbox;
	struct client_record r;
	struct delivery_event ev = { .type = DELIVERY_EV_RECORD, .record = &r };
	struct delivery_in_envelope envelope;
	struct err e;

	decode_record(eng, w, &r);
	if (r.n == 0)
		return;
	if (wire_has(w, W_SEAL))
		ev.seal = bytes_of(w->b[W_SEAL].p, w->b[W_SEAL].n);
	if (in->start_pending) {
		in->start_pending = false;
		eng->meta.has_cursor = true;
		eng->meta.cursor = in->acked = max_u64(eng->meta.cursor, r.n - 1);
		if (!delivery_store_meta(eng))
			return;
	}
	delivery_observe_timestamps(eng, r.lamport, r.stamp);
	if (r.n <= eng->meta.cursor) {
		/* A duplicate shows that the gateway has not received the current cursor. */
		schedule_ack(eng);
		return;
	}
	if (r.n > eng->meta.cursor + 1)
		skip_deleted(eng, r.n - 1);
	if (eng->state == DELIVERY_STOPPED)
		return;
	if (r.n > in->end)
		in->end = r.n;
	if (r.stamp > in->stamp)
		in->stamp = r.stamp;
	if (r.flags & CLIENT_RECORD_GONE) {
		skip_gap(eng, (struct delivery_event){ .from = r.n,
						       .to = r.n,
						       .long_absence = shows_long_absence(&r),
						       .no_message = leaves_no_message(&r) });
		return;
	}
	eng->dirty = true;
	if (eng->cfg.cipher && is_encrypted(w)) {
		eng->meta.cursor = r.n;
		decode_envelope(w, &r, &envelope);
		decrypt_and_store(eng, &envelope);
		schedule_ack(eng);
		return;
	}
	if (eng->cfg.store->ops->record(eng->cfg.store, &r, &e)) {
		delivery_store_failed(eng, &e);
		return;
	}
	eng->meta.cursor = r.n;
	schedule_ack(eng);
	delivery_emit(eng, &ev);
}

void inbox_disconnected(struct delivery_engine *eng)
{
	eng->inbox->ack_due_us = 0;
	eng->inbox->n_fetch = 0;
}

/* ---- outgoing frames --------------------------------------------------------------------- */

uint64_t inbox_deadline_us(const struct delivery_engine *eng)
{
	return eng->inbox->ack_due_us ? eng->inbox->ack_due_us : UINT64_MAX;
}

static bool is_ack_due(const struct delivery_engine *eng, uint64_t now)
{
	const struct delivery_inbox *in = eng->inbox;

	return in->ack_due_us && (now >= in->ack_due_us || eng->closing || eng->draining);
}

bool inbox_next(struct delivery_engine *eng)
{
	struct delivery_inbox *in = eng->inbox;
	struct wire *w = &eng->w;
	unsigned i;

	if (is_ack_due(eng, delivery_now(eng))) {
		if (!delivery_sync(eng))
			return false;
		in->ack_due_us = 0;
		in->acked = eng->meta.cursor;
		wire_start(w, WIRE_RECV);
		wire_set(w, W_CURSOR, inbox_to_server(eng, eng->meta.cursor));
		return true;
	}
	for (i = 0; i < in->n_fetch && !eng->closing && !eng->draining; i++) {
		struct inbox_fetch *f = &in->fetch[i];

		if (f->sent)
			continue;
		f->sent = true;
		f->id = ++eng->id;
		wire_start(w, WIRE_SYNC);
		wire_set(w, W_ID, f->id);
		wire_set(w, W_LIMIT, f->limit);
		wire_set(w, f->before ? W_BEFORE : W_CURSOR,
			 f->before ? max_u64(inbox_to_server(eng, f->before), 1) :
				     inbox_to_server(eng, f->cursor));
		return true;
	}
	return false;
}

/* ---- pages ---------------------------------------------------------------- */

int delivery_fetch(struct delivery_engine *eng, uint64_t cursor, uint64_t before, uint32_t limit,
		   struct err *e)
{
	struct delivery_inbox *in = eng->inbox;
	struct inbox_fetch *f;

	if (eng->state != DELIVERY_CATCHUP && eng->state != DELIVERY_LIVE)
		return err_set(e, ERR_UNAVAILABLE, "cannot fetch inbox page: not connected");
	if (limit < 1 || limit > PAGE_RECORDS_MAX || cursor > WIRE_U_MAX || before > WIRE_U_MAX)
		return err_set(e, ERR_INVALID,
			       "cannot fetch inbox page: the cursor or the limit (1 to 500) is out "
			       "of range");
	if (in->n_fetch == DELIVERY_FETCHES_MAX)
		return err_set(e, ERR_FULL,
			       "cannot fetch inbox page: %u requests are already pending",
			       DELIVERY_FETCHES_MAX);
	f = &in->fetch[in->n_fetch++];
	memset(f, 0, sizeof *f);
	f->cursor = cursor;
	f->before = before;
	f->limit = limit;
	return 0;
}

bool inbox_is_fetching(const struct delivery_engine *eng)
{
	return eng->inbox->n_fetch;
}

static bool remove_fetch(struct delivery_engine *eng, uint64_t id)
{
	struct delivery_inbox *in = eng->inbox;
	unsigned i;

	for (i = 0; i < in->n_fetch; i++) {
		if (!in->fetch[i].sent || in->fetch[i].id != id)
			continue;
		in->n_fetch--;
		memmove(&in->fetch[i], &in->fetch[i + 1], (in->n_fetch - i) * sizeof in->fetch[0]);
		return true;
	}
	return false;
}

void inbox_on_page(struct delivery_engine *eng, const struct wire *w)
{
	struct delivery_event ev = { .type = DELIVERY_EV_PAGE };
	struct client_record *recs;
	struct wire_iter it;
	struct wire *item;
	uint64_t max_lamport = 0, max_stamp = 0;
	size_t n = 0;

	if (!remove_fetch(eng, wire_u(w, W_ID)))
		return;
	recs = xmalloc(PAGE_RECORDS_MAX * sizeof *recs);
	item = xmalloc(sizeof *item);
	wire_iter_init(&it, w, W_ITEMS);
	while (n < PAGE_RECORDS_MAX && wire_iter_item(&it, item)) {
		decode_record(eng, item, &recs[n]);
		/* The message key was consumed on first delivery, so the record cannot be
		 * decrypted again. */
		if (eng->cfg.cipher && is_encrypted(item)) {
			recs[n].form = CLIENT_UNREADABLE;
			recs[n].body.len = 0;
		}
		if (recs[n].lamport > max_lamport)
			max_lamport = recs[n].lamport;
		if (recs[n].stamp > max_stamp)
			max_stamp = recs[n].stamp;
		n++;
	}
	delivery_observe_timestamps(eng, max_lamport, max_stamp);
	ev.records = recs;
	ev.n_records = n;
	ev.next = read_number(eng, w, W_NEXT);
	ev.complete = wire_u(w, W_COMPLETE);
	delivery_emit(eng, &ev);
	free(item);
	free(recs);
}

/* Reports a rejected page request as an empty, incomplete page. */
bool inbox_on_error(struct delivery_engine *eng, const struct wire *w)
{
	struct delivery_event ev = { .type = DELIVERY_EV_PAGE };
	char name[32];

	if (!wire_has(w, W_ID) || !remove_fetch(eng, w->u[W_ID]))
		return false;
	wire_problem_name(w, name, sizeof name, NULL);
	ev.reason = name;
	delivery_emit(eng, &ev);
	return true;
}
