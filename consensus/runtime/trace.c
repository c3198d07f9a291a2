/* The envelope that carries a trace context around a peer message. See trace.h. */
#include "base/bytes.h"
#include "consensus/runtime/trace.h"
#include "consensus/transport/message_type.h"

#include <string.h>

void node_trace_wrap(struct buf *message, const struct trace_context *context)
{
	size_t len = message->len;

	if (!context->span_id)
		return;
	buf_extend(message, NODE_TRACE_ENVELOPE);
	memmove(message->data + NODE_TRACE_ENVELOPE, message->data, len);
	message->data[0] = MSG_TRACED;
	put_u64(message->data + 1, context->trace_id[0]);
	put_u64(message->data + 9, context->trace_id[1]);
	put_u64(message->data + 17, context->span_id);
}
