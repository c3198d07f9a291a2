/* Sends the history to another device of this account, and imports it there.
 *
 * The history travels as chunks (client/content/archive.h) in encrypted messages to the account
 * itself, newest messages first. The sender's position is stored in the transaction that puts a
 * chunk into the outbox, so any later holder of the device continues the transfer. If a chunk is
 * rejected, the sender waits and then returns to the position before that chunk. Importing is
 * idempotent.
 *
 * The first chunk carries pinned keys, group titles and profiles. No messages are read until it is
 * back in this device's inbox: by then the other device has published its keys, and the messages
 * that were encrypted before it was linked have arrived here.
 *
 * The last chunk is empty, and is sent only after all others have been acknowledged. If the
 * receiver has missed one of them by then, that chunk is lost, and the user is warned. The
 * receiver then asks for the transfer again, as it does if a record that may be a chunk is
 * undecryptable.
 *
 * A group message can wait here for its sender's key while the history is read, yet be too old to
 * be in the other device's inbox. When it is decrypted, or a third device supplies it, a further
 * transfer goes back as far as that message. The sender's state is therefore kept until the other
 * device is removed.
 *
 * A device that was away for longer than the server retains messages finds a gap in its inbox. It
 * then asks the other devices for a transfer of what has happened since its last record. After a
 * restore of the server it does the same, from the time of the backup. */
#include "base/alloc.h"
#include "base/backoff.h"
#include "base/minmax.h"
#include "client/content/archive.h"
#include "client/history/contact_records.h"
#include "client/history/transfer.h"
#include "client/quipu_devices.h"
#include "client/runtime/runtime.h"
#include "client/timeline/export.h"
#include "client/timeline/model/rows.h"

#include <inttypes.h>
#include <stdlib.h>

enum {
	/* Small, because the user's own messages wait behind the chunks in the outbox. */
	CHUNKS_IN_FLIGHT = 4,
	SENDERS_MAX = DEVLIST_DEVICES_MAX,
	/* A record that does not fit in an empty chunk is split after this many bytes. */
	SPLIT_AT = 40000,
	RETRY_MIN_MS = 5000,
	RETRY_MAX_MS = 3600000,
};
static_assert(TIMELINE_RECORD_MAX <= 2 * SPLIT_AT, "a record must fit in two chunks");

/* The ID of a sender's DB_VALUE_HISTORY_TRANSFER is the other device's number. That of a receiver
 * has this bit too. */
#define RECEIVER_ID (1ull << 32)
/* No device has the number 0. This value holds the data of a query that has yet to be sent. */
#define QUERY_ID RECEIVER_ID
/* This one holds the same data from then on, until a transfer has arrived completely. */
#define EXPECTED_ID (2 * RECEIVER_ID)
#define REPEATS_MAX 4		 /* of that query, by one process */
#define QUERY_MARGIN_MS 86400000 /* a message reaches different shards at different times */

#define PREKEYS_PATIENCE_US 30000000 /* see `patience_us` */
#define FROM_THE_START 1 /* as `late`: the further transfer is complete, with the contacts */

/* A place in the transfer, between two chunks. */
struct position {
	struct timeline_cursor cursor;
	uint64_t index;	   /* of the next chunk */
	uint64_t messages; /* before this place */
	uint64_t contacts; /* records of contacts_export() before this place */
	bool contacts_done, timeline_done, last_sent;
};

struct chunk_in_flight {
	uint64_t seq;		/* in the outbox; 0 once acknowledged */
	struct position resume; /* where to continue if this chunk is rejected */
};

struct sender {
	uint32_t device;
	uint64_t transfer;
	uint64_t floor;	   /* the timeline position at which this transfer ends; 0 for all */
	uint64_t since_ms; /* see timeline_export() */
	uint64_t horizon;  /* the last inbox record consumed before the history was first read */
	uint64_t newest;   /* COUNTER_CHANGES at that time */
	uint64_t late;	   /* if not 0, the floor of a further transfer that is needed */
	struct position next;
	unsigned n;
	struct chunk_in_flight in_flight[CHUNKS_IN_FLIGHT + 1]; /* a split record takes two */
};

struct history_transfer {
	bool loaded;	/* `senders` is a cache of the database */
	bool query_due; /* QUERY_ID is stored */
	unsigned repeats;
	uint64_t first_stamp; /* of the latest first chunk that was stored during this connection */
	unsigned n;
	struct sender senders[SENDERS_MAX];
	unsigned failures;    /* since the last acknowledged chunk */
	uint64_t retry_us;    /* nonzero while waiting after a failure */
	uint64_t patience_us; /* until then, quipu_sync() waits for a new device's prekeys */
};

/* ---- The senders' stored state ----------------------------------------------------------- */

static void encode_position(struct buf *b, const struct position *p)
{
	buf_varint(b, p->cursor.position);
	buf_varint(b, p->cursor.author);
	buf_varint(b, p->cursor.id);
	buf_varint(b, p->index);
	buf_varint(b, p->messages);
	buf_varint(b, p->contacts);
	buf_u8(b, p->contacts_done);
	buf_u8(b, p->timeline_done);
	buf_u8(b, p->last_sent);
}

static void decode_position(struct cursor *c, struct position *p)
{
	p->cursor.position = cursor_varint(c);
	p->cursor.author = cursor_varint(c);
	p->cursor.id = cursor_varint(c);
	p->index = cursor_varint(c);
	p->messages = cursor_varint(c);
	p->contacts = cursor_varint(c);
	p->contacts_done = cursor_u8(c);
	p->timeline_done = cursor_u8(c);
	p->last_sent = cursor_u8(c);
}

static void store_sender(struct quipu *q, const struct sender *s)
{
	struct buf b = BUF_INIT;
	unsigned i;

	buf_u64(&b, s->transfer);
	buf_varint(&b, s->floor);
	buf_varint(&b, s->since_ms);
	buf_varint(&b, s->horizon);
	buf_varint(&b, s->newest);
	buf_varint(&b, s->late);
	encode_position(&b, &s->next);
	buf_varint(&b, s->n);
	for (i = 0; i < s->n; i++) {
		buf_varint(&b, s->in_flight[i].seq);
		encode_position(&b, &s->in_flight[i].resume);
	}
	db_value_put(q->db, DB_VALUE_HISTORY_TRANSFER, s->device, b.data, b.len);
	buf_release(&b);
}

static void load_sender(void *arg, uint64_t id, struct bytes value)
{
	struct history_transfer *t = arg;
	struct cursor c = cursor_of(value.data, value.len);
	struct sender s = { .device = (uint32_t)id, .transfer = cursor_u64(&c) };
	unsigned i;

	t->query_due |= id == QUERY_ID;
	if (id >= RECEIVER_ID || t->n == SENDERS_MAX)
		return;
	s.floor = cursor_varint(&c);
	s.since_ms = cursor_varint(&c);
	s.horizon = cursor_varint(&c);
	s.newest = cursor_varint(&c);
	s.late = cursor_varint(&c);
	decode_position(&c, &s.next);
	s.n = (unsigned)cursor_varint_max(&c, CHUNKS_IN_FLIGHT + 1);
	for (i = 0; i < s.n; i++) {
		s.in_flight[i].seq = cursor_varint(&c);
		decode_position(&c, &s.in_flight[i].resume);
	}
	if (cursor_done(&c))
		t->senders[t->n++] = s;
}

static struct history_transfer *load_senders(struct quipu *q)
{
	struct history_transfer *t = q->history_transfer;

	if (!t->loaded) {
		t->n = 0;
		t->query_due = false;
		db_value_each(q->db, DB_VALUE_HISTORY_TRANSFER, load_sender, t);
		t->loaded = true;
	}
	return t;
}

static void delete_sender(struct quipu *q, const struct sender *s)
{
	db_value_put(q->db, DB_VALUE_HISTORY_TRANSFER, s->device, NULL, 0);
	q->history_transfer->loaded = false;
}

static void emit_progress(struct quipu *q, uint32_t device, uint64_t messages, bool complete)
{
	runtime_emit(q, &(struct quipu_event){ .type = QUIPU_EVENT_HISTORY,
					       .id = device,
					       .done = messages,
					       .complete = complete });
}

/* ---- Sending ----------------------------------------------------------------------------- */

/* Forgets chunk i and those after it, and makes the sender build them again. */
static void rewind_to(struct sender *s, unsigned i)
{
	s->next = s->in_flight[i].resume;
	while (i > 0 && s->in_flight[i - 1].resume.index == s->next.index)
		i--;
	s->n = i;
}

static void retry_later(struct quipu *q, const struct sender *s, const char *name,
			const char *cause)
{
	struct history_transfer *t = q->history_transfer;

	t->retry_us = clock_us(q->clock) +
		      1000 * backoff_delay(RETRY_MIN_MS, RETRY_MAX_MS, t->failures++);
	runtime_warn(q, QUIPU_ERR_SERVER, name,
		     "cannot transfer the history to device %u after %" PRIu64
		     " messages: %s; the transfer will continue later",
		     s->device, s->next.messages, cause);
}

/* Finishes the block and puts it into the outbox. Returns false, having rewound, if that fails. */
static bool send_chunk(struct quipu *q, struct sender *s, struct archive_writer *w,
		       const struct position *resume)
{
	const struct archive_header h = { .device = s->device,
					  .transfer = s->transfer,
					  .index = (uint32_t)s->next.index++,
					  .last = s->next.last_sent };
	struct chunk_in_flight *chunk = &s->in_flight[s->n++];
	struct content c = { .kind = CONTENT_HISTORY };
	struct buf b = BUF_INIT;
	struct err e;
	int rv;

	chunk->resume = *resume;
	archive_encode_header(&h, &b);
	archive_finish(w, &b);
	c.data = buf_bytes(&b);
	/* 0 selects the server's TTL. A record with its own TTL would expire without a query. */
	rv = sessions_send(q->sessions, q->account, &c, 0, &chunk->seq, &e);
	prim_wipe_buf(&b);
	if (rv) {
		rewind_to(s, s->n - 1);
		retry_later(q, s, "history", e.msg);
	}
	return !rv;
}

struct contact_chunk {
	struct archive_writer *writer;
	struct position *next;
	uint64_t seen;
};

static void add_contact(void *arg, struct bytes record)
{
	struct contact_chunk *chunk = arg;

	/* Skips the records of earlier chunks, and all after the first that does not fit. */
	if (chunk->seen++ == chunk->next->contacts &&
	    archive_add(chunk->writer, ARCHIVE_CONTACT, record))
		chunk->next->contacts++;
}

static void send_contacts(struct quipu *q, struct sender *s)
{
	const struct position resume = s->next;
	struct contact_chunk chunk = { archive_begin(ARCHIVE_CHUNK_BLOCK_MAX), &s->next, 0 };

	contacts_export(q, add_contact, &chunk);
	s->next.contacts_done = s->next.contacts >= chunk.seen;
	send_chunk(q, s, chunk.writer, &resume);
}

static void send_messages(struct quipu *q, struct sender *s)
{
	const struct position resume = s->next;
	struct archive_writer *w = archive_begin(ARCHIVE_CHUNK_BLOCK_MAX);
	struct timeline_cursor cursor = s->next.cursor;
	struct buf record = BUF_INIT;
	enum timeline_record type;
	bool empty = true;

	if (!s->horizon)
		s->horizon = delivery_cursor(q->engine);
	if (!s->newest)
		s->newest = counter_get(q, COUNTER_CHANGES);
	buf_reserve(&record, TIMELINE_RECORD_MAX);
	while ((type = timeline_export(q, &cursor, s->since_ms, &record)) != TIMELINE_RECORD_NONE &&
	       cursor.position >= s->floor) {
		enum archive_kind kind = type == TIMELINE_RECORD_MESSAGE ? ARCHIVE_MESSAGE :
									   ARCHIVE_TIMELINE;

		if (!archive_add(w, kind, buf_bytes(&record))) {
			if (!empty)
				break;
			archive_add(w, ARCHIVE_CONTINUED, bytes_of(record.data, SPLIT_AT));
			if (!send_chunk(q, s, w, &resume)) {
				prim_wipe_buf(&record);
				return;
			}
			w = archive_begin(ARCHIVE_CHUNK_BLOCK_MAX);
			archive_add(w, kind,
				    bytes_of(record.data + SPLIT_AT, record.len - SPLIT_AT));
		}
		empty = false;
		s->next.cursor = cursor;
		s->next.messages += kind == ARCHIVE_MESSAGE;
	}
	s->next.timeline_done = type == TIMELINE_RECORD_NONE || cursor.position < s->floor;
	prim_wipe_buf(&record);
	send_chunk(q, s, w, &resume);
}

static void send_last(struct quipu *q, struct sender *s)
{
	const struct position resume = s->next;

	s->next.last_sent = true;
	send_chunk(q, s, archive_begin(ARCHIVE_CHUNK_BLOCK_MAX), &resume);
}

static bool is_finished(const struct sender *s)
{
	return s->next.last_sent && !s->n;
}

static void begin_further_transfer(struct quipu *q, struct sender *s)
{
	*s = (struct sender){ .device = s->device,
			      .transfer = rand_u64(q->rand),
			      .floor = s->late,
			      .horizon = s->horizon,
			      .newest = s->newest,
			      .next.contacts_done = s->late != FROM_THE_START };
}

static bool may_send(const struct sender *s)
{
	bool exhausted = s->next.contacts_done && s->next.timeline_done;

	if (s->next.last_sent)
		return false;
	return s->n < (s->next.index == 1 || exhausted ? 1 : CHUNKS_IN_FLIGHT);
}

static void send_next(struct quipu *q, struct sender *s)
{
	db_write(q->db);
	/* Many profile pictures must not delay the newest messages, so those get chunk 1. */
	if (!s->next.contacts_done && s->next.index != 1)
		send_contacts(q, s);
	else if (!s->next.timeline_done)
		send_messages(q, s);
	else
		send_last(q, s);
	store_sender(q, s);
	runtime_wake(q);
}

enum device_kind { DEVICE_UNLISTED, DEVICE_LINKED, DEVICE_PRIMARY };

static enum device_kind own_device_kind(struct quipu *q, uint32_t device)
{
	struct sessions_peer_info me;

	sessions_get_peer(q->sessions, q->account, &me);
	for (unsigned i = 0; i < me.devices; i++)
		if (me.device[i].device == device)
			return me.device[i].primary ? DEVICE_PRIMARY : DEVICE_LINKED;
	return DEVICE_UNLISTED;
}

static bool is_other_device(struct quipu *q, uint32_t device)
{
	return device != q->device && own_device_kind(q, device) != DEVICE_UNLISTED;
}

static void poll_senders(struct quipu *q)
{
	struct history_transfer *t = load_senders(q);
	unsigned i;

	if (t->retry_us && clock_us(q->clock) >= t->retry_us)
		t->retry_us = 0;
	for (i = 0; i < t->n && !t->retry_us && runtime_caught_up(q); i++) {
		struct sender *s = &t->senders[i];

		/* The outbox was reset, because this device was linked again. */
		if (s->n && !delivery_backlog(q->engine, q->account))
			rewind_to(s, 0);
		if (is_finished(s) && s->late)
			begin_further_transfer(q, s);
		if (!is_other_device(q, s->device))
			delete_sender(q, s);
		else if (may_send(s) && delivery_inbox_stamp(q->engine) >= t->first_stamp &&
			 sessions_reach_device(q->sessions, s->device))
			send_next(q, s);
	}
}

static void on_chunk_acknowledged(struct quipu *q, struct sender *s, unsigned i)
{
	q->history_transfer->failures = 0;
	s->in_flight[i].seq = 0;
	while (s->n && !s->in_flight[0].seq)
		memmove(s->in_flight, s->in_flight + 1, --s->n * sizeof *s->in_flight);
	emit_progress(q, s->device, s->n ? s->in_flight[0].resume.messages : s->next.messages,
		      s->next.last_sent);
	store_sender(q, s);
}

static void on_settled(struct quipu *q, const struct client_settled *settled)
{
	struct history_transfer *t = load_senders(q);
	struct sender *s;
	unsigned i;
	bool first;

	for (s = t->senders; s < t->senders + t->n; s++) {
		for (i = 0; i < s->n && s->in_flight[i].seq != settled->id; i++)
			;
		if (i == s->n)
			continue;
		/* The inbox must reach the first chunk. An earlier run may have consumed the record
		 * of a duplicate, so such a chunk is sent again. */
		first = !s->in_flight[i].resume.index;
		if (settled->outcome == CLIENT_ACKED && !(first && settled->dup)) {
			if (first)
				t->first_stamp = settled->stamp;
			on_chunk_acknowledged(q, s, i);
			continue;
		}
		rewind_to(s, i);
		store_sender(q, s);
		if (settled->outcome != CLIENT_ACKED && is_other_device(q, s->device))
			retry_later(q, s, settled->problem, quipu_explain(settled->problem));
	}
}

static void schedule_further_transfer(struct quipu *q, struct sender *s, uint64_t lamport)
{
	uint64_t position = max_u64(position_of(min_u64(lamport, LAMPORT_MAX)), 1);

	if (s->late && s->late <= position)
		return;
	s->late = position;
	store_sender(q, s);
}

/* Schedules a further transfer to each device whose history was read while this message could not
 * be exported. It has an inbox number if it was received, and else a row ID. */
static void add_late_message(struct quipu *q, uint64_t lamport, uint64_t inbox, uint64_t id)
{
	struct history_transfer *t = load_senders(q);

	for (struct sender *s = t->senders; s < t->senders + t->n; s++)
		if (inbox <= s->horizon && id <= s->newest)
			schedule_further_transfer(q, s, lamport);
}

/* A message can become readable long after its record: when its key arrives, or it is resent. */
static void on_message(struct quipu *q, const struct client_record *r)
{
	struct msgrow row = { .inbox = r->n, .lamport = r->lamport };

	if (!r->replayed || msgrow_find(q, r->from, r->mid, &row))
		add_late_message(q, row.lamport, row.inbox, 0);
}

/* A third device may have supplied the message while its record waited for a key. The sender may
 * also be reusing the ID of an old message, which must not cause a transfer back to that one. */
static void on_unreadable(struct quipu *q, const struct client_record *r)
{
	struct history_transfer *t = load_senders(q);
	struct msgrow row;

	if (!t->n || !msgrow_find(q, r->from, r->mid, &row) || !(row.flags & ROW_IMPORTED))
		return;
	for (struct sender *s = t->senders; s < t->senders + t->n; s++)
		if (r->n <= s->horizon && row.id > s->newest)
			schedule_further_transfer(q, s, r->lamport);
}

/* The server may have stored a pending message before the other device was linked. */
static void on_sent(struct quipu *q, const struct client_settled *d)
{
	struct msgrow row;

	if (load_senders(q)->n && d->outcome == CLIENT_ACKED &&
	    msgrow_find(q, q->account, d->mid, &row))
		add_late_message(q, d->lamport, 0, row.id);
}

void history_transfer_start(struct quipu *q, uint32_t device)
{
	store_sender(q, &(struct sender){ .device = device, .transfer = rand_u64(q->rand) });
	*q->history_transfer = (struct history_transfer){
		.first_stamp = q->history_transfer->first_stamp,
		.patience_us = clock_us(q->clock) + PREKEYS_PATIENCE_US
	};
	runtime_wake(q);
}

bool history_transfer_is_pending(struct quipu *q, uint32_t device)
{
	const struct history_transfer *t = load_senders(q);

	for (const struct sender *s = t->senders; s < t->senders + t->n; s++)
		if (s->device == device)
			return !is_finished(s) || s->late;
	return false;
}

int quipu_send_history(struct quipu *q, uint32_t device, struct quipu_error *error)
{
	int rv = runtime_enter(q, RUNTIME_ACTIVE | RUNTIME_DEVICE, error);

	if (rv)
		return rv;
	if (is_other_device(q, device))
		history_transfer_start(q, device);
	else
		rv = runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
				  "cannot send history: %u is not one of your other devices",
				  device);
	return runtime_leave(q, rv, error);
}

/* ---- Filling gaps ------------------------------------------------------------------------ */

static void schedule_query(struct quipu *q, uint64_t since_ms)
{
	uint8_t since[8];

	if (load_senders(q)->query_due)
		return;
	put_be64(since, since_ms);
	db_value_put(q->db, DB_VALUE_HISTORY_TRANSFER, QUERY_ID, since, sizeof since);
	q->history_transfer->query_due = true;
}

static void on_gap(struct quipu *q)
{
	uint64_t last_ms = db_scalar(q->db,
				     "SELECT time_ms FROM messages WHERE inbox <> 0 AND lane <> ?"
				     " ORDER BY id DESC",
				     "i", LANE_GAP);

	schedule_query(q, last_ms - min_u64(last_ms, QUERY_MARGIN_MS));
}

/* A device that has just been linked must receive the whole history. */
static void on_new_device(struct quipu *q, const struct runtime_new_device *d)
{
	if (d->grant)
		db_value_put(q->db, DB_VALUE_HISTORY_TRANSFER, EXPECTED_ID, (uint8_t[8]){ 0 }, 8);
}

static void repeat_query(struct quipu *q)
{
	struct history_transfer *t = load_senders(q);
	struct buf since = BUF_INIT;

	if (!t->query_due && t->repeats < REPEATS_MAX &&
	    db_value_get(q->db, DB_VALUE_HISTORY_TRANSFER, EXPECTED_ID, &since) == 0) {
		db_value_put(q->db, DB_VALUE_HISTORY_TRANSFER, QUERY_ID, since.data, since.len);
		t->query_due = true;
		t->repeats++;
	}
	buf_release(&since);
}

/* The session manager discards the query if the account has no other device. */
static void send_query(struct quipu *q)
{
	struct content c = { .kind = CONTENT_HISTORY_QUERY };
	struct buf since = BUF_INIT;
	uint64_t id;

	if (!load_senders(q)->query_due || !runtime_caught_up(q) ||
	    sessions_renewal_pending(q->sessions, q->account) ||
	    !delivery_has_room(q->engine, q->account, false))
		return;
	/* An unfinished transfer reaches further back than a later gap. */
	if (db_value_get(q->db, DB_VALUE_HISTORY_TRANSFER, EXPECTED_ID, &since) == 0 ||
	    db_value_get(q->db, DB_VALUE_HISTORY_TRANSFER, QUERY_ID, &since) == 0) {
		db_value_put(q->db, DB_VALUE_HISTORY_TRANSFER, EXPECTED_ID, since.data, since.len);
		c.data = buf_bytes(&since);
		sessions_send(q->sessions, q->account, &c, 0, &id, NULL);
	}
	db_value_put(q->db, DB_VALUE_HISTORY_TRANSFER, QUERY_ID, NULL, 0);
	q->history_transfer->query_due = false;
	buf_release(&since);
}

static void on_query(struct quipu *q, uint32_t device, struct bytes data)
{
	struct sender next = { .device = device, .transfer = rand_u64(q->rand) };
	struct history_transfer *t = load_senders(q);

	if (data.len < 8)
		return;
	next.since_ms = get_be64(data.data);
	/* A transfer that is in progress continues, and a complete one follows it. */
	for (const struct sender *s = t->senders; s < t->senders + t->n; s++) {
		if (s->device == device && (!is_finished(s) || s->late)) {
			next = *s;
			next.late = FROM_THE_START;
		}
	}
	store_sender(q, &next);
	t->loaded = false;
}

/* ---- Receiving --------------------------------------------------------------------------- */

struct receiver {
	uint64_t transfer;
	uint64_t index;	      /* of the first chunk that is missing */
	uint64_t messages;    /* in the chunks before that one */
	uint64_t invalid;     /* records among them that could not be imported */
	struct buf continued; /* the data of an ARCHIVE_CONTINUED record */
};

static void load_receiver(struct quipu *q, uint32_t device, uint64_t transfer, struct receiver *r)
{
	struct buf b = BUF_INIT;
	struct cursor c;

	*r = (struct receiver){ .transfer = transfer };
	buf_reserve(&r->continued, 2 * SPLIT_AT);
	db_value_get(q->db, DB_VALUE_HISTORY_TRANSFER, RECEIVER_ID | device, &b);
	c = cursor_of(b.data, b.len);
	if (cursor_u64(&c) == transfer && !c.bad) {
		r->index = cursor_u64(&c);
		r->messages = cursor_u64(&c);
		r->invalid = cursor_u64(&c);
		buf_put(&r->continued, c.p, cursor_left(&c));
	}
	prim_wipe_buf(&b);
}

static void store_receiver(struct quipu *q, uint32_t device, const struct receiver *r)
{
	struct buf b = BUF_INIT;

	buf_u64(&b, r->transfer);
	buf_u64(&b, r->index);
	buf_u64(&b, r->messages);
	buf_u64(&b, r->invalid);
	buf_put(&b, r->continued.data, r->continued.len);
	db_value_put(q->db, DB_VALUE_HISTORY_TRANSFER, RECEIVER_ID | device, b.data, b.len);
	prim_wipe_buf(&b);
}

/* Returns false if the record is invalid. One that replaces a placeholder has its inbox number. */
static bool import_row(struct quipu *q, struct bytes record)
{
	enum timeline_record result = timeline_import(q, record);
	struct msgrow row;

	if (result == TIMELINE_RECORD_INVALID)
		return false;
	if (result != TIMELINE_RECORD_NONE && load_senders(q)->n &&
	    timeline_find_record(q, record, &row) && row.inbox)
		add_late_message(q, row.lamport, row.inbox, 0);
	return true;
}

static void import_records(struct quipu *q, struct receiver *r, const struct buf *records,
			   bool with_pins)
{
	struct cursor c = cursor_of(records->data, records->len);
	struct archive_record record;

	while (archive_next(&c, &record)) {
		if (record.kind == ARCHIVE_CONTINUED)
			buf_clear(&r->continued);
		if ((record.kind == ARCHIVE_CONTINUED || r->continued.len) &&
		    record.data.len <= SPLIT_AT) {
			buf_put(&r->continued, record.data.data, record.data.len);
			record.data = buf_bytes(&r->continued);
		}
		if (record.kind == ARCHIVE_CONTINUED)
			continue;
		if (record.kind == ARCHIVE_CONTACT)
			contacts_import(q, record.data, with_pins);
		else if ((record.kind == ARCHIVE_MESSAGE || record.kind == ARCHIVE_TIMELINE) &&
			 !import_row(q, record.data))
			r->invalid++;
		else
			r->messages += record.kind == ARCHIVE_MESSAGE;
		buf_clear(&r->continued);
	}
}

static void on_chunk(struct quipu *q, uint32_t device, struct bytes chunk)
{
	struct buf records = BUF_INIT;
	struct archive_header h;
	struct receiver r;
	struct cursor c;

	if (archive_open(&c, &h, chunk.data, chunk.len) || h.device != q->device)
		return;
	load_receiver(q, device, h.transfer, &r);
	/* After a missing chunk, keep what arrives but count nothing: the sender may repeat it. */
	if (archive_unpack(bytes_of(c.p, cursor_left(&c)), &records) == 0) {
		struct receiver ignored = { 0 };

		/* Only the primary device's pins count. Those of a stolen device would outlast its
		 * removal. */
		import_records(q, h.index == r.index ? &r : &ignored, &records,
			       own_device_kind(q, device) == DEVICE_PRIMARY);
		r.index += h.index == r.index;
		prim_wipe_buf(&ignored.continued);
	}
	if (h.last && (r.index <= h.index || r.invalid))
		runtime_warn(
			q, QUIPU_ERR_NOT_FOUND, "history-incomplete",
			"the history from device %u is incomplete: part of it %s; if it stays so, "
			"send it again from that device",
			device, r.invalid ? "is malformed" : "has expired or cannot be decrypted");
	/* A complete transfer ends the wait, unless a query is due. The expected transfer may then
	 * have been lost before this one, which need not reach as far back. */
	if (h.last && r.index <= h.index)
		repeat_query(q);
	else if (h.last && !load_senders(q)->query_due)
		db_value_put(q->db, DB_VALUE_HISTORY_TRANSFER, EXPECTED_ID, NULL, 0);
	if (h.last)
		db_value_put(q->db, DB_VALUE_HISTORY_TRANSFER, RECEIVER_ID | device, NULL, 0);
	else
		store_receiver(q, device, &r);
	emit_progress(q, device, r.messages, h.last);
	prim_wipe_buf(&r.continued);
	prim_wipe_buf(&records);
}

/* ---- Module hooks ------------------------------------------------------------------------ */

static void on_delivery(struct quipu *q, const struct delivery_event *ev,
			const struct content *content)
{
	if (ev->type == DELIVERY_EV_SETTLED)
		on_sent(q, ev->settled);
	if (ev->type == DELIVERY_EV_SETTLED)
		on_settled(q, ev->settled);
	else if (ev->type == DELIVERY_EV_RECORD && content &&
		 (ev->record->cls == CLASS_MESSAGE || ev->record->cls == CLASS_CONTROL))
		on_message(q, ev->record);
	else if (ev->type == DELIVERY_EV_RECORD && content && content->kind == CONTENT_HISTORY &&
		 ev->record->from == q->account)
		on_chunk(q, ev->record->device, content->data);
	else if (ev->type == DELIVERY_EV_RECORD && content &&
		 content->kind == CONTENT_HISTORY_QUERY && ev->record->from == q->account)
		on_query(q, ev->record->device, content->data);
	else if (ev->type == DELIVERY_EV_GAP && ev->long_absence)
		on_gap(q);
	else if (ev->type == DELIVERY_EV_STATE && ev->state == DELIVERY_CATCHUP)
		q->history_transfer->first_stamp = 0;
}

static void on_sessions(struct quipu *q, const struct sessions_event *ev)
{
	if (ev->type == SESSIONS_EV_STATE_UNREADABLE)
		repeat_query(q);
	else if (ev->type == SESSIONS_EV_RESTORED)
		schedule_query(q, ev->time_ms);
	else if (ev->type == SESSIONS_EV_UNREADABLE)
		on_unreadable(q, ev->record);
}

static void on_poll(struct quipu *q)
{
	send_query(q);
	poll_senders(q);
}

static void open_module(struct quipu *q)
{
	q->history_transfer = xcalloc(1, sizeof *q->history_transfer);
}

static void close_module(struct quipu *q)
{
	free(q->history_transfer);
}

static void invalidate(struct quipu *q)
{
	q->history_transfer->loaded = false;
}

static uint64_t deadline_us(struct quipu *q)
{
	uint64_t retry_us = q->history_transfer->retry_us;

	return retry_us && runtime_is_polling(q) ? retry_us : UINT64_MAX;
}

static bool is_busy(struct quipu *q)
{
	const struct history_transfer *t = load_senders(q);
	unsigned i;

	for (i = 0; i < t->n && !t->retry_us; i++) {
		const struct sender *s = &t->senders[i];
		bool blocked = delivery_is_blocked(q->engine, q->account) ||
			       sessions_lacks_prekeys(q->sessions, s->device);

		if ((!is_finished(s) || s->late) &&
		    (!blocked || clock_us(q->clock) < t->patience_us))
			return true;
	}
	return false;
}

const struct runtime_module history_transfer_module = {
	.open = open_module,
	.close = close_module,
	.started = invalidate,
	.invalidate = invalidate,
	.on_new_device = on_new_device,
	.on_delivery = on_delivery,
	.on_sessions = on_sessions,
	.poll = on_poll,
	.deadline_us = deadline_us,
	.busy = is_busy,
};
