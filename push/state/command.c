/* Encodes and decodes the commands of the push service, and assigns a push priority to records. */
#include "base/assert.h"
#include "base/cursor.h"
#include "base/proto/message_class.h"
#include "push/state/command.h"
#include "services/chat/group.h"

#include <string.h>

_Static_assert(PUSH_PROGRESS_BYTES + 64 + PUSH_REASON_MAX < CMD_BYTES_MAX,
	       "a PROGRESS command must have room for the report that exceeds its size limit");

static struct cmd make_command(uint64_t account, uint32_t device, const struct buf *b)
{
	return (struct cmd){ .type = CMD_PUSH,
			     .account = account,
			     .device = device,
			     .bytes = b->data,
			     .bytes_len = (uint32_t)b->len };
}

void push_register_cmd(struct cmd *c, uint64_t account, uint32_t device, uint32_t epoch,
		       const void *endpoint, uint32_t len, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, PUSH_OP_REGISTER);
	buf_varint(out, epoch);
	buf_lv(out, endpoint, len);
	*c = make_command(account, device, out);
}

void push_requeue_cmd(struct cmd *c, uint64_t account, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, PUSH_OP_REQUEUE);
	*c = make_command(account, 0, out);
}

void push_progress_begin(uint64_t offset, struct buf *out)
{
	buf_clear(out);
	buf_u8(out, PUSH_OP_PROGRESS);
	buf_varint(out, offset);
}

void push_progress_add(struct buf *out, const struct push_report *report)
{
	buf_u64(out, report->account);
	buf_varint(out, report->device);
	buf_u8(out, (uint8_t)report->outcome);
	buf_varint(out, report->seq);
	switch (report->outcome) {
	case PUSH_REPORT_SENT:
		buf_varint(out, report->unread);
		break;
	case PUSH_REPORT_RETRY:
	case PUSH_REPORT_ABANDONED:
		buf_varint(out, report->attempts);
		buf_varint(out, report->since_ms);
		if (report->outcome == PUSH_REPORT_ABANDONED)
			buf_lv(out, report->reason, report->reason_len);
		else
			buf_varint(out, report->newest), buf_varint(out, report->unread);
		break;
	case PUSH_REPORT_GONE:
		buf_varint(out, report->registered_ms);
		break;
	case PUSH_REPORT_CANCELLED:
	case PUSH_REPORT_HANDLED:
		break;
	}
}

void push_progress_end(struct cmd *c, const struct buf *out)
{
	AN(out->len <= CMD_BYTES_MAX);
	*c = make_command(PUSH_ALL_ACCOUNTS, 0, out);
}

static uint32_t read_varint32(struct cursor *c)
{
	uint64_t v = cursor_varint(c);

	c->bad |= v > UINT32_MAX;
	return (uint32_t)v;
}

bool push_report_decode(struct push_report *report, struct cursor *c)
{
	size_t len;

	memset(report, 0, sizeof *report);
	report->account = cursor_u64(c);
	report->device = read_varint32(c);
	report->outcome = (enum push_report_outcome)cursor_u8(c);
	report->seq = cursor_varint(c);
	switch (report->outcome) {
	case PUSH_REPORT_SENT:
		report->unread = read_varint32(c);
		break;
	case PUSH_REPORT_RETRY:
	case PUSH_REPORT_ABANDONED:
		report->attempts = read_varint32(c);
		report->since_ms = cursor_varint(c);
		if (report->outcome == PUSH_REPORT_RETRY) {
			report->newest = cursor_varint(c);
			report->unread = read_varint32(c);
			break;
		}
		report->reason = (const char *)cursor_lv(c, PUSH_REASON_MAX, &len);
		report->reason_len = (uint32_t)len;
		break;
	case PUSH_REPORT_GONE:
		report->registered_ms = cursor_varint(c);
		break;
	case PUSH_REPORT_CANCELLED:
	case PUSH_REPORT_HANDLED:
		break;
	default:
		c->bad = true;
	}
	return !c->bad && report->account &&
	       (report->outcome == PUSH_REPORT_HANDLED) == (report->device == 0);
}

bool push_cmd_decode(struct push_cmd *s, const struct cmd *c)
{
	struct cursor in = cursor_of(c->bytes, c->bytes_len), reports;
	struct push_report report;
	size_t len;

	memset(s, 0, sizeof *s);
	s->op = (enum push_op)cursor_u8(&in);
	switch (s->op) {
	case PUSH_OP_REGISTER:
		s->epoch = read_varint32(&in);
		s->bytes = cursor_lv(&in, PUSH_CMD_ENDPOINT_MAX, &len);
		s->len = (uint32_t)len;
		break;
	case PUSH_OP_PROGRESS:
		s->offset = cursor_varint(&in);
		s->bytes = in.p;
		s->len = (uint32_t)cursor_left(&in);
		for (reports = in; !reports.bad && cursor_left(&reports);)
			if (!push_report_decode(&report, &reports))
				return false;
		in = reports;
		break;
	case PUSH_OP_REQUEUE:
		break;
	default:
		return false;
	}
	return cursor_done(&in);
}

/* Delivery flags (docs/reference/protocol.md). */
#define FLAG_REQUEST 2u /* from a sender that the recipient has not accepted */
#define FLAG_URGENT 4u

/* A server event stores its kind in the record's headers. */
static bool is_prekey_warning(const struct record *r)
{
	static const char kind[] = "prekeys-low";

	return r->headers_len == sizeof kind - 1 && memcmp(r->headers, kind, sizeof kind - 1) == 0;
}

enum push_priority push_priority_of(const struct record *r)
{
	bool non_contact = r->msg_flags & FLAG_REQUEST;

	if (!r->n || chat_is_group(r->key))
		return PUSH_PRIORITY_NONE;
	/* The device must upload prekeys, or new sessions with it become weaker or impossible. */
	if (r->cls == CLASS_EVENT)
		return is_prekey_warning(r) ? PUSH_PRIORITY_LOW : PUSH_PRIORITY_NONE;
	if (r->sender == r->key)
		return PUSH_PRIORITY_NONE;
	switch (r->cls) {
	case CLASS_MESSAGE:
		return non_contact ? PUSH_PRIORITY_LOW : PUSH_PRIORITY_HIGH;
	case CLASS_CONTROL:
		return r->msg_flags & FLAG_URGENT && !non_contact ? PUSH_PRIORITY_HIGH :
								    PUSH_PRIORITY_LOW;
	case CLASS_CALL:
		return non_contact ? PUSH_PRIORITY_LOW : PUSH_PRIORITY_CALL;
	}
	return PUSH_PRIORITY_NONE;
}
