/* Builds the shard commands and the response frames of the send and sync operations. */
#include "base/bytes.h"
#include "base/cursor.h"
#include "base/proto/message_class.h"
#include "gateway/messaging/deliver.h"
#include "gateway/messaging/message.h"
#include "services/chat/group.h"

#include <string.h>

/* Upper bound for the CBOR bytes of a page item, excluding its body and key. */
#define ITEM_OVERHEAD_MAX 160

/* ---- send ------------------------------------------------------------------------ */

/* Copies into c->body the message body, the recipient's headers and the headers of the
 * sender's copy, in this order. */
static int copy_direct_send(struct router_call *c, const struct wire *w)
{
	struct cmd_send *m = &c->cmd.send;
	int rv = router_append_body(c->router, c, m->body, m->body_len);

	if (!rv && (wire_has(w, W_KEYS) || wire_has(w, W_OWN))) {
		struct buf h = BUF_INIT;

		m->headers_len = (uint32_t)deliver_encode_headers(&h, w, W_KEYS, W_LIST);
		deliver_encode_headers(&h, w, W_OWN, W_OWNLIST);
		buf_u64(&h, 0); /* for the time of the original */
		if (m->headers_len > RECORD_HEADERS_MAX ||
		    h.len - m->headers_len > RECORD_HEADERS_MAX)
			rv = ERR_TOO_LARGE;
		else
			rv = router_append_body(c->router, c, h.data, h.len);
		buf_release(&h);
	}
	if (rv)
		return rv;
	m->body = c->body.data;
	if (m->headers_len)
		m->headers = c->body.data + m->body_len;
	return 0;
}

/* A group message has no per-device keys. */
static int copy_group_send(struct router_call *c, const struct wire *w)
{
	struct cmd_send *m = &c->cmd.send;
	int rv = router_append_body(c->router, c, m->body, m->body_len);

	m->body = c->body.data;
	m->group_epoch = (uint32_t)wire_u(w, W_GEPOCH);
	return rv;
}

int send_build_command(struct router_call *c, const struct wire *send, struct caller sender)
{
	struct cmd_send *m = &c->cmd.send;

	c->cmd.type = CMD_SEND;
	m->to = c->id = send->u[W_TO];
	m->from = sender.account;
	m->device = sender.device;
	m->device_epoch = sender.epoch;
	m->cls = (uint8_t)send->u[W_CLASS];
	m->flags = (uint32_t)wire_u(send, W_FLAGS) & (DELIVER_URGENT | DELIVER_ACCEPT);
	m->ttl = (uint32_t)wire_u(send, W_TTL);
	m->seq = send->u[W_SEQ];
	m->after = send->u[W_AFTER];
	m->seen = send->u[W_SEEN];
	memcpy(m->mid, send->b[W_MID].p, sizeof m->mid);
	if (wire_has(send, W_BODY)) {
		m->body = send->b[W_BODY].p;
		m->body_len = send->b[W_BODY].n;
	}
	return chat_is_group(m->to) ? copy_group_send(c, send) : copy_direct_send(c, send);
}

struct send_position send_position_of(const struct send_result *res)
{
	return (struct send_position){ .lamport = res->lamport,
				       .stamp = res->stamp,
				       .offset = res->offset,
				       .time_ms = res->time_ms,
				       .shard = res->shard,
				       .dup = res->dup };
}

bool send_needs_own_copy(const struct cmd_send *m)
{
	return (m->cls == CLASS_MESSAGE || m->cls == CLASS_CONTROL) && m->to != m->from &&
	       !chat_is_group(m->to);
}

bool send_accepts_recipient(const struct cmd_send *m)
{
	return m->flags & DELIVER_ACCEPT && m->cls != CLASS_VOID && !chat_is_group(m->to);
}

void send_build_own_copy(struct router_call *c, const struct send_position *position)
{
	struct cmd_send *m = &c->cmd.send;
	size_t own_offset = (size_t)m->body_len + m->headers_len;

	m->part = 1;
	c->id = m->to = m->from;
	m->origin_shard = position->shard;
	m->origin_offset = position->offset;
	m->origin_lamport = position->lamport;
	m->headers_len = (uint32_t)(c->body.len - own_offset);
	m->headers = m->headers_len ? c->body.data + own_offset : NULL;
	if (m->headers_len)
		put_u64(c->body.data + c->body.len - sizeof(uint64_t), position->time_ms);
}

void send_build_ack(struct wire *ack, uint64_t id, uint64_t seq,
		    const struct send_position *position, uint64_t own_n)
{
	wire_start(ack, WIRE_ACK);
	wire_set(ack, W_ID, id);
	wire_set(ack, W_SEQ, seq);
	wire_set(ack, W_LAMPORT, position->lamport);
	wire_set(ack, W_STAMP, position->stamp);
	wire_set(ack, W_SHARD, position->shard);
	wire_set(ack, W_OFFSET, position->offset);
	wire_set(ack, W_TIME, position->time_ms);
	if (own_n)
		wire_set(ack, W_N, own_n);
	if (position->dup)
		wire_set(ack, W_DUP, 1);
}

/* ---- sync ------------------------------------------------------------------------ */

const char *sync_build_query(struct inbox_read_request *q, const struct wire *sync,
			     uint64_t account, uint32_t device)
{
	bool backward = wire_has(sync, W_BEFORE);
	uint64_t limit = wire_u(sync, W_LIMIT);

	if (limit < 1 || limit > QUERY_LIMIT_MAX)
		return "limit must be between 1 and 500";
	if (backward == wire_has(sync, W_CURSOR))
		return "exactly one of cursor and before is required";
	/* The response's `next` is at least cursor + 1. */
	if (wire_u(sync, W_CURSOR) >= WIRE_U_MAX)
		return "cursor must be less than 2^53 - 1";
	if (wire_u(sync, W_BEFORE) > WIRE_U_MAX)
		return "before must be less than 2^53";
	*q = (struct inbox_read_request){ .account = account,
					  .device = device,
					  .from = backward ? sync->u[W_BEFORE] :
							     sync->u[W_CURSOR] + 1,
					  .back = backward,
					  .limit = (uint32_t)limit,
					  .max_bytes = QUERY_BYTES_MAX };
	return NULL;
}

/* Counts the leading records that fit into the page.  A malformed record is left for the
 * caller to detect. */
static uint32_t count_fitting(const struct inbox_read_response *res, const struct page_options *o)
{
	struct cursor in = cursor_of(res->records.data, res->records.len);
	size_t bytes = 0;
	struct record r;
	uint32_t n;

	for (n = 0; n < res->n_records && !record_get_wire(&r, &in); n++) {
		if (o->format == WIRE_CBOR)
			bytes += ITEM_OVERHEAD_MAX + r.payload_len + r.headers_len;
		else
			bytes += wire_deliver_max(r.payload_len, r.headers_len);
		if (n && bytes > o->max_bytes)
			return n;
	}
	return res->n_records;
}

int sync_build_page(struct wire *page, struct buf *items, const struct inbox_read_request *q,
		    const struct inbox_read_response *res, const struct page_options *o)
{
	struct cursor in = cursor_of(res->records.data, res->records.len);
	uint32_t n = count_fitting(res, o), i;
	struct buf keys = BUF_INIT;
	uint64_t next = res->next;
	struct record r;
	struct wire item;

	buf_clear(items);
	wire_make_array(items, n);
	for (i = 0; i < n && !record_get_wire(&r, &in); i++) {
		deliver_build_frame(&item, &r, q->device, o->expiry_ms, &keys);
		if (wire_make_item(items, &item))
			break;
		next = q->back ? r.n : r.n + 1;
	}
	buf_release(&keys);
	if (i < n)
		return ERR_FORMAT;
	wire_start(page, WIRE_PAGE);
	wire_set(page, W_ID, o->id);
	wire_put(page, W_ITEMS, items->data, items->len);
	wire_set(page, W_NEXT, next);
	wire_set(page, W_COMPLETE, res->complete && n == res->n_records);
	if (res->inbox_oldest > 1)
		wire_set(page, W_TRUNCATED, res->inbox_oldest);
	return 0;
}
