/* Starts the timer of a disappearing message on all devices of the account when one has read it.
 *
 * The read marker cannot do that: it has no time, and stays below a message that was skipped. The
 * reading device therefore queues each such message in `due_read_times`, and the holder sends them
 * in CONTENT_READ_TIMES. A played voice note or an opened view-once message takes the same path.
 *
 * An entry is the author (u64), the message ID, the milliseconds since it was read (u64), which do
 * not depend on the sender's clock being right, and flags (u8), of which a reader ignores unknown
 * ones. `read_times` keeps the entries whose message has yet to be decrypted. */
#include "base/minmax.h"
#include "client/timeline/exchange/read_times.h"
#include "client/timeline/model/view_once.h"

#define ENTRY_LEN (8 + CONTENT_MID_LEN + 8 + 1)
#define ENTRY_PLAYED 1
#define ENTRIES_MAX 960 /* per message */

void read_times_apply(struct msgrow *row, uint64_t read_ms)
{
	uint64_t end_ms = read_ms + row->timer_s * 1000ull;

	row->flags &= ~(unsigned)ROW_UNREAD;
	if (message_kind(row->kind).expires && row->timer_s &&
	    (!row->expires_ms || end_ms < row->expires_ms))
		row->expires_ms = end_ms;
}

void read_times_adopt(struct quipu *q, struct msgrow *row)
{
	sqlite3_stmt *s;

	if (!row->timer_s && !row->n_attachments)
		return;
	s = db_query(q->db, "SELECT time_ms, played FROM read_times WHERE key = ?", "i",
		     msgrow_key(q, row->author, row->mid));
	while (db_step(q->db, s)) {
		read_times_apply(row, db_u64(s, 0));
		row->flags |= db_u64(s, 1) ? ROW_PLAYED : 0;
	}
}

static void set_played(struct quipu *q, struct msgrow *row)
{
	row->flags |= ROW_PLAYED;
	row->updated = counter_add(q, COUNTER_CHANGES, 1);
	view_once_erase_if_opened(q, row);
}

void read_times_play(struct quipu *q, struct msgrow *row)
{
	if (row->author == q->account || row->flags & ROW_PLAYED)
		return;
	set_played(q, row);
	msgrow_update(q, row);
	db_exec(q->db,
		"INSERT INTO due_read_times SELECT NULL, author, mid, ?, 1 FROM messages"
		" WHERE id = ?",
		"ii", clock_wall_ms(q->clock), row->id);
}

static void receive_entry(struct quipu *q, uint64_t author, const uint8_t *mid, uint64_t read_ms,
			  bool played)
{
	struct msgrow row;

	if (!msgrow_find(q, author, mid, &row) || row.kind == QUIPU_MESSAGE_UNDECRYPTABLE) {
		db_exec(q->db,
			"INSERT INTO read_times VALUES(?1, ?2, ?3) ON CONFLICT DO UPDATE"
			" SET time_ms = min(time_ms, ?2), played = played OR ?3",
			"iii", msgrow_key(q, author, mid), read_ms, played);
	} else if (row.lane == LANE_VISIBLE) {
		read_times_apply(&row, read_ms);
		if (played)
			set_played(q, &row);
		msgrow_update(q, &row);
		runtime_emit_change(q, QUIPU_EVENT_CONVERSATION, row.conversation);
	}
}

void read_times_on_received(struct quipu *q, const struct client_record *r, const struct content *c)
{
	uint64_t sent_ms = sessions_local_time(q->sessions, r->time_ms, c->sent_ms);

	if (r->from != q->account)
		return;
	db_exec(q->db, "DELETE FROM read_times WHERE time_ms < ?", "i", sent_ms - HIDDEN_ROW_MS);
	for (size_t at = 0; at + ENTRY_LEN <= c->data.len; at += ENTRY_LEN) {
		const uint8_t *entry = c->data.data + at;

		receive_entry(q, get_be64(entry), entry + 8,
			      sent_ms - min_u64(sent_ms, get_be64(entry + 8 + CONTENT_MID_LEN)),
			      entry[ENTRY_LEN - 1] & ENTRY_PLAYED);
	}
}

/* The ages are right only if the message leaves soon, so it waits for a connection. */
bool read_times_due(struct quipu *q)
{
	return q->engine && delivery_state(q->engine) == DELIVERY_LIVE &&
	       delivery_has_room(q->engine, q->account, false) &&
	       db_scalar(q->db, "SELECT 1 FROM due_read_times", "");
}

static void send_batch(struct quipu *q)
{
	sqlite3_stmt *s = db_query(q->db, "SELECT * FROM due_read_times ORDER BY id LIMIT ?", "i",
				   ENTRIES_MAX);
	uint64_t now_ms = clock_wall_ms(q->clock), last = 0, seq;
	struct content c = { .kind = CONTENT_READ_TIMES };
	struct buf data = BUF_INIT;

	while (db_step(q->db, s)) {
		struct bytes mid = db_blob(s, 2);
		uint8_t entry[ENTRY_LEN];

		last = db_u64(s, 0);
		if (mid.len != CONTENT_MID_LEN)
			continue;
		put_be64(entry, db_u64(s, 1));
		memcpy(entry + 8, mid.data, mid.len);
		put_be64(entry + 8 + mid.len, now_ms - min_u64(now_ms, db_u64(s, 3)));
		entry[ENTRY_LEN - 1] = db_u64(s, 4) ? ENTRY_PLAYED : 0;
		buf_put(&data, entry, sizeof entry);
	}
	c.data = buf_bytes(&data);
	/* If this fails, the read marker still starts the timers. */
	if (sessions_has_other_devices(q->sessions))
		sessions_send(q->sessions, q->account, &c, 0, &seq, NULL);
	db_exec(q->db, "DELETE FROM due_read_times WHERE id <= ?", "i", last);
	buf_release(&data);
}

void read_times_send(struct quipu *q)
{
	while (read_times_due(q) && db_write(q->db))
		send_batch(q);
}
