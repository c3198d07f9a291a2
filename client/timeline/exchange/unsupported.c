/* Decodes, after an upgrade, the messages that an older version could not.
 *
 * A message key can be used only once, so such a message is stored with its body (ROW_KEPT). The
 * first process of a newer version that reads the timeline turns it into an ordinary row in the
 * same place. Effects outside the timeline, such as setting a timer, need the device's keys, and
 * follow in the holder. */
#include "client/timeline/exchange/receive.h"
#include "client/timeline/exchange/unsupported.h"
#include "client/timeline/model/state.h"

static bool is_upgraded(struct quipu *q)
{
	uint64_t level = counter_get(q, COUNTER_FORMAT);

	return level && level < content_format_level(&q->format);
}

static bool read_known(struct quipu *q, const struct msgrow *row, struct buf *body,
		       struct content *c)
{
	return msgrow_read_body(q, row, body) &&
	       content_read(c, &q->format, bytes_of(body->data, body->len)) &&
	       c->kind != CONTENT_UNKNOWN && content_fits_class(c, msgrow_class(row));
}

static void decode_row(struct quipu *q, struct msgrow *kept)
{
	struct buf body = BUF_INIT, stored = BUF_INIT;
	struct msgrow row = *kept;
	struct content c;

	if (read_known(q, kept, &body, &c)) {
		if (msgrow_set_received(q, &row, &c, buf_bytes(&body), msgrow_class(kept),
					&stored)) {
			row.flags = (row.flags | ROW_UPGRADED) & ~(unsigned)ROW_RESENT;
			row.updated = counter_add(q, COUNTER_CHANGES, 1);
			msgrow_delete(q, kept);
			receive_insert(q, &row, buf_bytes(&stored));
		}
		/* An import has no effects outside the timeline, and neither has a deletion. */
		if (!(row.flags & ROW_IMPORTED) && c.kind != CONTENT_DELETE)
			db_exec(q->db, "UPDATE messages SET task = ? WHERE id = ?", "ii",
				TASK_REPLAY, row.id);
	}
	prim_wipe_buf(&body);
	prim_wipe_buf(&stored);
}

void unsupported_decode(struct quipu *q)
{
	struct msgrow row = { 0 };

	if (q->timeline->format_checked)
		return;
	q->timeline->format_checked = true;
	if (!is_upgraded(q) || !db_write(q->db))
		return;
	while (msgrow_get(q,
			  db_scalar(q->db,
				    "SELECT id FROM messages NOT INDEXED"
				    " WHERE id > ? AND flags & ? ORDER BY id",
				    "ii", row.id, ROW_KEPT),
			  &row))
		decode_row(q, &row);
	counter_set(q, COUNTER_FORMAT, content_format_level(&q->format));
}

void unsupported_replay(struct quipu *q)
{
	struct client_record r;
	struct msgrow row;
	struct content c;

	while (msgrow_next_task(q, TASK_REPLAY, &row) && db_write(q->db)) {
		struct buf body = BUF_INIT;
		bool known = read_known(q, &row, &body, &c);

		r = receive_record_of(&row);
		r.body = buf_bytes(&body);
		row.task = TASK_NONE;
		/* The timeline would not have stored this kind. */
		if (known && row.flags & ROW_KEPT)
			msgrow_make_tombstone(q, &row);
		else
			msgrow_update(q, &row);
		if (known)
			runtime_replay(q, &r, &c);
		prim_wipe_buf(&body);
	}
}
