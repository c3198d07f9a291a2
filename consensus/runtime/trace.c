/* The envelope that carries a trace context around a peer message. See trace.h. */
#include "base/bytes.h"
#include "consensus/node_impl.h"
#include "consensus/runtime/trace.h"

#include <string.h>

#define ENVELOPE_LEN 25

void node_trace_wrap(struct buf *message, const struct trace_context *context)
{
	size_t len = message->len;

	if (!context->span_id)
		return;
	buf_extend(message, ENVELOPE_LEN);
	memmove(message->data + ENVELOPE_LEN, message->data, len);
	message->data[0] = MSG_TRACED;
	put_u64(message->data + 1, context->trace_id[0]);
	put_u64(message->data + 9, context->trace_id[1]);
	put_u64(message->data + 17, context->span_id);
}

const struct trace_context *node_trace_received(const struct node *n)
{
	return &n->received_trace;
}

/* The inner message passes the same checks as any other, including those of the peer's rights. */
void node_on_traced_message(void *arg, uint64_t peer, struct cursor *body)
{
	struct node *n = arg;
	struct trace_context context;

	context.trace_id[0] = cursor_u64(body);
	context.trace_id[1] = cursor_u64(body);
	context.span_id = cursor_u64(body);
	if (body->bad || !cursor_left(body) || body->p[0] == MSG_TRACED) {
		node_log_malformed(peer, MSG_TRACED);
		return;
	}
	n->received_trace = context;
	node_dispatch_message(n, peer, body->p, cursor_left(body));
	n->received_trace.span_id = 0;
}
