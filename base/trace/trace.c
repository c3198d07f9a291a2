/* Distributed tracing in the server: sampling, span IDs and the queue of finished spans. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"
#include "base/err.h"
#include "base/rand.h"
#include "base/server/metric.h"
#include "base/token_bucket.h"
#include "base/trace/trace.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#define MILLION 1000000u
#define TRACEPARENT_LEN 55 /* of version 00 */

static struct {
	struct trace_config config;
	struct finished_span *queue; /* ring buffer; NULL while tracing is disabled */
	/* `lock` protects the contents of the queue and the fields below. */
	unsigned head, length;
	unsigned samplers; /* threads that have seeded their sampler */
} tracer;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

/* Each event loop samples by itself, so that a request that is not sampled takes no lock. */
static thread_local struct {
	/* IDs are not secrets, so a fast generator suffices. Being separate, it also leaves the
	 * random numbers of all other code unchanged. */
	struct rand rand;
	uint64_t unsampled;	/* requests until the next sampled one */
	uint64_t parent_bucket; /* token bucket for config.parent_rate */
} sampler;

/* Chooses how many requests to skip. A random gap keeps periodic traffic from biasing the sample,
 * and its mean of MILLION / sample_ppm - 1 yields the configured share. */
static uint64_t next_gap(void)
{
	uint64_t ppm = tracer.config.sample_ppm;
	uint64_t scaled = rand_below(&sampler.rand, 2 * (MILLION - ppm) + 1);

	return (scaled + rand_below(&sampler.rand, ppm)) / ppm; /* rounds up or down without bias */
}

void trace_enter_thread(void)
{
	pthread_mutex_lock(&lock);
	rand_seeded(&sampler.rand, tracer.config.seed + tracer.samplers++);
	pthread_mutex_unlock(&lock);
	sampler.parent_bucket = 0;
	if (tracer.config.sample_ppm)
		sampler.unsampled = next_gap();
}

void trace_enable(const struct trace_config *config)
{
	AN(!tracer.queue && config->sample_ppm <= MILLION && config->parent_rate <= MILLION);
	tracer.config = *config;
	tracer.queue = xmalloc(TRACE_QUEUE_MAX * sizeof *tracer.queue);
	trace_enter_thread();
}

void trace_disable(void)
{
	free(tracer.queue);
	memset(&tracer, 0, sizeof tracer);
}

/* ---- W3C Trace Context ------------------------------------------------------------------- */

/* Decodes n bytes, at most 16, from 2 * n lowercase digits. */
static bool decode_field(uint8_t *out, size_t n, const char *text)
{
	char digits[33];

	memcpy(digits, text, 2 * n);
	digits[2 * n] = 0;
	return hex_decode(out, n, digits);
}

bool traceparent_parse(const char *text, struct trace_context *parent, bool *sampled)
{
	uint8_t version, trace_id[16], span_id[8], flags;

	if (strnlen(text, TRACEPARENT_LEN) < TRACEPARENT_LEN || text[2] != '-' || text[35] != '-' ||
	    text[52] != '-' || !decode_field(&version, 1, text) ||
	    !decode_field(trace_id, 16, text + 3) || !decode_field(span_id, 8, text + 36) ||
	    !decode_field(&flags, 1, text + 53) || version == 0xff)
		return false;
	/* A later version may append fields (section 3.2.4). */
	if (text[TRACEPARENT_LEN] && (!version || text[TRACEPARENT_LEN] != '-'))
		return false;
	*parent = (struct trace_context){ { get_be64(trace_id), get_be64(trace_id + 8) },
					  get_be64(span_id) };
	*sampled = flags & 1;
	return parent->span_id && (parent->trace_id[0] || parent->trace_id[1]);
}

/* ---- Spans ------------------------------------------------------------------------------- */

static uint64_t new_id(void)
{
	uint64_t id = rand_u64(&sampler.rand);

	return id ? id : 1;
}

void trace_start_sampled(struct trace_span *span, const struct trace_context *parent)
{
	/* A peer may send a context although this process has no collector. */
	if (tracer.queue)
		*span = (struct trace_span){
			.context = { { parent->trace_id[0], parent->trace_id[1] }, new_id() },
			.parent_id = parent->span_id,
			.start_us = clock_us(tracer.config.clock),
		};
}

bool trace_accepts_parents(void)
{
	return tracer.config.parent_rate != 0;
}

static bool accept_parent(const char *traceparent, struct trace_context *parent)
{
	uint32_t rate = tracer.config.parent_rate;
	bool sampled;

	return rate && traceparent_parse(traceparent, parent, &sampled) && sampled &&
	       !token_bucket_take(&sampler.parent_bucket, clock_us(tracer.config.clock), rate,
				  MILLION / rate);
}

void trace_sample(struct trace_span *span, const char *traceparent)
{
	struct trace_context parent;

	span->context.span_id = 0;
	if (traceparent && accept_parent(traceparent, &parent)) {
		trace_start_sampled(span, &parent);
	} else if (tracer.config.sample_ppm && !sampler.unsampled--) {
		sampler.unsampled = next_gap();
		parent.trace_id[0] = new_id();
		parent.trace_id[1] = new_id();
		parent.span_id = 0;
		trace_start_sampled(span, &parent);
	}
}

static void enqueue(const struct trace_span *span, uint64_t end_us,
		    const struct span_result *result)
{
	pthread_mutex_lock(&lock);
	if (tracer.length == TRACE_QUEUE_MAX)
		metric_add_label(M_TRACE_SPANS_DROPPED, "queue_full", 1);
	else
		tracer.queue[(tracer.head + tracer.length++) % TRACE_QUEUE_MAX] =
			(struct finished_span){ *span, end_us, *result };
	pthread_mutex_unlock(&lock);
}

void trace_end_sampled(struct trace_span *span, const struct span_result *result)
{
	if (tracer.queue)
		enqueue(span, clock_us(tracer.config.clock), result);
	span->context.span_id = 0;
}

void trace_record(const struct trace_context *parent, uint64_t start_us, uint64_t end_us,
		  const struct span_result *result)
{
	struct trace_span span;

	trace_start(&span, parent);
	span.start_us = start_us;
	if (trace_is_active(&span))
		enqueue(&span, end_us, result);
}

const char *trace_error(int status)
{
	return status ? err_name(status) : NULL;
}

unsigned trace_queue_length(void)
{
	unsigned length;

	pthread_mutex_lock(&lock);
	length = tracer.length;
	pthread_mutex_unlock(&lock);
	return length;
}

const struct finished_span *trace_queue_pop(void)
{
	static struct finished_span span;

	if (!trace_queue_length())
		return NULL;
	pthread_mutex_lock(&lock);
	span = tracer.queue[tracer.head];
	/* An empty queue restarts at the front, so that light use touches few pages. */
	tracer.head = --tracer.length ? (tracer.head + 1) % TRACE_QUEUE_MAX : 0;
	pthread_mutex_unlock(&lock);
	return &span;
}
