/* Exports the spans of base/trace/trace.h to a collector, with OTLP/HTTP in its JSON encoding
 * (https://opentelemetry.io/docs/specs/otlp/).
 *
 * One request is in flight at a time. Its spans are dropped if it fails, and the tracer drops new
 * spans while its queue is full, so a dead or slow collector has no other effect. The metric
 * trace_spans_dropped counts both cases. Call every function from the event loop. */
#ifndef QUIPU_BASE_TRACE_OTLP_H
#define QUIPU_BASE_TRACE_OTLP_H

#include "base/server/conf.h"

#define OTLP_FLUSH_MS 300 /* the time after which otlp_flush() gives up */

struct otlp;

/* Enables tracing according to [tracing], and starts exporting on `loop`, a uv_loop_t. `conf` is
 * borrowed. Without tracing.endpoint, sets *out to NULL, which the
 * other functions accept. Returns 0, ERR_CONFIG, or the error of reading a file. */
int otlp_open(struct otlp **out, void *loop, const struct conf *conf, struct err *e);

/* Reads tracing.headers_file again. On error the previous headers stay in use. */
int otlp_reload(struct otlp *o, struct err *e);

/* Exports the queued spans early, for a shutdown. Call it periodically until it returns true: when
 * no span is left, the collector is failing, or OTLP_FLUSH_MS have passed since the first call. */
bool otlp_flush(struct otlp *o);

/* Disables tracing and drops the remaining spans. Frees `o` in a later loop iteration. */
void otlp_close(struct otlp *o);

#endif
