/* Encodes and decodes the commands and queries of the group service. group.h gives the formats.
 *
 * In a send, `seq` is the device's send counter, `after` is the seq that must precede it, `seen` is
 * the sender's Lamport clock, and `mid` is the message ID. A copy delivers a group's record to the
 * inboxes of members. A notice informs groups that a member's devices changed or that it was
 * erased. The chat_*_get() decoders return false for a malformed command. */
#include "services/chat/group.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/cursor.h"
#include "base/proto/message_class.h"

#include <string.h>

static struct cmd make_command(uint64_t account, uint32_t device, const struct buf *b)
{
	return (struct cmd){ .type = CMD_GROUP,
			     .account = account,
			     .device = device,
			     .bytes = b->data,
			     .bytes_len = (uint32_t)b->len };
}

void chat_send_cmd(struct cmd *c, const struct cmd_send *s, uint32_t group_epoch, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, CHAT_SEND);
	buf_varint(out, group_epoch);
	buf_u64(out, s->from);
	buf_u8(out, s->cls);
	buf_varint(out, s->flags);
	buf_varint(out, s->ttl);
	buf_varint(out, s->seq);
	buf_varint(out, s->after);
	buf_varint(out, s->seen);
	buf_put(out, s->mid, 16);
	buf_lv(out, s->body, s->body_len);
	*c = make_command(s->to, s->device, out);
}

void chat_change_cmd(struct cmd *c, uint64_t group, uint32_t device,
		     const struct chat_change *change, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, CHAT_CHANGE);
	buf_varint(out, change->seen);
	buf_put(out, change->key, 32);
	buf_lv(out, change->bytes, change->len);
	*c = make_command(group, device, out);
}

/* Writes the operation, the identity of the original record, and the position of the preceding
 * command from the same shard, by which the receiver detects a gap. */
static void write_source(struct buf *out, enum chat_op op, const struct chat_copy *copy)
{
	buf_u8(out, (uint8_t)(copy->slot_epoch ? op | CHAT_OP_ROUTED : op));
	if (copy->slot_epoch)
		buf_varint(out, copy->slot_epoch);
	buf_varint(out, copy->source);
	buf_varint(out, copy->epoch);
	buf_varint(out, copy->offset);
	buf_varint(out, copy->lamport);
	buf_varint(out, copy->prev.offset);
	buf_u64(out, copy->prev.member);
}

void chat_copy_cmd(struct cmd *c, uint64_t group, const struct chat_copy *copy, struct buf *out)
{
	buf_clear(out);
	write_source(out, CHAT_COPY, copy);
	buf_u64(out, copy->sender);
	buf_varint(out, copy->device);
	buf_varint(out, copy->seq);
	buf_varint(out, copy->after);
	buf_varint(out, copy->flags);
	buf_varint(out, copy->ttl);
	buf_u8(out, copy->cls);
	buf_u8(out, copy->kind);
	buf_put(out, copy->mid, 16);
	buf_lv(out, copy->members, 8 * (size_t)copy->n_members);
	buf_lv(out, copy->headers, copy->headers_len);
	buf_lv(out, copy->body, copy->body_len);
	*c = make_command(group, 0, out);
}

void chat_notice_cmd(struct cmd *c, uint64_t account, const struct chat_copy *copy, struct buf *out)
{
	buf_clear(out);
	write_source(out, CHAT_ACCOUNT_NOTICE, copy);
	buf_varint(out, copy->list_epoch);
	buf_lv(out, copy->members, 8 * (size_t)copy->n_members);
	if (copy->flags & CHAT_FLAG_REREGISTERED)
		buf_u8(out, 1);
	*c = make_command(account, 0, out);
}

void chat_fanout_offset_cmd(struct cmd *c, uint64_t offset, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, CHAT_FANOUT_OFFSET);
	buf_varint(out, offset);
	*c = make_command(CHAT_GROUP_BIT, 0, out);
}

void chat_query(struct query *q, enum chat_query_kind kind, uint64_t group, uint64_t account)
{
	memset(q, 0, sizeof *q);
	q->type = QUERY_GROUP;
	q->account = group;
	q->key[0] = (uint8_t)kind;
	put_u64(q->key + 1, account);
	q->key_len = CHAT_QUERY_KEY_LEN;
}

void chat_query_set_lamport(struct query *q, uint64_t lamport)
{
	put_u64(q->key + CHAT_QUERY_KEY_LEN, lamport);
	q->key_len = CHAT_QUERY_KEY_LEN + 8;
}

enum chat_op chat_op(const struct cmd *c)
{
	unsigned op = c->bytes_len ? c->bytes[0] : 0;

	if (op == (CHAT_COPY | CHAT_OP_ROUTED) || op == (CHAT_ACCOUNT_NOTICE | CHAT_OP_ROUTED))
		op -= CHAT_OP_ROUTED;
	return (enum chat_op)op;
}

static struct cursor skip_op(const struct cmd *c)
{
	struct cursor in = cursor_of(c->bytes, c->bytes_len);

	cursor_u8(&in);
	return in;
}

static void read_message_id(uint8_t mid[16], struct cursor *in)
{
	const uint8_t *p = cursor_bytes(in, 16);

	if (p)
		memcpy(mid, p, 16);
}

bool chat_send_get(struct cmd_send *s, uint32_t *group_epoch, const struct cmd *c)
{
	struct cursor in = skip_op(c);
	size_t len;

	memset(s, 0, sizeof *s);
	s->to = c->account;
	s->device = c->device;
	*group_epoch = (uint32_t)cursor_varint_max(&in, UINT32_MAX);
	s->from = cursor_u64(&in);
	s->cls = cursor_u8(&in);
	s->flags = (uint32_t)cursor_varint_max(&in, UINT32_MAX);
	s->ttl = (uint32_t)cursor_varint_max(&in, TTL_MAX_S);
	s->seq = cursor_varint_max(&in, LAMPORT_MAX);
	s->after = cursor_varint_max(&in, LAMPORT_MAX);
	s->seen = cursor_varint_max(&in, LAMPORT_MAX);
	read_message_id(s->mid, &in);
	s->body = cursor_lv(&in, BODY_MAX, &len);
	s->body_len = (uint32_t)len;
	return cursor_done(&in) && chat_is_group(s->to) && s->from && !chat_is_group(s->from) &&
	       s->device && s->seq && s->after < s->seq && s->cls <= CLASS_CALL;
}

bool chat_change_get(struct chat_change *change, const struct cmd *c)
{
	struct cursor in = skip_op(c);

	change->seen = cursor_varint_max(&in, LAMPORT_MAX);
	change->key = cursor_bytes(&in, 32);
	change->bytes = cursor_lv(&in, CMD_BYTES_MAX, &change->len);
	return cursor_done(&in) && chat_is_group(c->account) && c->device && change->len;
}

/* Strictly ascending IDs guarantee that no recipient appears twice. */
static bool members_ascending(const struct chat_copy *copy, uint64_t id_mask)
{
	uint64_t last = 0;
	uint32_t i;

	for (i = 0; i < copy->n_members; i++) {
		uint64_t id = get_u64(copy->members + 8 * i) & id_mask;

		if (id <= last)
			return false;
		last = id;
	}
	return i > 0;
}

bool chat_copy_get(struct chat_copy *copy, const struct cmd *c)
{
	struct cursor in = skip_op(c);
	bool is_notice = chat_op(c) == CHAT_ACCOUNT_NOTICE;
	size_t len;

	memset(copy, 0, sizeof *copy);
	if (c->bytes_len && c->bytes[0] & CHAT_OP_ROUTED) {
		copy->slot_epoch = (uint32_t)cursor_varint_max(&in, UINT32_MAX);
		in.bad |= !copy->slot_epoch;
	}
	copy->source = (uint32_t)cursor_varint_max(&in, SHARDS_MAX - 1);
	copy->epoch = (uint32_t)cursor_varint_max(&in, UINT32_MAX);
	copy->offset = cursor_varint_max(&in, LAMPORT_MAX);
	copy->lamport = cursor_varint_max(&in, LAMPORT_MAX);
	copy->prev.offset = cursor_varint_max(&in, LAMPORT_MAX);
	copy->prev.member = cursor_u64(&in);
	if (is_notice) {
		copy->list_epoch = (uint32_t)cursor_varint_max(&in, UINT32_MAX);
	} else {
		copy->sender = cursor_u64(&in);
		copy->device = (uint32_t)cursor_varint_max(&in, UINT32_MAX);
		copy->seq = cursor_varint_max(&in, LAMPORT_MAX);
		copy->after = cursor_varint_max(&in, LAMPORT_MAX);
		copy->flags = (uint32_t)cursor_varint_max(&in, UINT32_MAX);
		copy->ttl = (uint32_t)cursor_varint_max(&in, TTL_MAX_S);
		copy->cls = cursor_u8(&in);
		copy->kind = cursor_u8(&in);
		read_message_id(copy->mid, &in);
	}
	copy->members = cursor_lv(&in, CMD_BYTES_MAX, &len);
	in.bad |= len % 8 != 0;
	copy->n_members = (uint32_t)(len / 8);
	if (!is_notice) {
		copy->headers = cursor_lv(&in, RECORD_HEADERS_MAX, &len);
		copy->headers_len = (uint32_t)len;
		copy->body = cursor_lv(&in, RECORD_PAYLOAD_MAX, &len);
		copy->body_len = (uint32_t)len;
	} else if (cursor_left(&in)) {
		if (cursor_u8(&in) != 1)
			return false;
		copy->flags = CHAT_FLAG_REREGISTERED;
	}
	return cursor_done(&in) && chat_is_group(c->account) != is_notice &&
	       members_ascending(copy, is_notice ? UINT64_MAX : ~CHAT_LEAVES) &&
	       (is_notice || copy->n_members <= CHAT_MEMBERS_MAX);
}

bool chat_fanout_offset_get(uint64_t *offset, const struct cmd *c)
{
	struct cursor in = skip_op(c);

	*offset = cursor_varint_max(&in, LAMPORT_MAX);
	return cursor_done(&in);
}

/* Computes the number and total size of the records that a copy or notice appends. Both are 0 for
 * other commands. */
void chat_copy_cost(const struct cmd *c, unsigned *records, uint32_t *bytes)
{
	struct chat_copy copy;

	*records = 0;
	*bytes = 0;
	if (chat_op(c) == CHAT_COPY && chat_copy_get(&copy, c)) {
		*records = copy.n_members;
		*bytes = copy.n_members * (copy.headers_len + copy.body_len + CHAT_RECORD_OVERHEAD);
	} else if (chat_op(c) == CHAT_ACCOUNT_NOTICE && chat_copy_get(&copy, c)) {
		*records = copy.n_members;
		*bytes = copy.n_members * CHAT_RECORD_OVERHEAD;
	}
}

#define NO_KEYS 255 /* takes the place of the number of per-device keys */

/* A direct message's headers list per-device keys. A copy has none, and names its group instead. */
void chat_headers(uint8_t out[CHAT_HEADERS], uint64_t group, uint64_t time_ms)
{
	out[0] = 0;
	out[1] = NO_KEYS;
	put_u64(out + 2, group);
	put_u64(out + 10, time_ms);
}

/* Returns the group ID, or 0 if these are not the headers of a copy. */
uint64_t chat_headers_group(const uint8_t *headers, size_t len)
{
	return len == CHAT_HEADERS && headers[0] == 0 && headers[1] == NO_KEYS ?
		       get_u64(headers + 2) :
		       0;
}
