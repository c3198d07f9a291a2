/* Encodes and decodes the commands of the push service, and assigns a push priority to records. */
#include "push/command.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "services/chat/group.h"

#include <string.h>

_Static_assert(SLEEPER_TOLD_BYTES + 64 + SLEEPER_WHY_MAX < CMD_BYTES_MAX, "the last report fits");

static struct cmd make_command(uint64_t account, uint32_t device, const struct buf *b)
{
	return (struct cmd){ .type = CMD_PUSH,
			     .account = account,
			     .device = device,
			     .bytes = b->data,
			     .bytes_len = (uint32_t)b->len };
}

void sleeper_place_cmd(struct cmd *c, uint64_t account, uint32_t device, uint32_t epoch,
		       const void *endpoint, uint32_t len, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, SLEEPER_PLACE);
	buf_varint(out, epoch);
	buf_lv(out, endpoint, len);
	*c = make_command(account, device, out);
}

void sleeper_retry_cmd(struct cmd *c, uint64_t account, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, SLEEPER_RETRY);
	*c = make_command(account, 0, out);
}

void sleeper_told_begin(uint64_t offset, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, SLEEPER_TOLD);
	buf_varint(out, offset);
}

void sleeper_told_put(struct buf *out, const struct sleeper_told *report)
{
	buf_u64(out, report->account);
	buf_varint(out, report->device);
	buf_u8(out, (uint8_t)report->outcome);
	buf_varint(out, report->n);
	switch (report->outcome) {
	case SLEEPER_WOKEN:
		buf_varint(out, report->unread);
		break;
	case SLEEPER_LATE:
	case SLEEPER_DEAD:
		buf_varint(out, report->tries);
		buf_varint(out, report->since_ms);
		if (report->outcome == SLEEPER_DEAD)
			buf_lv(out, report->why, report->why_len);
		else
			buf_varint(out, report->newest), buf_varint(out, report->unread);
		break;
	case SLEEPER_GONE:
		buf_varint(out, report->registered_ms);
		break;
	case SLEEPER_CAME:
		break;
	}
}

void sleeper_told_end(struct cmd *c, const struct buf *out)
{
	AN(out->len <= CMD_BYTES_MAX);
	*c = make_command(SLEEPER_ALL, 0, out);
}

static uint32_t read_varint32(struct cursor *c)
{
	uint64_t v = cursor_varint(c);

	c->bad |= v > UINT32_MAX;
	return (uint32_t)v;
}

bool sleeper_told_get(struct sleeper_told *report, struct cursor *c)
{
	size_t len;

	memset(report, 0, sizeof *report);
	report->account = cursor_u64(c);
	report->device = read_varint32(c);
	report->outcome = (enum sleeper_outcome)cursor_u8(c);
	report->n = cursor_varint(c);
	switch (report->outcome) {
	case SLEEPER_WOKEN:
		report->unread = read_varint32(c);
		break;
	case SLEEPER_LATE:
	case SLEEPER_DEAD:
		report->tries = read_varint32(c);
		report->since_ms = cursor_varint(c);
		if (report->outcome == SLEEPER_LATE) {
			report->newest = cursor_varint(c);
			report->unread = read_varint32(c);
			break;
		}
		report->why = (const char *)cursor_lv(c, SLEEPER_WHY_MAX, &len);
		report->why_len = (uint32_t)len;
		break;
	case SLEEPER_GONE:
		report->registered_ms = cursor_varint(c);
		break;
	case SLEEPER_CAME:
		break;
	default:
		c->bad = true;
	}
	return !c->bad && report->account && report->device;
}

bool sleeper_cmd_get(struct sleeper_cmd *s, const struct cmd *c)
{
	struct cursor in = cursor_of(c->bytes, c->bytes_len), reports;
	struct sleeper_told report;
	size_t len;

	memset(s, 0, sizeof *s);
	s->op = (enum sleeper_op)cursor_u8(&in);
	switch (s->op) {
	case SLEEPER_PLACE:
		s->epoch = read_varint32(&in);
		s->bytes = cursor_lv(&in, SLEEPER_PLACE_MAX, &len);
		s->len = (uint32_t)len;
		break;
	case SLEEPER_TOLD:
		s->mark = cursor_varint(&in);
		s->bytes = in.p;
		s->len = (uint32_t)cursor_left(&in);
		for (reports = in; !reports.bad && cursor_left(&reports);)
			if (!sleeper_told_get(&report, &reports))
				return false;
		in = reports;
		break;
	case SLEEPER_RETRY:
		break;
	default:
		return false;
	}
	return cursor_done(&in);
}

/* Delivery flags (docs/reference/protocol.md). */
#define FLAG_REQUEST 2u
#define FLAG_URGENT 4u

/* A server event stores its kind in the record's headers. */
static bool is_prekey_warning(const struct record *r)
{
	static const char kind[] = "prekeys-low";

	return r->headers_len == sizeof kind - 1 && memcmp(r->headers, kind, sizeof kind - 1) == 0;
}

enum sleeper_call sleeper_call(const struct record *r)
{
	bool non_contact = r->msg_flags & FLAG_REQUEST;

	if (!r->n || chat_is(r->key))
		return SLEEPER_SLEEPS;
	/* The device must upload prekeys, or new sessions with it become weaker or impossible. */
	if (r->cls == CHAT_CLASS_EVENT)
		return is_prekey_warning(r) ? SLEEPER_QUIET : SLEEPER_SLEEPS;
	if (r->sender == r->key)
		return SLEEPER_SLEEPS;
	switch (r->cls) {
	case 1: /* message */
		return non_contact ? SLEEPER_QUIET : SLEEPER_LOUD;
	case 3: /* reaction or edit */
		return r->msg_flags & FLAG_URGENT && !non_contact ? SLEEPER_LOUD : SLEEPER_QUIET;
	case 5: /* call */
		return non_contact ? SLEEPER_QUIET : SLEEPER_RINGS;
	}
	return SLEEPER_SLEEPS;
}
