/* Encodes and decodes the commands, queries and results of the services.
 *
 * A command is a type byte followed by these fields ("lv" is a varint length and that many
 * bytes). consensus/fsm/cmd.c describes the system commands.
 *
 *   ACCOUNT_ADD, DEVICE_ADD   account u64
 *   DEVICE_REMOVE             account u64, device varint
 *   CURSOR                    account u64, device varint, cursor varint
 *   RETAIN (HOLD, ERASE)      op u8, account u64, [HOLD: enabled u8]
 *   SEND                      to u64, from u64, device varint, part u8, class u8;
 *                             flags, ttl, seq, after, seen varints; message ID 16,
 *                             [part 1: source shard, offset, Lamport timestamp varints],
 *                             [to a group: its epoch varint],
 *                             headers lv, body lv
 *   types in service.tbl      account u64, device varint, bytes lv */
#include "base/assert.h"
#include "base/cursor.h"
#include "base/proto/message_class.h"
#include "services/command.h"
#include "services/service.h"

/* The registries of this directory repeat the numbers that the consensus layer reserves. */
#define ASSERT_SAME(a, b) _Static_assert((int)(a) == (int)(b), #a " must equal " #b)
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

/* Returns true for the system commands that struct cmd carries in encoded form, in `bytes`. */
static bool is_opaque(enum system_cmd_type type)
{
	return type == SYSTEM_CMD_SHARD_ADD || type == SYSTEM_CMD_INHERIT;
}

static struct cmd from_system_cmd(const struct system_cmd *s)
{
	return (struct cmd){ .type = (enum cmd_type)s->type,
			     .shards = s->shards,
			     .level = s->level,
			     .retain = s->retain,
			     .node = s->node,
			     .bytes = s->bytes,
			     .bytes_len = s->bytes_len };
}

static void encode_system_cmd(struct buf *out, const struct cmd *c)
{
	struct system_cmd s = { .type = (enum system_cmd_type)c->type,
				.shards = c->shards,
				.level = c->level,
				.retain = c->retain,
				.node = c->node,
				.bytes = c->bytes,
				.bytes_len = c->bytes_len };

	if (is_opaque(s.type))
		buf_put(out, c->bytes, c->bytes_len);
	else
		system_cmd_encode(out, &s);
}

static int decode_system_cmd(struct cmd *c, const uint8_t *p, size_t n, struct err *e)
{
	struct system_cmd s;
	int rv = system_cmd_decode(&s, p, n, e);

	*c = from_system_cmd(&s);
	if (is_opaque(s.type)) {
		c->bytes = p;
		c->bytes_len = (uint32_t)n;
	}
	return rv;
}

struct cmd cmd_set_node(enum node_op op, const struct node_row *m)
{
	struct system_cmd s = system_cmd_set_node(op, m);

	return from_system_cmd(&s);
}

void dedupe_result_put(struct buf *out, const struct dedupe_result *r)
{
	buf_u64(out, r->from);
	buf_varint(out, r->device);
	buf_varint(out, r->id);
	buf_varint(out, r->offset);
	buf_put(out, r->mid, 16);
	buf_varint(out, r->lamport);
	buf_varint(out, r->stamp);
	buf_varint(out, r->time_ms);
	buf_varint(out, r->n);
}

void cmd_encode(struct buf *out, const struct cmd *c)
{
	const uint8_t prefix[2] = { (uint8_t)c->type, (uint8_t)c->retain.op };

	if (c->type == CMD_OPERATION) {
		buf_put(out, c->bytes, c->bytes_len);
		return;
	}
	if (cmd_is_system(prefix, sizeof prefix)) {
		encode_system_cmd(out, c);
		return;
	}
	buf_u8(out, (uint8_t)c->type);
	switch ((int)c->type) {
	case CMD_ACCOUNT_ADD:
	case CMD_DEVICE_ADD:
		buf_u64(out, c->account);
		break;
	case CMD_DEVICE_REMOVE:
		buf_u64(out, c->account);
		buf_varint(out, c->device);
		break;
	case CMD_CURSOR:
		buf_u64(out, c->account);
		buf_varint(out, c->device);
		buf_varint(out, c->cursor);
		break;
	case CMD_SEND:
		send_encode(out, &c->send);
		break;
	case CMD_RETAIN:
		buf_u8(out, (uint8_t)c->retain.op);
		buf_u64(out, c->account);
		if (c->retain.op == RETAIN_HOLD)
			buf_u8(out, c->hold);
		break;
	}
}

static int send_decode(struct cmd_send *s, struct cursor *c, struct err *e)
{
	const uint8_t *mid;
	size_t n;

	s->to = cursor_u64(c);
	s->from = cursor_u64(c);
	s->device = (uint32_t)cursor_varint_max(c, UINT32_MAX);
	s->part = cursor_u8(c);
	s->cls = cursor_u8(c);
	s->flags = (uint32_t)cursor_varint_max(c, UINT32_MAX);
	s->ttl = (uint32_t)cursor_varint_max(c, TTL_MAX_S);
	s->seq = cursor_varint_max(c, U53_MAX);
	s->after = cursor_varint_max(c, U53_MAX);
	s->seen = cursor_varint_max(c, U53_MAX);
	mid = cursor_bytes(c, 16);
	if (mid)
		memcpy(s->mid, mid, 16);
	if (s->part) {
		s->origin_shard = (uint32_t)cursor_varint_max(c, UINT32_MAX);
		s->origin_offset = cursor_varint_max(c, U53_MAX);
		s->origin_lamport = cursor_varint_max(c, U53_MAX);
	}
	if (chat_is_group(s->to))
		s->group_epoch = (uint32_t)cursor_varint_max(c, UINT32_MAX);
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

int dedupe_result_get(struct dedupe_result *r, struct cursor *c)
{
	const uint8_t *p;

	r->from = cursor_u64(c);
	r->device = (uint32_t)cursor_varint_max(c, UINT32_MAX);
	r->id = cursor_varint(c);
	r->offset = cursor_varint(c);
	p = cursor_bytes(c, 16);
	if (p)
		memcpy(r->mid, p, 16);
	r->lamport = cursor_varint_max(c, U53_MAX);
	r->stamp = cursor_varint_max(c, U53_MAX);
	r->time_ms = cursor_varint(c);
	r->n = cursor_varint_max(c, U53_MAX);
	return c->bad ? ERR_FORMAT : 0;
}

static void account_retention_decode(struct cmd *c, struct cursor *in)
{
	uint8_t hold = 0;

	c->retain.op = cursor_u8(in);
	c->account = cursor_u64(in);
	if (c->retain.op == RETAIN_HOLD)
		hold = cursor_u8(in);
	c->hold = hold;
	in->bad |= c->retain.op > RETAIN_ERASE || hold > 1;
}

int cmd_decode(struct cmd *c, const uint8_t *p, size_t n, struct err *e)
{
	struct cursor in = cursor_of(p, n);
	int rv = 0;

	if (cmd_is_system(p, n))
		return decode_system_cmd(c, p, n, e);
	memset(c, 0, sizeof *c);
	c->type = (enum cmd_type)cursor_u8(&in);
	switch (c->type) {
	case CMD_OPERATION:
		c->bytes = p;
		c->bytes_len = (uint32_t)n;
		return 0;
	case CMD_ACCOUNT_ADD:
	case CMD_DEVICE_ADD:
		c->account = cursor_u64(&in);
		break;
	case CMD_DEVICE_REMOVE:
		c->account = cursor_u64(&in);
		c->device = (uint32_t)cursor_varint_max(&in, UINT32_MAX);
		break;
	case CMD_CURSOR:
		c->account = cursor_u64(&in);
		c->device = (uint32_t)cursor_varint_max(&in, UINT32_MAX);
		c->cursor = cursor_varint_max(&in, U53_MAX);
		break;
	case CMD_SEND:
		rv = send_decode(&c->send, &in, e);
		break;
	case CMD_RETAIN:
		account_retention_decode(c, &in);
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
	if (c->type != CMD_SEND && !c->account)
		return err_set(e, ERR_FORMAT, "cannot decode command: the account ID is 0");
	return 0;
}

void query_encode(struct buf *out, const struct query *q)
{
	buf_u8(out, (uint8_t)q->type);
	buf_u64(out, q->account);
	buf_varint(out, q->device);
	buf_varint(out, q->from);
	buf_u8(out, q->back);
	buf_varint(out, q->limit);
	buf_varint(out, q->max_bytes);
	if (q->key_len)
		buf_lv(out, q->key, q->key_len);
}

static bool query_known(enum query_type type)
{
	switch ((int)type) {
	case QUERY_ACCOUNT:
	case QUERY_PAGE:
	case QUERY_NODES:
	case QUERY_READ_INDEX:
	case QUERY_MOVES:
	case QUERY_POLICIES:
#define X(NAME, number, level) case QUERY_##NAME:
#include "services/service.tbl"
#undef X
		return true;
	}
	return false;
}

bool query_parse(struct query *q, const uint8_t *p, size_t n)
{
	struct cursor in = cursor_of(p, n);
	const uint8_t *key;
	size_t key_len;
	uint8_t back;

	memset(q, 0, sizeof *q);
	q->type = (enum query_type)cursor_u8(&in);
	q->account = cursor_u64(&in);
	q->device = (uint32_t)cursor_varint_max(&in, UINT32_MAX);
	q->from = cursor_varint(&in);
	back = cursor_u8(&in);
	q->back = back;
	q->limit = (uint32_t)cursor_varint_max(&in, UINT32_MAX);
	q->max_bytes = (uint32_t)cursor_varint_max(&in, UINT32_MAX);
	if (cursor_left(&in)) {
		key = cursor_lv(&in, QUERY_KEY_MAX, &key_len);
		in.bad |= !key_len;
		if (!in.bad)
			memcpy(q->key, key, key_len);
		q->key_len = (uint8_t)key_len;
	}
	return cursor_done(&in) && back <= 1 && query_known(q->type);
}

int query_decode(struct query *q, const uint8_t *p, size_t n, struct err *e)
{
	if (!query_parse(q, p, n) || q->from > U53_MAX || q->limit > QUERY_LIMIT_MAX ||
	    q->max_bytes > QUERY_BYTES_MAX || (q->key_len && q->type <= QUERY_READ_INDEX) ||
	    (!q->account != (q->type == QUERY_NODES || q->type == QUERY_READ_INDEX ||
			     q->type == QUERY_MOVES || q->type == QUERY_POLICIES)))
		return err_set(e, ERR_FORMAT, "cannot decode query: wrong length or invalid field");
	return 0;
}

/* A result carries device numbers up to this one as a bit mask. */
#define DEVICE_BITS 32

static uint32_t device_mask(const struct result *r)
{
	uint32_t bits = 0, i;

	for (i = 0; i < DEVICES_MAX; i++)
		if (r->devices[i] && r->devices[i] <= DEVICE_BITS)
			bits |= 1u << (r->devices[i] - 1);
	return bits;
}

/* Higher device numbers go into the result's data, as u32 each. Older versions ignore the data
 * when n_records is 0. */
static void append_high_devices(struct buf *out, const struct result *r)
{
	uint32_t i;

	for (i = 0; i < DEVICES_MAX; i++)
		if (r->devices[i] > DEVICE_BITS)
			buf_u32(out, r->devices[i]);
}

static bool devices_decode(struct result *r, uint64_t bits)
{
	struct cursor in = cursor_of(r->records, r->records_len);
	uint32_t n = 0, i, d, last = DEVICE_BITS;

	for (i = 0; bits >> i; i++) {
		if (!(bits >> i & 1))
			continue;
		if (n == DEVICES_MAX)
			return false;
		r->devices[n++] = i + 1;
	}
	if (!r->n_devices || r->n_records || !r->records_len)
		return true;
	while (cursor_left(&in)) {
		d = cursor_u32(&in);
		if (in.bad || d <= last || n == DEVICES_MAX)
			return false;
		r->devices[n++] = last = d;
	}
	r->records = NULL;
	r->records_len = 0;
	return true;
}

void result_pack(struct fsm_result *out, const struct result *r, struct buf *data)
{
	const uint64_t values[RESULT_VALUES] = {
		r->dup,		r->lamport,   r->stamp,	    r->offset,	     r->time_ms, r->n,
		r->shard,	r->device,    r->inbox_end, r->inbox_oldest, r->cursor,	 r->epoch,
		device_mask(r), r->n_devices, r->n_records, r->complete,     r->next,
	};

	out->status = r->status;
	memcpy(out->value, values, sizeof values);
	if (!r->records_len)
		append_high_devices(data, r);
}

bool result_unpack(struct result *r, const struct fsm_result *in)
{
	const uint64_t *v = in->value;

	*r = (struct result){
		.status = in->status,
		.dup = v[0],
		.lamport = v[1],
		.stamp = v[2],
		.offset = v[3],
		.time_ms = v[4],
		.n = v[5],
		.shard = (uint32_t)v[6],
		.device = (uint32_t)v[7],
		.inbox_end = v[8],
		.inbox_oldest = v[9],
		.cursor = v[10],
		.epoch = (uint32_t)v[11],
		.n_devices = (uint32_t)v[13],
		.n_records = (uint32_t)v[14],
		.complete = v[15],
		.next = v[16],
		.records = in->data,
		.records_len = in->len,
	};
	return v[12] <= UINT32_MAX && devices_decode(r, v[12]);
}

void result_encode(struct buf *out, const struct result *r)
{
	struct buf devices = BUF_INIT;
	struct fsm_result packed;

	result_pack(&packed, r, &devices);
	packed.data = devices.len ? devices.data : r->records;
	packed.len = devices.len ? devices.len : r->records_len;
	fsm_result_encode(out, &packed);
	buf_release(&devices);
}

int result_decode(struct result *r, const uint8_t *p, size_t n, struct err *e)
{
	struct fsm_result packed;
	int rv = fsm_result_decode(&packed, p, n, e);

	if (!rv && !result_unpack(r, &packed))
		return err_set(e, ERR_FORMAT, "cannot decode result: invalid device list");
	return rv;
}
