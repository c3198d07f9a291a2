#include "push/command.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "services/chat/group.h"

#include <string.h>

_Static_assert(SLEEPER_TOLD_BYTES + 64 + SLEEPER_WHY_MAX < CMD_BYTES_MAX, "one more fits");

static struct cmd of(uint64_t account, uint32_t device, const struct buf *b)
{
	return (struct cmd){ .type = CMD_PUSH,
			     .account = account,
			     .device = device,
			     .bytes = b->data,
			     .bytes_len = (uint32_t)b->len };
}

void sleeper_place_cmd(struct cmd *c, uint64_t account, uint32_t device, uint32_t epoch,
		       const void *place, uint32_t len, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, SLEEPER_PLACE);
	buf_varint(out, epoch);
	buf_lv(out, place, len);
	*c = of(account, device, out);
}

void sleeper_retry_cmd(struct cmd *c, uint64_t account, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, SLEEPER_RETRY);
	*c = of(account, 0, out);
}

void sleeper_told_begin(uint64_t mark, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, SLEEPER_TOLD);
	buf_varint(out, mark);
}

void sleeper_told_put(struct buf *out, const struct sleeper_told *t)
{
	buf_u64(out, t->account);
	buf_varint(out, t->device);
	buf_u8(out, (uint8_t)t->outcome);
	buf_varint(out, t->n);
	switch (t->outcome) {
	case SLEEPER_WOKEN:
		buf_varint(out, t->unread);
		break;
	case SLEEPER_LATE:
	case SLEEPER_DEAD:
		buf_varint(out, t->tries);
		buf_varint(out, t->since_ms);
		if (t->outcome == SLEEPER_DEAD)
			buf_lv(out, t->why, t->why_len);
		else
			buf_varint(out, t->newest), buf_varint(out, t->unread);
		break;
	case SLEEPER_GONE:
		buf_varint(out, t->registered_ms);
		break;
	case SLEEPER_CAME:
		break;
	}
}

void sleeper_told_end(struct cmd *c, const struct buf *out)
{
	AN(out->len <= CMD_BYTES_MAX);
	*c = of(SLEEPER_ALL, 0, out);
}

static uint32_t small(struct cursor *c)
{
	uint64_t v = cursor_varint(c);

	c->bad |= v > UINT32_MAX;
	return (uint32_t)v;
}

bool sleeper_told_get(struct sleeper_told *t, struct cursor *c)
{
	size_t len;

	memset(t, 0, sizeof *t);
	t->account = cursor_u64(c);
	t->device = small(c);
	t->outcome = (enum sleeper_outcome)cursor_u8(c);
	t->n = cursor_varint(c);
	switch (t->outcome) {
	case SLEEPER_WOKEN:
		t->unread = small(c);
		break;
	case SLEEPER_LATE:
	case SLEEPER_DEAD:
		t->tries = small(c);
		t->since_ms = cursor_varint(c);
		if (t->outcome == SLEEPER_LATE) {
			t->newest = cursor_varint(c);
			t->unread = small(c);
			break;
		}
		t->why = (const char *)cursor_lv(c, SLEEPER_WHY_MAX, &len);
		t->why_len = (uint32_t)len;
		break;
	case SLEEPER_GONE:
		t->registered_ms = cursor_varint(c);
		break;
	case SLEEPER_CAME:
		break;
	default:
		c->bad = true;
	}
	return !c->bad && t->account && t->device;
}

bool sleeper_cmd_get(struct sleeper_cmd *s, const struct cmd *c)
{
	struct cursor in = cursor_of(c->bytes, c->bytes_len), told;
	struct sleeper_told t;
	size_t len;

	memset(s, 0, sizeof *s);
	s->op = (enum sleeper_op)cursor_u8(&in);
	switch (s->op) {
	case SLEEPER_PLACE:
		s->epoch = small(&in);
		s->bytes = cursor_lv(&in, SLEEPER_PLACE_MAX, &len);
		s->len = (uint32_t)len;
		break;
	case SLEEPER_TOLD:
		s->mark = cursor_varint(&in);
		s->bytes = in.p;
		s->len = (uint32_t)cursor_left(&in);
		for (told = in; !told.bad && cursor_left(&told);)
			if (!sleeper_told_get(&t, &told))
				return false;
		in = told;
		break;
	case SLEEPER_RETRY:
		break;
	default:
		return false;
	}
	return cursor_done(&in);
}

/* Flags of deliveries (protocol.md). */
#define REQUEST 2u
#define URGENT 4u

/* A server's event has its kind where messages have their keys. */
static bool needs_keys(const struct record *r)
{
	static const char kind[] = "prekeys-low";

	return r->headers_len == sizeof kind - 1 && memcmp(r->headers, kind, sizeof kind - 1) == 0;
}

enum sleeper_call sleeper_call(const struct record *r)
{
	bool stranger = r->msg_flags & REQUEST;

	if (!r->n || chat_is(r->key))
		return SLEEPER_SLEEPS;
	/* Without new prekeys others can write less safely, or not at all. */
	if (r->cls == CHAT_CLASS_EVENT)
		return needs_keys(r) ? SLEEPER_QUIET : SLEEPER_SLEEPS;
	if (r->sender == r->key)
		return SLEEPER_SLEEPS;
	switch (r->cls) {
	case 1:
		return stranger ? SLEEPER_QUIET : SLEEPER_LOUD;
	case 3:
		return r->msg_flags & URGENT && !stranger ? SLEEPER_LOUD : SLEEPER_QUIET;
	case 5:
		return stranger ? SLEEPER_QUIET : SLEEPER_RINGS;
	}
	return SLEEPER_SLEEPS;
}
