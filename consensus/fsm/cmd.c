/* Encodes and decodes system commands, results and records.
 *
 * A system command is a type byte followed by these fields ("lv" is a varint length and that
 * many bytes):
 *
 *   META_INIT     shards, level varints; any number of struct bootstrap_node (node_row.tbl)
 *   FEATURE       level varint
 *   NODE_SET      struct cmd_node (node_row.tbl)
 *   REVOKE        struct cmd_revoke (node_row.tbl)
 *   REPLICA_MOVE  struct replica_move (node_row.tbl)
 *   SHARD_ADD     shard, number of voters varints; per voter: node ID varint, disk ID 16
 *   POLICY        struct retention_policy (cmd.tbl)
 *   RETAIN        op u8, then:
 *     TRIM        base, end, epoch varints
 *     DEAD        base, end, epoch, generation, block varints; bitmap lv
 *     COMPACT     base, end, epoch, generation varints
 *     ROLL        nothing
 *     SUMMARIES   end varint, summaries lv
 *     TTL         milliseconds, varint; likewise MINIMUM and CONSUMER_HOLD
 *     EXPIRE      as TRIM
 *     DISTRIBUTED version, epoch varints
 *     ERASURE     key, held key, end varints
 *   MOVE          see move_cmd.c
 *
 * A result is a status varint and the data lv. */
#include "consensus/fsm/cmd.h"
#include "consensus/fsm/move_cmd.h"

#include <string.h>

#define TABLE "consensus/fsm/cmd.tbl"
#include "base/codec/schema_define.inc"
#include "log/tier/object.h"

bool cmd_is_system(const uint8_t *p, size_t n)
{
	if (!n)
		return false;
	switch ((enum system_cmd_type)p[0]) {
	case SYSTEM_CMD_META_INIT:
	case SYSTEM_CMD_FEATURE:
	case SYSTEM_CMD_NODE_SET:
	case SYSTEM_CMD_REVOKE:
	case SYSTEM_CMD_REPLICA_MOVE:
	case SYSTEM_CMD_RETAIN:
	case SYSTEM_CMD_MOVE:
	case SYSTEM_CMD_SHARD_ADD:
	case SYSTEM_CMD_POLICY:
		return true;
	}
	return false;
}

static void retain_encode(struct buf *out, const struct cmd_retain *r)
{
	buf_u8(out, (uint8_t)r->op);
	switch (r->op) {
	case RETAIN_TRIM:
	case RETAIN_EXPIRE:
	case RETAIN_DEAD:
	case RETAIN_COMPACT:
		buf_varint(out, r->base);
		buf_varint(out, r->end);
		buf_varint(out, r->epoch);
		if (r->op == RETAIN_TRIM)
			buf_varint(out, r->newest_ms);
		if (r->op == RETAIN_DEAD || r->op == RETAIN_COMPACT)
			buf_varint(out, r->gen);
		if (r->op == RETAIN_DEAD) {
			buf_varint(out, r->block);
			buf_lv(out, r->bytes, r->bytes_len);
		}
		break;
	case RETAIN_ROLL:
		break;
	case RETAIN_COLD:
		buf_varint(out, r->end);
		break;
	case RETAIN_UPLOAD:
	case RETAIN_UPLOADED:
		buf_lv(out, r->bytes, r->bytes_len);
		break;
	case RETAIN_SUMMARIES:
		buf_varint(out, r->end);
		buf_varint(out, r->epoch);
		buf_lv(out, r->bytes, r->bytes_len);
		break;
	case RETAIN_TTL:
	case RETAIN_MINIMUM:
	case RETAIN_CONSUMER_HOLD:
		buf_varint(out, r->ttl_ms);
		break;
	case RETAIN_DISTRIBUTED:
		buf_varint(out, r->version);
		buf_varint(out, r->epoch);
		break;
	case RETAIN_ERASURE:
		buf_varint(out, r->key);
		buf_varint(out, r->held_key);
		buf_varint(out, r->end);
		break;
	}
}

static void shard_encode(struct buf *out, const struct cmd_shard *s)
{
	buf_varint(out, s->shard);
	buf_varint(out, s->n_voters);
	for (unsigned i = 0; i < s->n_voters; i++) {
		buf_varint(out, s->voters[i].node);
		buf_put(out, s->voters[i].disk_id, 16);
	}
}

void system_cmd_encode(struct buf *out, const struct system_cmd *c)
{
	buf_u8(out, (uint8_t)c->type);
	switch (c->type) {
	case SYSTEM_CMD_META_INIT:
		buf_varint(out, c->shards);
		buf_varint(out, c->level);
		buf_put(out, c->nodes.data, c->nodes.len);
		break;
	case SYSTEM_CMD_FEATURE:
		buf_varint(out, c->level);
		break;
	case SYSTEM_CMD_NODE_SET:
		cmd_node_put(out, &c->node);
		break;
	case SYSTEM_CMD_REVOKE:
		cmd_revoke_put(out, &c->revoke);
		break;
	case SYSTEM_CMD_REPLICA_MOVE:
		replica_move_put(out, &c->replica_move);
		break;
	case SYSTEM_CMD_SHARD_ADD:
		shard_encode(out, &c->added);
		break;
	case SYSTEM_CMD_POLICY:
		retention_policy_put(out, &c->policy);
		break;
	case SYSTEM_CMD_RETAIN:
		retain_encode(out, &c->retain);
		break;
	case SYSTEM_CMD_MOVE:
		buf_put(out, c->bytes + 1, c->bytes_len - 1);
		break;
	}
}

static void retain_decode(struct cmd_retain *r, struct cursor *in)
{
	size_t n = 0;

	r->raw = in->p;
	r->op = cursor_u8(in);
	switch (r->op) {
	case RETAIN_TRIM:
	case RETAIN_EXPIRE:
	case RETAIN_DEAD:
	case RETAIN_COMPACT:
		r->base = cursor_varint_max(in, U53_MAX);
		r->end = cursor_varint_max(in, U53_MAX);
		r->epoch = cursor_varint_max(in, U53_MAX);
		if (r->op == RETAIN_TRIM)
			r->newest_ms = cursor_varint_max(in, U53_MAX);
		if (r->op == RETAIN_DEAD || r->op == RETAIN_COMPACT)
			r->gen = (uint32_t)cursor_varint_max(in, INT32_MAX);
		if (r->op == RETAIN_DEAD) {
			r->block = (uint32_t)cursor_varint_max(in, INT32_MAX);
			r->bytes = cursor_lv(in, RETAIN_BITS_MAX, &n);
			in->bad |= !n;
		}
		in->bad |= r->base >= r->end;
		break;
	case RETAIN_ROLL:
		break;
	case RETAIN_COLD:
		r->end = cursor_varint_max(in, U53_MAX);
		break;
	case RETAIN_UPLOAD:
	case RETAIN_UPLOADED:
		r->bytes = cursor_lv(in, sizeof(struct tier_object), &n);
		break;
	case RETAIN_SUMMARIES:
		r->end = cursor_varint_max(in, U53_MAX);
		r->epoch = cursor_varint_max(in, U53_MAX);
		r->bytes = cursor_lv(in, RETAIN_SUMMARIES_MAX, &n);
		break;
	case RETAIN_TTL:
		r->ttl_ms = cursor_varint_max(in, TTL_MAX_S * 1000ull);
		in->bad |= r->ttl_ms < RETAIN_TTL_MIN_MS;
		break;
	case RETAIN_MINIMUM:
	case RETAIN_CONSUMER_HOLD:
		r->ttl_ms = cursor_varint_max(in, RETAIN_KEEP_MAX_S * 1000ull);
		break;
	case RETAIN_DISTRIBUTED:
		r->version = cursor_varint_max(in, U53_MAX);
		r->epoch = cursor_varint_max(in, UINT32_MAX);
		break;
	case RETAIN_ERASURE:
		r->key = cursor_varint(in);
		r->held_key = cursor_varint(in);
		r->end = cursor_varint_max(in, U53_MAX);
		break;
	default:
		in->bad = true;
	}
	r->bytes_len = (uint32_t)n;
	r->raw_len = in->bad ? 0 : (uint32_t)(in->p - r->raw);
}

static void shard_decode(struct cmd_shard *s, struct cursor *in)
{
	s->shard = (uint32_t)cursor_varint_max(in, SHARDS_MAX - 1);
	s->n_voters = (unsigned)cursor_varint_max(in, SHARD_VOTERS_MAX);
	in->bad |= !s->n_voters;
	for (unsigned i = 0; i < s->n_voters && !in->bad; i++) {
		uint16_t node = (uint16_t)cursor_varint_max(in, NODE_ID_MAX);

		in->bad |= !node;
		for (unsigned k = 0; k < i; k++)
			in->bad |= s->voters[k].node == node;
		s->voters[i].node = node;
		cursor_copy(in, s->voters[i].disk_id, 16);
	}
}

static void meta_init_decode(struct system_cmd *c, struct cursor *in)
{
	struct bootstrap_node node;
	struct bytes rest;

	c->shards = (uint32_t)cursor_varint_max(in, SHARDS_MAX);
	c->level = (uint32_t)cursor_varint_max(in, FEATURE_LEVEL_MAX);
	in->bad |= !c->shards || !c->level;
	rest = c->nodes = bytes_of(in->p, cursor_left(in));
	while (rest.len && !in->bad)
		in->bad = !bootstrap_node_next(&rest, &node) ||
			  !node_address_valid(node.address, strlen(node.address));
	in->p = in->end;
}

int system_cmd_decode(struct system_cmd *c, const uint8_t *p, size_t n, struct err *e)
{
	struct cursor in = cursor_of(p, n);

	*c = (struct system_cmd){ .type = (enum system_cmd_type)cursor_u8(&in) };
	switch (c->type) {
	case SYSTEM_CMD_META_INIT:
		meta_init_decode(c, &in);
		break;
	case SYSTEM_CMD_FEATURE:
		c->level = (uint32_t)cursor_varint_max(&in, FEATURE_LEVEL_MAX);
		in.bad |= !c->level;
		break;
	case SYSTEM_CMD_NODE_SET:
		in.bad = !cmd_node_get(&c->node, p + 1, n - 1) || !node_row_valid(&c->node.row);
		in.p = in.end;
		break;
	case SYSTEM_CMD_REVOKE:
		in.bad = !cmd_revoke_get(&c->revoke, p + 1, n - 1);
		in.p = in.end;
		break;
	case SYSTEM_CMD_REPLICA_MOVE:
		in.bad = !replica_move_get(&c->replica_move, p + 1, n - 1);
		in.p = in.end;
		break;
	case SYSTEM_CMD_SHARD_ADD:
		shard_decode(&c->added, &in);
		break;
	case SYSTEM_CMD_POLICY:
		in.bad = !retention_policy_get(&c->policy, p + 1, n - 1);
		in.p = in.end;
		break;
	case SYSTEM_CMD_RETAIN:
		retain_decode(&c->retain, &in);
		break;
	case SYSTEM_CMD_MOVE:
		c->bytes = p;
		c->bytes_len = (uint32_t)n;
		if (move_cmd_decode(&(struct move_cmd){ 0 }, p, n))
			return 0;
		in.bad = true;
		break;
	default:
		in.bad = true;
	}
	if (!cursor_done(&in))
		return err_set(e, ERR_FORMAT,
			       "cannot decode command type %d: wrong length or field out of range",
			       (int)c->type);
	return 0;
}

void fsm_result_encode(struct buf *out, const struct fsm_result *r)
{
	buf_varint(out, (uint64_t)r->status);
	buf_lv(out, r->data, r->len);
}

int fsm_result_decode(struct fsm_result *r, const uint8_t *p, size_t n, struct err *e)
{
	struct cursor in = cursor_of(p, n);

	r->status = (int)cursor_varint_max(&in, INT32_MAX);
	r->data = cursor_lv(&in, RESULT_DATA_MAX, &r->len);
	if (!cursor_done(&in))
		return err_set(e, ERR_FORMAT,
			       "cannot decode result: wrong length or invalid field");
	return 0;
}

void record_put_wire(struct buf *out, const struct record *r)
{
	uint8_t *p = buf_extend(out, 20);

	p[0] = r->kind;
	p[1] = r->flags;
	p[2] = r->cls;
	p[3] = r->part;
	put_u64(p + 4, r->key);
	put_u64(p + 12, r->sender);
	buf_varint(out, r->device);
	buf_varint(out, r->msg_flags);
	buf_varint(out, r->ttl);
	buf_varint(out, r->offset);
	buf_varint(out, r->time_ms);
	buf_varint(out, r->lamport);
	buf_varint(out, r->n);
	buf_varint(out, r->seq);
	buf_varint(out, r->after);
	buf_put(out, r->mid, 16);
	if (r->flags & RECORD_HAS_SOURCE) {
		buf_varint(out, r->source_shard);
		buf_varint(out, r->source_offset);
		buf_varint(out, r->source_lamport);
	}
	if (r->flags & RECORD_MOVED) {
		buf_varint(out, r->first_shard);
		buf_varint(out, r->first_offset);
		buf_varint(out, r->first_lamport);
		buf_varint(out, r->first_time_ms);
	}
	buf_lv(out, r->headers, r->headers_len);
	buf_lv(out, r->payload, r->payload_len);
}

int record_get_wire(struct record *r, struct cursor *c)
{
	const uint8_t *p = cursor_bytes(c, 20);
	size_t n;

	memset(r, 0, sizeof *r);
	if (!p)
		return ERR_FORMAT;
	r->kind = p[0];
	r->flags = p[1];
	r->cls = p[2];
	r->part = p[3];
	r->key = get_u64(p + 4);
	r->sender = get_u64(p + 12);
	r->device = (uint32_t)cursor_varint_max(c, UINT32_MAX);
	r->msg_flags = (uint32_t)cursor_varint_max(c, UINT32_MAX);
	r->ttl = (uint32_t)cursor_varint_max(c, UINT32_MAX);
	r->offset = cursor_varint(c);
	r->time_ms = cursor_varint(c);
	r->lamport = cursor_varint(c);
	r->n = cursor_varint(c);
	r->seq = cursor_varint(c);
	r->after = cursor_varint(c);
	cursor_copy(c, r->mid, 16);
	if (r->flags & RECORD_HAS_SOURCE) {
		r->source_shard = (uint32_t)cursor_varint_max(c, UINT32_MAX);
		r->source_offset = cursor_varint(c);
		r->source_lamport = cursor_varint(c);
	}
	if (r->flags & RECORD_MOVED) {
		r->first_shard = (uint32_t)cursor_varint_max(c, UINT32_MAX);
		r->first_offset = cursor_varint(c);
		r->first_lamport = cursor_varint(c);
		r->first_time_ms = cursor_varint(c);
	}
	r->headers = cursor_lv(c, RECORD_HEADERS_MAX, &n);
	r->headers_len = (uint32_t)n;
	r->payload = cursor_lv(c, RECORD_PAYLOAD_MAX, &n);
	r->payload_len = (uint32_t)n;
	return c->bad ? ERR_FORMAT : 0;
}
