#include "services/chat/group.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/cursor.h"

#include <string.h>

static struct cmd of(uint64_t account, uint32_t device, const struct buf *b)
{
	return (struct cmd){ .type = CMD_GROUP,
			     .account = account,
			     .device = device,
			     .bytes = b->data,
			     .bytes_len = (uint32_t)b->len };
}

void chat_send_cmd(struct cmd *c, const struct cmd_send *s, uint32_t gepoch, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, CHAT_SEND);
	buf_varint(out, gepoch);
	buf_u64(out, s->from);
	buf_u8(out, s->cls);
	buf_varint(out, s->flags);
	buf_varint(out, s->ttl);
	buf_varint(out, s->seq);
	buf_varint(out, s->after);
	buf_varint(out, s->seen);
	buf_put(out, s->mid, 16);
	buf_lv(out, s->body, s->body_len);
	*c = of(s->to, s->device, out);
}

void chat_change_cmd(struct cmd *c, uint64_t group, uint32_t device, const struct chat_change *ch,
		     struct buf *out)
{
	buf_clear(out);
	buf_u8(out, CHAT_CHANGE);
	buf_varint(out, ch->seen);
	buf_put(out, ch->key, 32);
	buf_lv(out, ch->bytes, ch->len);
	*c = of(group, device, out);
}

static void place_put(struct buf *out, const struct chat_copy *k)
{
	buf_varint(out, k->source);
	buf_varint(out, k->epoch);
	buf_varint(out, k->offset);
	buf_varint(out, k->lamport);
	buf_varint(out, k->prev.offset);
	buf_u64(out, k->prev.member);
}

void chat_copy_cmd(struct cmd *c, uint64_t group, const struct chat_copy *k, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, CHAT_COPY);
	place_put(out, k);
	buf_u64(out, k->sender);
	buf_varint(out, k->device);
	buf_varint(out, k->seq);
	buf_varint(out, k->after);
	buf_varint(out, k->flags);
	buf_varint(out, k->ttl);
	buf_u8(out, k->cls);
	buf_u8(out, k->kind);
	buf_put(out, k->mid, 16);
	buf_lv(out, k->members, 8 * (size_t)k->n_members);
	buf_lv(out, k->headers, k->headers_len);
	buf_lv(out, k->body, k->body_len);
	*c = of(group, 0, out);
}

void chat_lost_cmd(struct cmd *c, uint64_t account, const struct chat_copy *k, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, CHAT_LOST);
	place_put(out, k);
	buf_varint(out, k->list);
	buf_lv(out, k->members, 8 * (size_t)k->n_members);
	if (k->flags & CHAT_FLAG_REREGISTERED)
		buf_u8(out, 1);
	*c = of(account, 0, out);
}

void chat_mark_cmd(struct cmd *c, uint64_t offset, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, CHAT_MARK);
	buf_varint(out, offset);
	*c = of(CHAT_ID, 0, out);
}

void chat_query(struct query *q, enum chat_question what, uint64_t group, uint64_t account)
{
	memset(q, 0, sizeof *q);
	q->type = QUERY_GROUP;
	q->account = group;
	q->key[0] = (uint8_t)what;
	put_u64(q->key + 1, account);
	q->key_len = CHAT_KEY;
}

/* ---- what came ---------------------------------------------------------------------- */

enum chat_op chat_op(const struct cmd *c)
{
	return c->bytes_len ? (enum chat_op)c->bytes[0] : 0;
}

static struct cursor in_of(const struct cmd *c)
{
	struct cursor in = cursor_of(c->bytes, c->bytes_len);

	cursor_u8(&in);
	return in;
}

static uint64_t upto(struct cursor *c, uint64_t max)
{
	uint64_t v = cursor_varint(c);

	c->bad |= v > max;
	return c->bad ? 0 : v;
}

static void mid_get(uint8_t mid[16], struct cursor *in)
{
	const uint8_t *p = cursor_bytes(in, 16);

	if (p)
		memcpy(mid, p, 16);
}

bool chat_send_get(struct cmd_send *s, uint32_t *gepoch, const struct cmd *c)
{
	struct cursor in = in_of(c);
	size_t n;

	memset(s, 0, sizeof *s);
	s->to = c->account;
	s->device = c->device;
	*gepoch = (uint32_t)upto(&in, UINT32_MAX);
	s->from = cursor_u64(&in);
	s->cls = cursor_u8(&in);
	s->flags = (uint32_t)upto(&in, UINT32_MAX);
	s->ttl = (uint32_t)upto(&in, TTL_MAX_S);
	s->seq = upto(&in, LAMPORT_MAX);
	s->after = upto(&in, LAMPORT_MAX);
	s->seen = upto(&in, LAMPORT_MAX);
	mid_get(s->mid, &in);
	s->body = cursor_lv(&in, BODY_MAX, &n);
	s->body_len = (uint32_t)n;
	return cursor_done(&in) && chat_is(s->to) && s->from && !chat_is(s->from) && s->device &&
	       s->seq && s->after < s->seq && s->cls < 6;
}

bool chat_change_get(struct chat_change *ch, const struct cmd *c)
{
	struct cursor in = in_of(c);

	ch->seen = upto(&in, LAMPORT_MAX);
	ch->key = cursor_bytes(&in, 32);
	ch->bytes = cursor_lv(&in, CMD_BYTES_MAX, &ch->len);
	return cursor_done(&in) && chat_is(c->account) && c->device && ch->len;
}

/* Ascending, so that each is told once. */
static bool ascending(const struct chat_copy *k, uint64_t mask)
{
	uint64_t last = 0;
	uint32_t i;

	for (i = 0; i < k->n_members; i++) {
		uint64_t id = get_u64(k->members + 8 * i) & mask;

		if (id <= last)
			return false;
		last = id;
	}
	return i > 0;
}

bool chat_copy_get(struct chat_copy *k, const struct cmd *c)
{
	struct cursor in = in_of(c);
	bool lost = chat_op(c) == CHAT_LOST;
	size_t n;

	memset(k, 0, sizeof *k);
	k->source = (uint32_t)upto(&in, SHARDS_MAX - 1);
	k->epoch = (uint32_t)upto(&in, UINT32_MAX);
	k->offset = upto(&in, LAMPORT_MAX);
	k->lamport = upto(&in, LAMPORT_MAX);
	k->prev.offset = upto(&in, LAMPORT_MAX);
	k->prev.member = cursor_u64(&in);
	if (lost) {
		k->list = (uint32_t)upto(&in, UINT32_MAX);
	} else {
		k->sender = cursor_u64(&in);
		k->device = (uint32_t)upto(&in, UINT32_MAX);
		k->seq = upto(&in, LAMPORT_MAX);
		k->after = upto(&in, LAMPORT_MAX);
		k->flags = (uint32_t)upto(&in, UINT32_MAX);
		k->ttl = (uint32_t)upto(&in, TTL_MAX_S);
		k->cls = cursor_u8(&in);
		k->kind = cursor_u8(&in);
		mid_get(k->mid, &in);
	}
	k->members = cursor_lv(&in, CMD_BYTES_MAX, &n);
	in.bad |= n % 8 != 0;
	k->n_members = (uint32_t)(n / 8);
	if (!lost) {
		k->headers = cursor_lv(&in, RECORD_HEADERS_MAX, &n);
		k->headers_len = (uint32_t)n;
		k->body = cursor_lv(&in, RECORD_PAYLOAD_MAX, &n);
		k->body_len = (uint32_t)n;
	} else if (cursor_left(&in)) {
		if (cursor_u8(&in) != 1)
			return false;
		k->flags = CHAT_FLAG_REREGISTERED;
	}
	return cursor_done(&in) && chat_is(c->account) != lost &&
	       ascending(k, lost ? UINT64_MAX : ~CHAT_LEAVES) &&
	       (lost || k->n_members <= CHAT_MEMBERS_MAX);
}

bool chat_mark_get(uint64_t *offset, const struct cmd *c)
{
	struct cursor in = in_of(c);

	*offset = upto(&in, LAMPORT_MAX);
	return cursor_done(&in);
}

void chat_weight(const struct cmd *c, unsigned *records, uint32_t *bytes)
{
	struct chat_copy k;

	*records = 0; /* as any other */
	*bytes = 0;
	if (chat_op(c) == CHAT_COPY && chat_copy_get(&k, c)) {
		*records = k.n_members;
		*bytes = k.n_members * (k.headers_len + k.body_len + CHAT_RECORD_OVERHEAD);
	} else if (chat_op(c) == CHAT_LOST && chat_copy_get(&k, c)) {
		*records = k.n_members;
		*bytes = k.n_members * CHAT_RECORD_OVERHEAD;
	}
}

/* ---- headers ------------------------------------------------------------------------ */

#define NO_KEYS 255

void chat_headers(uint8_t out[CHAT_HEADERS], uint64_t group)
{
	out[0] = 0;
	out[1] = NO_KEYS;
	put_u64(out + 2, group);
}

uint64_t chat_headers_group(const uint8_t *p, size_t n)
{
	return n == CHAT_HEADERS && p[0] == 0 && p[1] == NO_KEYS ? get_u64(p + 2) : 0;
}
