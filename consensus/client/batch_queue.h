/* A queue of messages from one event loop to another, without locks.
 *
 * The producer appends messages to a private batch, and publishes the batch when it flushes. Only
 * publishing and releasing a batch touch memory that both threads write. At most BATCH_QUEUE_SLOTS
 * batches are published at a time. While all slots are taken, the private batch keeps growing, so
 * the producer must refuse new work according to batch_queue_backlog().
 *
 * The queue creates no threads and never blocks. It wakes the other end through a callback, so the
 * simulator can run both ends in any order on one thread. */
#ifndef QUIPU_CONSENSUS_CLIENT_BATCH_QUEUE_H
#define QUIPU_CONSENSUS_CLIENT_BATCH_QUEUE_H

#include "base/buf.h"
#include "base/clock.h"
#include "base/server/metric.h"

#define BATCH_QUEUE_SLOTS 4

/* Makes an event loop run another iteration soon. wake() is called from other threads. */
struct waker {
	void (*wake)(void *arg);
	void *arg;
};

/* A received message. Its memory is valid during the callback. */
struct batch_message {
	unsigned type;
	const void *head; /* aligned to 8 bytes */
	const uint8_t *data;
	size_t len; /* of `data` */
};

typedef void batch_message_fn(void *arg, const struct batch_message *message);

struct batch_queue;

/* The consumer is woken when a batch is published. The producer is woken when a slot becomes free
 * after a flush has failed. */
struct batch_queue *batch_queue_new(struct waker producer, struct waker consumer);
/* Makes the queue record in the histogram `waits` how long each published batch waits for the
 * consumer. Both threads read `clock`. Call this before the queue is shared. */
void batch_queue_measure(struct batch_queue *q, struct clock *clock, enum metric waits);
/* Discards all messages. Neither thread may still use the queue. */
void batch_queue_free(struct batch_queue *q);

/* ---- The producer's thread ---- */

/* Appends a message that consists of a copy of a struct, `head`, and a copy of `data`. Either may
 * be empty. `type` and head_len must be below 65,536. */
void batch_queue_put(struct batch_queue *q, unsigned type, const void *head, size_t head_len,
		     const void *data, size_t len);
/* Returns the number of bytes that are not published yet. */
size_t batch_queue_backlog(const struct batch_queue *q);
/* Publishes the backlog, if there is one. Returns false if no slot is free. */
bool batch_queue_flush(struct batch_queue *q);

/* ---- The consumer's thread ---- */

/* Passes the messages that were published before this call to `fn`, in order. */
void batch_queue_consume(struct batch_queue *q, batch_message_fn *fn, void *arg);

#endif
