/* The queue between two event loops of the server: a single-producer, single-consumer ring of
 * buffers. Publishing swaps the private buffer with that of a free slot, so the steady state
 * neither copies nor allocates. */
#include "base/alloc.h"
#include "consensus/client/batch_queue.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#define CACHE_LINE 64
#define BUFFER_KEEP_MAX (1u << 20) /* a larger buffer is freed after use */

struct header {
	uint16_t type, head_len;
	uint32_t len;
};

struct batch_queue {
	struct buf backlog;
	char padding[CACHE_LINE]; /* keeps the consumer out of the backlog's cache line */
	struct buf slots[BATCH_QUEUE_SLOTS];
	uint64_t published_us[BATCH_QUEUE_SLOTS];
	struct waker producer, consumer;
	struct clock *clock; /* NULL unless the waits are measured */
	enum metric waits;
	atomic_uint published, released; /* numbers of batches */
	atomic_bool producer_waits;
};

struct batch_queue *batch_queue_new(struct waker producer, struct waker consumer)
{
	struct batch_queue *q = xcalloc(1, sizeof *q);

	q->producer = producer;
	q->consumer = consumer;
	return q;
}

void batch_queue_measure(struct batch_queue *q, struct clock *clock, enum metric waits)
{
	q->clock = clock;
	q->waits = waits;
}

void batch_queue_free(struct batch_queue *q)
{
	for (unsigned i = 0; i < BATCH_QUEUE_SLOTS; i++)
		buf_release(&q->slots[i]);
	buf_release(&q->backlog);
	free(q);
}

static size_t message_size(struct header h)
{
	return (sizeof h + h.head_len + h.len + 7) & ~(size_t)7;
}

void batch_queue_put(struct batch_queue *q, unsigned type, const void *head, size_t head_len,
		     const void *data, size_t len)
{
	const struct header h = { (uint16_t)type, (uint16_t)head_len, (uint32_t)len };
	uint8_t *p = buf_extend(&q->backlog, message_size(h));

	memcpy(p, &h, sizeof h);
	if (head_len)
		memcpy(p + sizeof h, head, head_len);
	if (len)
		memcpy(p + sizeof h + head_len, data, len);
}

size_t batch_queue_backlog(const struct batch_queue *q)
{
	return q->backlog.len;
}

static bool is_full(struct batch_queue *q)
{
	return atomic_load(&q->published) - atomic_load(&q->released) == BATCH_QUEUE_SLOTS;
}

bool batch_queue_flush(struct batch_queue *q)
{
	struct buf batch = q->backlog, *slot;

	if (!batch.len)
		return true;
	if (is_full(q)) {
		atomic_store(&q->producer_waits, true);
		/* The consumer may have released a slot before it could see the flag. */
		if (is_full(q))
			return false;
	}
	slot = &q->slots[atomic_load(&q->published) % BATCH_QUEUE_SLOTS];
	q->backlog = *slot;
	*slot = batch;
	if (q->clock)
		q->published_us[slot - q->slots] = clock_us(q->clock);
	atomic_fetch_add(&q->published, 1);
	q->consumer.wake(q->consumer.arg);
	return true;
}

static void consume_batch(struct buf batch, batch_message_fn *fn, void *arg)
{
	struct header h;

	for (size_t at = 0; at < batch.len; at += message_size(h)) {
		const uint8_t *head = batch.data + at + sizeof h;

		memcpy(&h, batch.data + at, sizeof h);
		fn(arg, &(struct batch_message){ h.type, head, head + h.head_len, h.len });
	}
}

void batch_queue_consume(struct batch_queue *q, batch_message_fn *fn, void *arg)
{
	unsigned end = atomic_load(&q->published);

	for (unsigned i = atomic_load(&q->released); i != end; i++) {
		struct buf *slot = &q->slots[i % BATCH_QUEUE_SLOTS];

		if (q->clock)
			metric_observe_us(q->waits,
					  clock_us(q->clock) - q->published_us[slot - q->slots]);
		consume_batch(*slot, fn, arg);
		buf_clear(slot);
		if (slot->cap > BUFFER_KEEP_MAX)
			buf_release(slot);
		atomic_store(&q->released, i + 1);
		if (atomic_exchange(&q->producer_waits, false))
			q->producer.wake(q->producer.arg);
	}
}
