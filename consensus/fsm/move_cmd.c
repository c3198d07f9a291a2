/* Encodes and decodes SYSTEM_CMD_MOVE: the type byte, followed by a struct move_cmd. */
#include "consensus/fsm/move_cmd.h"
#include "consensus/fsm/move_queue.h"
#include "log/segment/frame.h"
#include "log/store/row_format.h"

#define ROW_VALUE_BYTES_MAX (60u << 10)

#define TABLE "consensus/fsm/move_cmd.tbl"
#include "base/codec/schema_define.inc"

void move_cmd_encode(struct buf *out, const struct move_cmd *c)
{
	buf_u8(out, SYSTEM_CMD_MOVE);
	move_cmd_put(out, c);
}

void row_name_put(struct buf *out, unsigned table, const void *key, unsigned key_len)
{
	buf_u8(out, (uint8_t)table);
	buf_lv(out, key, key_len);
}

static void row_name_get(struct moved_row *row, struct cursor *in)
{
	size_t len = 0;

	*row = (struct moved_row){ .table = cursor_u8(in) };
	row->key = cursor_lv(in, ROW_KEY_MAX, &len);
	row->key_len = (unsigned)len;
	in->bad |= row->table >= ROW_TABLES;
}

bool row_name_next(struct moved_row *row, struct cursor *in)
{
	if (!cursor_left(in))
		return false;
	row_name_get(row, in);
	return !in->bad;
}

static bool get_record(struct chunk_item *item, struct cursor *in)
{
	struct record *record = &item->record;

	if (item->type >= ITEM_COPY) {
		*record = item->large_copy;
		record_apply_difference(record, in);
	} else if (record_decode(record, in)) {
		return false;
	} else if (record_is_large_copy(record)) {
		item->large_copy = *record;
	}
	return record->flags & RECORD_MOVED && record->key && record->n &&
	       record->first_lamport < LAMPORT_MAX;
}

bool chunk_item_next(struct chunk_item *item, struct cursor *in)
{
	size_t len = 0;

	if (!cursor_left(in))
		return false;
	item->type = (enum chunk_item_type)cursor_u8(in);
	switch (item->type) {
	case ITEM_ROW:
		row_name_get(&item->row, in);
		item->row.value = cursor_lv(in, ROW_VALUE_BYTES_MAX, &len);
		item->row.len = (uint32_t)len;
		break;
	case ITEM_DELETED_ROW:
		row_name_get(&item->row, in);
		break;
	case ITEM_RECORD:
	case ITEM_PENDING_RECORD:
	case ITEM_COPY:
	case ITEM_PENDING_COPY:
		if (!get_record(item, in))
			in->bad = true;
		break;
	default:
		in->bad = true;
	}
	return !in->bad;
}

static bool operation_is_valid(const struct move_cmd *c)
{
	struct cursor in = cursor_of(c->data.data, c->data.len);
	struct chunk_item item = { 0 };
	unsigned records = 0;
	size_t len;

	switch ((enum move_op)c->op) {
	case MOVE_OP_START:
	case MOVE_OP_OPEN:
		return c->data.len == sizeof(struct slot_set) && c->source < SHARDS_MAX &&
		       c->target < SHARDS_MAX && c->source != c->target;
	case MOVE_OP_ADD:
	case MOVE_OP_CHECK:
		return c->data.len == sizeof(struct slot_set);
	case MOVE_OP_CHUNK:
		cursor_lv(&in, COPY_POSITION_MAX, &len);
		while (chunk_item_next(&item, &in))
			records += item.type >= ITEM_RECORD;
		return !in.bad && records <= CHUNK_RECORDS_MAX;
	case MOVE_OP_PURGE:
		while (row_name_next(&item.row, &in))
			continue;
		return !in.bad;
	case MOVE_OP_REPORT:
		return !c->data.len && c->phase <= MOVE_CANCELLED;
	case MOVE_OP_CANCEL:
	case MOVE_OP_ADVANCE:
	case MOVE_OP_TRIM_CHANGES:
	case MOVE_OP_ERASE:
	case MOVE_OP_ERASE_SENT:
		return !c->data.len;
	}
	return false;
}

bool move_cmd_decode(struct move_cmd *c, const uint8_t *p, size_t n)
{
	return n && p[0] == SYSTEM_CMD_MOVE && move_cmd_get(c, p + 1, n - 1) &&
	       operation_is_valid(c);
}
