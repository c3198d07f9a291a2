/* Derives message events from the committed rows, so that every process receives them.
 *
 * One counter numbers all changes. A row's ID is the number of its insertion, and the columns
 * `settled`, `updated` and `expired` hold the number of the latest change of that kind. A process
 * only remembers up to which number it has delivered events, and a durable consumer stores the
 * number that it has acknowledged. Several changes of one kind to one row may result in a single
 * event. An imported row causes none, unless its record arrives too, which sets `announced`. So
 * does a message that replaces a placeholder. Its insertion then causes no event any more, so a
 * consumer gets the text once, whenever it reads. */
#include "client/timeline/events.h"
#include "client/timeline/exchange/receipts.h"
#include "client/timeline/model/message.h"
#include "client/timeline/model/state.h"

#include <inttypes.h>

#define BATCH 256

struct message_events {
	/* Values of COUNTER_CHANGES: when the device was opened, and up to which the events have
	 * been delivered. */
	uint64_t opened, delivered;
	bool deferred; /* see quipu_defer_messages() */
};

struct change {
	uint64_t number, id;
	enum quipu_event_type type;
};

static void store_position(struct quipu *q, uint64_t position)
{
	db_exec(q->db,
		"INSERT INTO consumers VALUES(?, ?)"
		" ON CONFLICT DO UPDATE SET position = max(position, excluded.position)",
		"bi", DB_BLOB(q->consumer, strlen(q->consumer)), position);
}

/* Returns the position plus one, or 0 for a new consumer. */
static uint64_t find_consumer(struct quipu *q)
{
	return db_scalar(q->db, "SELECT position + 1 FROM consumers WHERE name = ?", "b",
			 DB_BLOB(q->consumer, strlen(q->consumer)));
}

void events_open(struct quipu *q)
{
	struct message_events *t = q->timeline->events = runtime_alloc(q, sizeof *t);
	uint64_t stored;

	t->opened = t->delivered = counter_get(q, COUNTER_CHANGES);
	if (!q->consumer || !runtime_has_listener(q))
		return;
	stored = find_consumer(q);
	if (!stored)
		store_position(q, t->delivered);
	else if (stored <= t->opened)
		t->delivered = stored - 1;
}

/* A rollback reuses the change numbers of its transaction. */
void events_invalidate(struct quipu *q)
{
	struct message_events *t = q->timeline->events;
	uint64_t changes = counter_get(q, COUNTER_CHANGES);

	if (changes < t->delivered && !db_error(q->db))
		t->delivered = changes;
}

/* Reads the next changes up to number `end`. Of the changes before the device was opened, a
 * consumer gets the new messages, and the updates that made one readable or extended a gap. */
static size_t read_changes(struct quipu *q, uint64_t end, struct change changes[BATCH])
{
	static const enum quipu_event_type types[] = { QUIPU_EVENT_MESSAGE, QUIPU_EVENT_SETTLED,
						       QUIPU_EVENT_UPDATED, QUIPU_EVENT_EXPIRED };
	const struct message_events *t = q->timeline->events;
	sqlite3_stmt *s = db_query(
		q->db,
		"SELECT id, id, 0 FROM messages NOT INDEXED"
		" WHERE id > ?1 AND id <= ?3 AND lane <> ?4 AND flags & ?5 = 0"
		" UNION ALL SELECT announced, id, 0 FROM messages INDEXED BY messages_announced"
		" WHERE announced <> 0 AND announced > ?1 AND announced <= ?3"
		" UNION ALL SELECT settled, id, 1 FROM messages INDEXED BY messages_settled"
		" WHERE settled <> 0 AND settled > ?2 AND settled <= ?3"
		" UNION ALL SELECT updated, id, 2 FROM messages INDEXED BY messages_updated"
		" WHERE updated <> 0 AND updated > ?1 AND updated <= ?3"
		" UNION ALL SELECT expired, id, 3 FROM conversations"
		" INDEXED BY conversations_expired"
		" WHERE expired <> 0 AND expired > ?2 AND expired <= ?3 ORDER BY 1",
		"iiiii", t->delivered, t->delivered > t->opened ? t->delivered : t->opened, end,
		LANE_HIDDEN, ROW_IMPORTED);
	size_t n;

	for (n = 0; n < BATCH; n++) {
		if (!db_step(q->db, s))
			return n;
		changes[n] = (struct change){ db_u64(s, 0), db_u64(s, 1), types[db_u64(s, 2)] };
	}
	db_done(s);
	return n;
}

/* `start` is the number after which this round of deliveries began. */
static bool is_wanted(struct quipu *q, const struct change *c, const struct msgrow *row,
		      uint64_t start)
{
	const struct message_events *t = q->timeline->events;

	/* An outcome is reported even if the message has disappeared since. */
	if (c->type == QUIPU_EVENT_SETTLED)
		return true;
	if (row->lane == LANE_HIDDEN || msgrow_has_expired(q, row))
		return false;
	if (c->type == QUIPU_EVENT_MESSAGE)
		return c->number != row->id || !(row->flags & ROW_RESENT);
	/* This round has already delivered the extended gap or the decoded content. */
	if (row->id > start && (row->kind == QUIPU_MESSAGE_GAP || c->number <= t->opened))
		return false;
	return c->number > t->opened || row->flags & ROW_UPGRADED || row->kind == QUIPU_MESSAGE_GAP;
}

/* Returns NULL if the change causes no event. */
static struct quipu_message *load_message(struct quipu *q, const struct change *c, uint64_t start,
					  struct msgrow *row)
{
	sqlite3_stmt *snapshot = db_snapshot(q->db);
	struct quipu_message *m = NULL;

	if (msgrow_get(q, c->id, row) && is_wanted(q, c, row, start)) {
		if (msgrow_has_expired(q, row))
			row->lane = LANE_HIDDEN; /* omits the content */
		m = result_new(sizeof *m);
		message_fill(q, m, row, m);
	}
	db_done(snapshot);
	return m;
}

static void deliver(struct quipu *q, const struct change *c, uint64_t start)
{
	struct quipu_event event = { .type = c->type, .cursor = c->number };
	struct quipu_message *m;
	struct msgrow row;

	if (c->type == QUIPU_EVENT_EXPIRED) {
		event.id = c->id;
		runtime_deliver(q, &event);
		return;
	}
	event.message = m = load_message(q, c, start, &row);
	if (!m)
		return;
	if (!db_error(q->db))
		runtime_deliver(q, &event);
	quipu_free(m);
	/* The holder queues receipts as it stores, but only if it has the option itself. That may
	 * be another process, now or before this one started. */
	if (c->type == QUIPU_EVENT_MESSAGE && q->send_receipts &&
	    (!q->engine || c->number <= q->timeline->events->opened))
		receipts_enqueue(q, &row, false);
}

static void deliver_until(struct quipu *q, uint64_t end)
{
	struct message_events *t = q->timeline->events;
	uint64_t start = t->delivered;
	struct change changes[BATCH];
	size_t i, n;

	do {
		n = read_changes(q, end, changes);
		for (i = 0; i < n && !db_error(q->db); i++) {
			deliver(q, &changes[i], start);
			/* The event is repeated, because the calls of its callback are lost. */
			if (db_error(q->db))
				break;
			if (t->deferred)
				return;
			t->delivered = changes[i].number;
		}
	} while (n == BATCH && !db_error(q->db));
	if (!db_error(q->db))
		t->delivered = end;
}

void events_deliver(struct quipu *q)
{
	uint64_t end;

	if (!runtime_has_listener(q) || q->timeline->events->deferred)
		return;
	end = counter_get(q, COUNTER_CHANGES);
	if (end <= q->timeline->events->delivered || runtime_enter(q, 0, NULL))
		return;
	/* After a power failure, a cursor that was delivered must not name another event. */
	if (q->consumer)
		runtime_flush_now(q);
	deliver_until(q, end);
	runtime_leave(q, QUIPU_OK, NULL);
}

int quipu_acknowledge(struct quipu *q, uint64_t cursor, struct quipu_error *error)
{
	int rv = runtime_enter(q, 0, error);

	if (rv)
		return rv;
	if (!q->consumer)
		rv = runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				  "cannot acknowledge the event: the device has no consumer name");
	else if (cursor > counter_get(q, COUNTER_CHANGES))
		rv = runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				  "cannot acknowledge cursor %" PRIu64
				  ": this device has no such event",
				  cursor);
	else if (!runtime_has_listener(q) && !find_consumer(q))
		rv = runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
				  "cannot acknowledge the event: no such consumer \"%s\"",
				  q->consumer);
	else
		store_position(q, cursor);
	return runtime_leave(q, rv, error);
}

void quipu_defer_messages(struct quipu *q)
{
	q->timeline->events->deferred = true;
}

void quipu_resume_messages(struct quipu *q)
{
	q->timeline->events->deferred = false;
	runtime_wake(q);
}
