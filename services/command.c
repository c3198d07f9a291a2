/* Encodes and decodes the commands of a shard's services, and the result of a send.
 *
 * A send is the byte CMD_SEND and these fields ("lv" is a varint length and that many bytes):
 *
 *   to u64, from u64, device varint, part u8, class u8; flags, ttl, seq, after, seen varints;
 *   message ID 16, [part 1: source shard, offset, Lamport timestamp varints],
 *   [to a group: its epoch varint], headers lv, body lv */
#include "services/command.h"
#include "base/cursor.h"
#include "base/proto/message_class.h"
#include "services/service.h"

/* The registries of this directory repeat the numbers that the consensus layer reserves. */
#define ASSERT_SAME(a, b) static_assert((int)(a) == (int)(b), #a " must equal " #b)
ASSERT_SAME(ST_OK, FSM_OK);
ASSERT_SAME(ST_SETTLED, FSM_OBSOLETE);
ASSERT_SAME(ST_EXISTS, FSM_EXISTS);
ASSERT_SAME(ST_BAD_REQUEST, FSM_BAD_REQUEST);
ASSERT_SAME(ST_NOT_FOUND, FSM_NOT_FOUND);
ASSERT_SAME(ST_HELD, FSM_HELD);
ASSERT_SAME(ST_CHANGED, FSM_CHANGED);
ASSERT_SAME(ST_WRONG_STATE, FSM_WRONG_STATE);
ASSERT_SAME(T_CLUSTER_META, SYSTEM_TABLE_META);
ASSERT_SAME(T_NODE, SYSTEM_TABLE_NODE);
ASSERT_SAME(T_RETENTION_POLICY, SYSTEM_TABLE_RETAIN);

static const struct {
	int http;
	const char *problem, *title;
} statuses[] = {
#define X(name, num, http, problem, title) [num] = { http, problem, title },
#include "services/status.tbl"
#undef X
};
#define N_STATUSES (int)(sizeof statuses / sizeof statuses[0])

/* Status numbers are not contiguous. */
static bool status_is_defined(int st)
{
	return st >= 0 && st < N_STATUSES && statuses[st].problem;
}

const char *status_problem(int st)
{
	return status_is_defined(st) ? statuses[st].problem : "internal";
}

const char *status_title(int st)
{
	return status_is_defined(st) ? statuses[st].title : "Internal error";
}

int status_http(int st)
{
	return status_is_defined(st) ? statuses[st].http : 500;
}

static void send_encode(struct buf *out, const struct cmd_send *s)
{
	uint8_t *p = buf_extend(out, 16);

	put_u64(p, s->to);
	put_u64(p + 8, s->from);
	buf_varint(out, s->device);
	buf_varint(out, s->device_epoch);
	buf_u8(out, s->part);
	buf_u8(out, s->cls);
	buf_varint(out, s->flags);
	buf_varint(out, s->ttl);
	buf_varint(out, s->seq);
	buf_varint(out, s->after);
	buf_varint(out, s->seen);
	buf_put(out, s->mid, 16);
	if (s->part) {
		buf_varint(out, s->origin_shard);
		buf_varint(out, s->origin_offset);
		buf_varint(out, s->origin_lamport);
	}
	if (chat_is_group(s->to))
		buf_varint(out, s->group_epoch);
	buf_lv(out, s->headers, s->headers_len);
	buf_lv(out, s->body, s->body_len);
}

struct cmd system_command(const struct system_cmd *c, struct buf *out)
{
	system_cmd_encode(out, c);
	return (struct cmd){ .type = CMD_SYSTEM,
			     .bytes = out->data,
			     .bytes_len = (uint32_t)out->len };
}

void cmd_encode(struct buf *out, const struct cmd *c)
{
	if (c->type == CMD_SEND) {
		buf_u8(out, CMD_SEND);
		send_encode(out, &c->send);
	} else {
		buf_put(out, c->bytes, c->bytes_len);
	}
}

static int send_decode(struct cmd_send *s, struct cursor *c, struct err *e)
{
	size_t n;

	s->to = cursor_u64(c);
	s->from = cursor_u64(c);
	s->device = cursor_varint32(c);
	s->device_epoch = cursor_varint32(c);
	s->part = cursor_u8(c);
	s->cls = cursor_u8(c);
	s->flags = cursor_varint32(c);
	s->ttl = (uint32_t)cursor_varint_max(c, TTL_MAX_S);
	s->seq = cursor_varint_max(c, U53_MAX);
	s->after = cursor_varint_max(c, U53_MAX);
	s->seen = cursor_varint_max(c, U53_MAX);
	cursor_copy(c, s->mid, 16);
	if (s->part) {
		s->origin_shard = cursor_varint32(c);
		s->origin_offset = cursor_varint_max(c, U53_MAX);
		s->origin_lamport = cursor_varint_max(c, U53_MAX);
	}
	if (chat_is_group(s->to))
		s->group_epoch = cursor_varint32(c);
	s->headers = cursor_lv(c, RECORD_HEADERS_MAX, &n);
	s->headers_len = (uint32_t)n;
	s->body = cursor_lv(c, BODY_MAX, &n);
	s->body_len = (uint32_t)n;
	if (c->bad)
		return err_set(e, ERR_FORMAT,
			       "cannot decode send: truncated, or a field exceeds its limit");
	if (!s->to || !s->from || !s->device || !s->seq || s->part > 1 || s->cls > CLASS_EVENT ||
	    s->after >= s->seq || (s->part == 1 && s->to != s->from))
		return err_set(e, ERR_FORMAT,
			       "cannot decode send: invalid to, from, device, seq, after, "
			       "part or class");
	if (chat_is_group(s->to) &&
	    (chat_is_group(s->from) || s->headers_len || s->cls > CLASS_CALL))
		return err_set(e, ERR_FORMAT,
			       "cannot decode group send: invalid sender, keys or class");
	return 0;
}

int cmd_decode(struct cmd *c, const uint8_t *p, size_t n, struct err *e)
{
	struct cursor in = cursor_of(p, n);
	int rv = 0;

	memset(c, 0, sizeof *c);
	c->type = (enum cmd_type)cursor_u8(&in);
	switch (c->type) {
	case CMD_OPERATION:
		c->bytes = p;
		c->bytes_len = (uint32_t)n;
		return 0;
	case CMD_SEND:
		rv = send_decode(&c->send, &in, e);
		break;
	default:
		return err_set(e, ERR_FORMAT, "unknown command type %d", (int)c->type);
	}
	if (rv)
		return rv;
	if (!cursor_done(&in))
		return err_set(e, ERR_FORMAT,
			       "cannot decode command type %d: wrong length or field out of range",
			       (int)c->type);
	return 0;
}

void send_result_encode(struct buf *out, const struct send_result *r)
{
	if (r->status == ST_OK) {
		buf_u8(out, r->dup);
		buf_varint(out, r->shard);
		buf_varint(out, r->lamport);
		buf_varint(out, r->stamp);
		buf_varint(out, r->offset);
		buf_varint(out, r->time_ms);
		buf_varint(out, r->n);
		buf_varint(out, r->copy_bytes);
	} else if (r->status != ST_DEVICE_MISMATCH && r->status != ST_DEVICE_STALE) {
		buf_varint(out, r->retry_ms);
		buf_varint(out, r->limit);
		buf_varint(out, r->group_epoch);
		buf_varint(out, r->ack_shard);
	}
}

struct send_result send_result_decode(int err, const struct fsm_result *result)
{
	struct send_result r = { .status = err ? err : result->status };
	struct cursor in;

	if (err || r.status == ST_DEVICE_MISMATCH || r.status == ST_DEVICE_STALE)
		return r;
	in = cursor_of(result->data, result->len);
	if (r.status == ST_OK) {
		r.dup = cursor_u8(&in);
		r.shard = cursor_varint32(&in);
		r.lamport = cursor_varint(&in);
		r.stamp = cursor_varint(&in);
		r.offset = cursor_varint(&in);
		r.time_ms = cursor_varint(&in);
		r.n = cursor_varint(&in);
		r.copy_bytes = cursor_varint(&in);
	} else if (result->len) { /* a send that did not reach the shard has only a status */
		r.retry_ms = cursor_varint(&in);
		r.limit = cursor_varint32(&in);
		r.group_epoch = cursor_varint32(&in);
		r.ack_shard = cursor_varint32(&in);
	}
	return in.bad ? (struct send_result){ .status = ERR_UNKNOWN_OUTCOME } : r;
}
