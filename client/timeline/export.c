/* Encodes rows as records for history transfer and backups, and merges such records. See
 * export.h. Integers are little-endian or varints (base/buf.h):
 *
 *   type u8, flags u8, conversation u64, author u64, message ID (16),
 *   device, seq, lamport, time_ms, deleted_by, identity (varints),
 *   n varint, n x { account u64, read u8 }: the receipts of a group message,
 *   the body (rows.h) with a varint length, which is empty if the message was deleted
 *
 * In place of the body, a view-once message has one byte, which is 1 if it was opened. Its record
 * makes the importing device ignore later copies, except as in supplies_view_once() (receive.c).
 *
 * A reader ignores unknown types and flags, and anything after the body. */
#include "client/timeline/exchange/group_changes.h"
#include "client/timeline/exchange/identities.h"
#include "client/timeline/exchange/receipts.h"
#include "client/timeline/exchange/receive.h"
#include "client/timeline/export.h"
#include "client/timeline/model/controls.h"
#include "client/timeline/model/view_once.h"
#include "client/timeline/query.h"

enum record_type {
	RECORD_CHAT = 1, /* content of CLASS_MESSAGE */
	RECORD_DELETED,
	RECORD_GROUP_CHANGE,
	RECORD_CONTROL, /* content of CLASS_CONTROL */
	RECORD_VIEW_ONCE,
	RECORD_TYPES
};

#define RECORD_FLAGS (ROW_DELIVERED | ROW_READ | ROW_REQUEST)
#define RECEIPTS_MAX 100

/* ---- Export ------------------------------------------------------------------------------ */

static bool is_exported_kind(const struct msgrow *row)
{
	return message_kind(row->kind).exported || row->flags & ROW_KEPT;
}

static bool is_exported_message(const struct msgrow *row)
{
	return is_exported_kind(row) && msgrow_is_chat(row) && !row->timer_s && row->conversation &&
	       !msgrow_is_pending(row) && !(row->flags & ROW_REJECTED);
}

/* Disappearing messages are not exported, because a copy could not be erased when they expire. A
 * deletion is recorded in its target. */
static bool is_exported(struct quipu *q, const struct msgrow *row)
{
	struct msgrow target;

	if (!is_exported_kind(row) || row->flags & (ROW_REJECTED | ROW_UNPLACED))
		return false;
	if (row->lane == LANE_CONTROL && row->flags & ROW_KEPT && !row->target)
		return true;
	if (row->lane == LANE_CONTROL)
		return (row->effect != EFFECT_NONE || row->flags & ROW_KEPT) &&

		       msgrow_find_key(q, row->conversation, row->target, &target) &&
		       is_exported_message(&target);
	return is_exported_message(row) || message_kind(row->kind).notice;
}

static void encode_receipts(struct quipu *q, const struct msgrow *row, struct buf *out)
{
	uint8_t *count = buf_extend(out, 1); /* a varint below 128; `out` does not grow */
	sqlite3_stmt *s;

	*count = 0;
	if (!(row->flags & ROW_DELIVERED) || !is_group_id(row->conversation))
		return;
	s = db_query(q->db, "SELECT account, read FROM group_receipts WHERE message = ? LIMIT ?",
		     "ii", row->id, RECEIPTS_MAX);
	for (; db_step(q->db, s); ++*count) {
		buf_u64(out, db_u64(s, 0));
		buf_u8(out, db_u64(s, 1) != 0);
	}
}

/* Leaves out what an import would drop, so that a restored device exports the same bytes. */
static bool read_body(struct quipu *q, const struct msgrow *row, struct buf *out)
{
	struct buf stored = BUF_INIT;
	bool intact;

	if (row->kind == QUIPU_MESSAGE_GROUP_CHANGE)
		return msgrow_read_body(q, row, out);
	if (row->kind == QUIPU_MESSAGE_VIEW_ONCE) {
		buf_u8(out, (row->flags & ROW_PLAYED) != 0);
		return true;
	}
	intact = msgrow_read_body(q, row, &stored);
	if (intact)
		content_encode_for_storage(buf_bytes(&stored), row->conversation, row->mid, out);
	prim_wipe_buf(&stored);
	return intact;
}

/* Returns false if the body is corrupt. */
static bool encode_record(struct quipu *q, const struct msgrow *row, struct buf *out)
{
	struct buf body = BUF_INIT;
	bool intact = row->deleted_by || read_body(q, row, &body);

	buf_clear(out);
	buf_reserve(out, TIMELINE_RECORD_MAX + 256);
	buf_u8(out, row->kind == QUIPU_MESSAGE_GROUP_CHANGE ? RECORD_GROUP_CHANGE :
		    row->deleted_by			    ? RECORD_DELETED :
		    row->kind == QUIPU_MESSAGE_VIEW_ONCE    ? RECORD_VIEW_ONCE :
		    msgrow_is_chat(row)			    ? RECORD_CHAT :
							      RECORD_CONTROL);
	buf_u8(out, row->flags & RECORD_FLAGS);
	buf_u64(out, row->conversation);
	buf_u64(out, row->author);
	buf_put(out, row->mid, sizeof row->mid);
	buf_varint(out, row->device);
	buf_varint(out, row->seq);
	buf_varint(out, row->lamport);
	buf_varint(out, row->time_ms);
	buf_varint(out, row->deleted_by);
	buf_varint(out, row->identity);
	encode_receipts(q, row, out);
	buf_lv(out, body.data, body.len);
	prim_wipe_buf(&body);
	return intact && out->len <= TIMELINE_RECORD_MAX;
}

enum timeline_record timeline_export_checked(struct quipu *q, struct timeline_cursor *cursor,
					     uint64_t since_ms, struct buf *record,
					     uint64_t *corrupt)
{
	enum timeline_record result = TIMELINE_RECORD_NONE;
	struct timeline_cursor from = *cursor;
	struct scan scan;
	struct msgrow row;

	if (!from.id || from.position > POSITION_PENDING)
		from = (struct timeline_cursor){ .position = POSITION_PENDING };
	scan_open(&scan, q, 0, 1u << LANE_VISIBLE | 1u << LANE_CONTROL, &from, false);
	while (!result && scan_next(&scan, cursor)) {
		if (!msgrow_get(q, cursor->id, &row) || (row.time_ms < since_ms && !row.deleted_by))
			continue;
		if (!is_exported(q, &row))
			*corrupt += row.kind == QUIPU_MESSAGE_CORRUPT ? row.id : 0;
		else if (!encode_record(q, &row, record))
			*corrupt += row.id;
		else
			result = msgrow_is_chat(&row) ? TIMELINE_RECORD_MESSAGE :
							TIMELINE_RECORD_OTHER;
	}
	scan_close(&scan);
	if (!result)
		buf_clear(record);
	return result;
}

enum timeline_record timeline_export(struct quipu *q, struct timeline_cursor *cursor,
				     uint64_t since_ms, struct buf *record)
{
	return timeline_export_checked(q, cursor, since_ms, record, &(uint64_t){ 0 });
}

/* ---- Import ------------------------------------------------------------------------------ */

struct record {
	enum record_type type;
	struct msgrow row;
	struct bytes receipts, body;
};

static bool decode_record(struct bytes bytes, struct record *r)
{
	struct cursor c = cursor_of(bytes.data, bytes.len);
	struct msgrow *row = &r->row;
	uint64_t device, n_receipts;
	const uint8_t *mid;

	memset(r, 0, sizeof *r);
	r->type = cursor_u8(&c);
	row->flags = cursor_u8(&c) & RECORD_FLAGS;
	row->conversation = cursor_u64(&c);
	row->author = cursor_u64(&c);
	mid = cursor_bytes(&c, sizeof row->mid);
	device = cursor_varint(&c);
	row->seq = cursor_varint(&c);
	row->lamport = cursor_varint(&c);
	row->time_ms = cursor_varint(&c);
	row->deleted_by = cursor_varint(&c);
	row->identity = cursor_varint(&c);
	n_receipts = cursor_varint(&c);
	if (c.bad || n_receipts > RECEIPTS_MAX || bytes.len > TIMELINE_RECORD_MAX)
		return false;
	r->receipts = bytes_of(cursor_bytes(&c, 9 * (size_t)n_receipts), 9 * (size_t)n_receipts);
	r->body.data = cursor_lv(&c, TIMELINE_RECORD_MAX, &r->body.len);
	if (c.bad)
		return false;
	memcpy(row->mid, mid, sizeof row->mid);
	row->device = (uint32_t)device;
	row->position = position_of(row->lamport);
	return row->conversation && row->author && !is_group_id(row->author) &&
	       row->deleted_by <= INT64_MAX && device <= UINT32_MAX &&
	       row->lamport <= LAMPORT_MAX && row->time_ms <= CLOCK_UNIX_MAX_MS &&
	       (r->type == RECORD_DELETED) == (row->deleted_by != 0);
}

static enum timeline_record import_change(struct quipu *q, const struct record *r)
{
	struct groupchange c;

	if (groupchange_decode(&c, r->body.data, r->body.len, NULL) ||
	    c.group != r->row.conversation || !is_group_id(c.group) || c.actor != r->row.author)
		return TIMELINE_RECORD_INVALID;
	return group_changes_import(q, &c, r->row.lamport, r->row.time_ms) ? TIMELINE_RECORD_OTHER :
									     TIMELINE_RECORD_NONE;
}

/* Completes the row, and points r->body to the body to be stored. */
static bool set_body(struct quipu *q, struct record *r, struct buf *encoded)
{
	struct content c;

	if (r->type == RECORD_DELETED) {
		r->body.data = NULL;
		return r->body.len == 0;
	}
	if (r->type == RECORD_VIEW_ONCE) {
		r->row.kind = QUIPU_MESSAGE_VIEW_ONCE;
		r->row.flags |= r->body.len && r->body.data[0] ? ROW_PLAYED : 0;
		r->body = bytes_of(NULL, 0);
		return true;
	}
	if (!r->type || !content_read(&c, &q->format, r->body) || c.kind == CONTENT_VIEW_ONCE ||
	    !content_matches_envelope(&c, r->row.conversation, r->row.mid) ||

	    !msgrow_set_received(q, &r->row, &c, r->body,
				 r->type == RECORD_CHAT ? CLASS_MESSAGE : CLASS_CONTROL, encoded) ||
	    !is_exported_kind(&r->row) || (r->row.timer_s && c.kind != CONTENT_TIMER))
		return false;
	r->body = bytes_of(encoded->data, encoded->len);
	return true;
}

/* Adds what the record knows about a message to the stored row. */
static void merge_state(struct quipu *q, const struct record *r, struct msgrow *row)
{
	unsigned before = row->flags;
	size_t i;

	if (row->author == q->account && is_group_id(row->conversation))
		for (i = 0; i < r->receipts.len; i += 9)
			receipts_add(q, row, get_u64(r->receipts.data + i),
				     r->receipts.data[i + 8]);
	row->flags |= r->row.flags & (ROW_DELIVERED | ROW_READ | ROW_PLAYED);
	if (r->row.deleted_by && controls_may_alter(row, r->row.deleted_by, r->row.identity))
		controls_delete(q, row, r->row.deleted_by);
	else if (row->flags != before)
		msgrow_update(q, row);
	view_once_erase_if_opened(q, row);
}

static enum timeline_record import_message(struct quipu *q, const struct record *r)
{
	struct msgrow row = r->row;
	bool is_new;

	row.flags |= ROW_IMPORTED;
	row.deleted_by = 0; /* merge_state() deletes it, and any edits that came first */
	is_new = receive_row(q, &row, r->body, false);
	if (msgrow_is_chat(&row))
		merge_state(q, r, &row);
	if (!is_new)
		return TIMELINE_RECORD_NONE;
	identities_on_import(q, &row);
	return msgrow_is_chat(&row) ? TIMELINE_RECORD_MESSAGE : TIMELINE_RECORD_OTHER;
}

bool timeline_find_record(struct quipu *q, struct bytes record, struct msgrow *row)
{
	struct record r;

	return decode_record(record, &r) && msgrow_find(q, r.row.author, r.row.mid, row);
}

enum timeline_record timeline_import(struct quipu *q, struct bytes record)
{
	enum timeline_record result = TIMELINE_RECORD_INVALID;
	struct buf encoded = BUF_INIT;
	struct record r;

	if (record.len && record.data[0] >= RECORD_TYPES)
		return TIMELINE_RECORD_NONE;
	if (!decode_record(record, &r))
		return result;
	/* A one-to-one conversation has only two authors. */
	if (!is_group_id(r.row.conversation) && r.row.author != r.row.conversation &&
	    r.row.author != q->account)
		return result;
	db_write(q->db);
	if (r.type == RECORD_GROUP_CHANGE)
		result = import_change(q, &r);
	else if (set_body(q, &r, &encoded))
		result = import_message(q, &r);
	if (result == TIMELINE_RECORD_MESSAGE || result == TIMELINE_RECORD_OTHER)
		runtime_emit_change(q, QUIPU_EVENT_TIMELINE, 0);
	prim_wipe_buf(&encoded);
	return result;
}
