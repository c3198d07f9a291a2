/* Distributed tracing: sampling, spans, and the bounded queue of finished spans, which
 * base/trace/otlp.h exports. See docs/operations/tracing.md.
 *
 * A request is sampled once, at the gateway. Later code starts a span from its parent's context,
 * and the span is active only if the parent is sampled. A zeroed context or span is inactive, and
 * costs one comparison in each call.
 *
 * Like the metrics, the tracer belongs to the process. Until trace_enable() it is disabled, and
 * reads neither a clock nor random numbers. Any event loop may start and end spans. Only the main
 * loop empties the queue, and it enables and disables the tracer while no other loop runs. */
#ifndef QUIPU_BASE_TRACE_TRACE_H
#define QUIPU_BASE_TRACE_TRACE_H

#include "base/clock.h"

#define TRACE_QUEUE_MAX 16384 /* finished spans; further ones are dropped and counted */

enum span_type {
#define X(id, name, kind, number, text0, text1) id,
#include "base/trace/span.tbl"
#undef X
};

/* The identity of a span, which its children need. */
struct trace_context {
	uint64_t trace_id[2]; /* the high half, then the low half */
	uint64_t span_id;     /* 0 if the request is not sampled */
};

/* A span in progress. It owns no memory, so an abandoned span needs no cleanup. */
struct trace_span {
	struct trace_context context;
	uint64_t parent_id; /* 0 for the root of a trace */
	uint64_t start_us;  /* monotonic */
};

/* The attributes of a finished span, whose keys are in span.tbl. Each string is NULL or a
 * constant of the program that needs no JSON escapes. Strings are not copied, which keeps data
 * from requests out of spans. */
struct span_result {
	enum span_type type;
	uint32_t number;
	const char *text[2];
	const char *error; /* the class of the error if the operation failed */
};

struct finished_span {
	struct trace_span span;
	uint64_t end_us; /* monotonic */
	struct span_result result;
};

struct trace_config {
	struct clock *clock;
	uint64_t seed;	      /* of the tracer's own generator, for IDs and sampling */
	uint32_t sample_ppm;  /* at most 1,000,000 */
	uint32_t parent_rate; /* sampled traceparent headers that are accepted per second */
};

/* Enables tracing, which must be disabled. The clock is borrowed until trace_disable(). */
void trace_enable(const struct trace_config *config);

/* Prepares the calling thread for starting spans. trace_enable() does so for its own thread. */
void trace_enter_thread(void);

/* Disables tracing and discards the queued spans. */
void trace_disable(void);

/* Returns true if trace_sample() may use a traceparent header. */
bool trace_accepts_parents(void);

/* Decides whether to trace a request, and starts `span` if so. Otherwise makes `span` inactive.
 *
 * `traceparent` is the request's header or NULL. If it is valid, has the sampled flag and is
 * within parent_rate, the span joins the caller's trace. Otherwise the header has no effect. */
void trace_sample(struct trace_span *span, const char *traceparent);

/* Parses a traceparent header (W3C Trace Context, section 3.2). Returns false if it is invalid.
 * Otherwise fills *parent, whether or not the flag that is stored in *sampled is set. */
bool traceparent_parse(const char *text, struct trace_context *parent, bool *sampled);

/* The slow paths of the inline functions below. */
void trace_start_sampled(struct trace_span *span, const struct trace_context *parent);
void trace_end_sampled(struct trace_span *span, const struct span_result *result);

static inline bool trace_is_active(const struct trace_span *span)
{
	return span->context.span_id != 0;
}

/* Starts `span` as a child of `parent`, or makes it inactive if `parent` is not sampled. */
static inline void trace_start(struct trace_span *span, const struct trace_context *parent)
{
	span->context.span_id = 0;
	if (parent->span_id)
		trace_start_sampled(span, parent);
}

/* Queues an active span and makes it inactive. The further arguments are its type and designated
 * initializers of its struct span_result. They are evaluated only for an active span. */
#define TRACE_END(span, ...)                                                                   \
	do {                                                                                   \
		if (trace_is_active(span))                                                     \
			trace_end_sampled(span, &(struct span_result){ .type = __VA_ARGS__ }); \
	} while (0)

/* Returns the value of span_result.error for an ERR_* code, or NULL for 0. */
const char *trace_error(int status);

/* Queues a child of `parent` whose monotonic times were measured elsewhere. */
void trace_record(const struct trace_context *parent, uint64_t start_us, uint64_t end_us,
		  const struct span_result *result);

/* Returns the number of queued spans. */
unsigned trace_queue_length(void);

/* Removes the oldest span from the queue. Returns NULL if the queue is empty. The result is valid
 * until the next call. */
const struct finished_span *trace_queue_pop(void);

#endif
