/* Carries the trace context of a sampled request (base/trace/trace.h) to other processes, and to
 * the consumers of the log.
 *
 * A context is never written to the log. Between processes it travels in an envelope around the
 * message that it describes, so messages of unsampled requests are unchanged:
 *
 *   TRACED  trace ID 2 x u64, span ID u64, another message with its type byte
 *
 * For consumers, a leader remembers the contexts of its recently applied commands
 * (consensus/shard/shard_trace.h). They are lost with the process, and the next leader continues
 * without them. */
#ifndef QUIPU_CONSENSUS_RUNTIME_TRACE_H
#define QUIPU_CONSENSUS_RUNTIME_TRACE_H

#include "base/buf.h"
#include "base/trace/trace.h"

#define NODE_TRACE_ENVELOPE 25 /* bytes before the inner message */

struct node;

/* Wraps the complete peer message in `message` in an envelope with `context`. Does nothing if the
 * context is not sampled. */
void node_trace_wrap(struct buf *message, const struct trace_context *context);

/* Returns the context of the peer message that is being handled, which may be unsampled. */
const struct trace_context *node_trace_received(const struct node *n);

#endif
