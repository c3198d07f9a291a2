/* Derives message events from the committed rows, so that every process receives them.
 *
 * One counter numbers all changes. A row's ID is the number of its insertion, and the columns
 * `settled`, `updated` and `expired` hold the number of the latest change of that kind. A process
 * only remembers up to which number it has delivered events, and a durable consumer stores that
 * number. Several changes of one kind to one row may result in a single event. */
#include "client/timeline/timeline_impl.h"

#define BATCH 256

struct change {
	uint64_t number, id;
	enum quipu_event_type type;
};

static void store_position(struct quipu *q, uint64_t position)
{
	db_exec(q->db,
		"INSERT INTO consumers VALUES(?, ?)"
		" ON CONFLICT DO UPDATE SET position = max(position, excluded.position)",
		"bi", q->consumer, strlen(q->consumer), position);
}

void events_open(struct quipu *q)
{
	struct timeline *t = q->timeline;
	uint64_t stored;

	t->opened = t->delivered = counter_get(q, COUNTER_CHANGES);
	if (!q->consumer)
		return;
	stored = db_scalar(q->db, "SELECT position + 1 FROM consumers WHERE name = ?", "b",
			   q->consumer, strlen(q->consumer));
	if (!stored)
		store_position(q, t->delivered);
	else if (stored <= t->opened)
		t->delivered = stored - 1;
}

/* Reads the next changes up to number `end`. Of the changes before the device was opened, a
 * consumer gets the new messages, and the updates that made an undecryptable one readable. */
static size_t read_changes(struct quipu *q, uint64_t end, struct change changes[BATCH])
{
	static const enum quipu_event_type types[] = { QUIPU_EVENT_MESSAGE, QUIPU_EVENT_SETTLED,
						       QUIPU_EVENT_UPDATED, QUIPU_EVENT_EXPIRED };
	const struct timeline *t = q->timeline;
	sqlite3_stmt *s = db_query(
		q->db,
		"SELECT id, id, 0 FROM messages NOT INDEXED"
		" WHERE id > ?1 AND id <= ?3 AND lane <> ?4 AND flags & ?5 = 0"
		" UNION ALL SELECT settled, id, 1 FROM messages INDEXED BY messages_settled"
		" WHERE settled <> 0 AND settled > ?2 AND settled <= ?3"
		" UNION ALL SELECT updated, id, 2 FROM messages INDEXED BY messages_updated"
		" WHERE updated <> 0 AND updated > ?1 AND updated <= ?3"
		" UNION ALL SELECT expired, id, 3 FROM conversations"
		" INDEXED BY conversations_expired"
		" WHERE expired <> 0 AND expired > ?2 AND expired <= ?3 ORDER BY 1",
		"iiiuu", t->delivered, t->delivered > t->opened ? t->delivered : t->opened, end,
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
	const struct timeline *t = q->timeline;

	/* An outcome is reported even if the message has disappeared since. */
	if (c->type == QUIPU_EVENT_SETTLED)
		return true;
	if (row->lane == LANE_HIDDEN ||
	    (row->expires_ms && row->expires_ms <= clock_wall_ms(q->clock)))
		return false;
	if (c->type == QUIPU_EVENT_MESSAGE)
		return true;
	/* This round has already delivered the extended gap or the resent text. */
	if (row->id > start && (row->kind == QUIPU_MESSAGE_GAP || c->number <= t->opened))
		return false;
	return c->number > t->opened || row->flags & ROW_RESENT;
}

/* Returns true if the change matters to a consumer. */
static bool deliver(struct quipu *q, const struct change *c, uint64_t start)
{
	struct quipu_event event = { .type = c->type };
	struct quipu_message *m;
	struct msgrow row;

	if (c->type == QUIPU_EVENT_EXPIRED) {
		event.id = c->id;
		core_deliver(q, &event);
		return false;
	}
	if (!msgrow_get(q, c->id, &row))
		return false;
	if (is_wanted(q, c, &row, start)) {
		event.message = m = result_new(sizeof *m);
		message_fill(q, m, &row, m);
		if (!db_error(q->db))
			core_deliver(q, &event);
		quipu_free(m);
		/* The holder queues receipts as it stores, but only if it has the option itself. */
		if (c->type == QUIPU_EVENT_MESSAGE && q->send_receipts && !q->engine)
			receipts_enqueue(q, &row, false);
	}
	return c->type == QUIPU_EVENT_MESSAGE || row.flags & ROW_RESENT;
}

/* Returns the consumer's new position, or 0 if it has not moved. */
static uint64_t deliver_until(struct quipu *q, uint64_t end)
{
	struct timeline *t = q->timeline;
	uint64_t start = t->delivered, position = 0;
	struct change changes[BATCH];
	size_t i, n;

	do {
		n = read_changes(q, end, changes);
		for (i = 0; i < n && !db_error(q->db); i++) {
			bool consumed = deliver(q, &changes[i], start);

			/* The event is repeated, because the calls of its callback are lost. */
			if (db_error(q->db))
				break;
			if (t->deferred)
				return position;
			if (consumed)
				position = changes[i].number;
			t->delivered = changes[i].number;
		}
	} while (n == BATCH && !db_error(q->db));
	if (!db_error(q->db))
		t->delivered = end;
	return position;
}

void events_deliver(struct quipu *q)
{
	uint64_t end, position;

	if (!core_has_listener(q) || q->timeline->deferred)
		return;
	end = counter_get(q, COUNTER_CHANGES);
	if (end <= q->timeline->delivered || core_enter(q, 0, NULL))
		return;
	position = deliver_until(q, end);
	/* The position commits together with anything that the callbacks have queued. */
	if (position && q->consumer)
		store_position(q, position);
	core_leave(q, QUIPU_OK, NULL);
}

void quipu_defer_messages(struct quipu *q)
{
	q->timeline->deferred = true;
}

void quipu_resume_messages(struct quipu *q)
{
	q->timeline->deferred = false;
	core_wake(q);
}
