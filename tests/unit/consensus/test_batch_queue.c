/* Tests the queue between event loops. */
#include "consensus/client/batch_queue.h"

#include <pthread.h>
#include <semaphore.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#define MESSAGES 50000

static struct batch_queue *queue;
static sem_t producer, consumer;
static uint64_t received;
static const char text[] = "data of varying length";

static void post(void *semaphore)
{
	sem_post(semaphore);
}

static void open_queue(void)
{
	sem_init(&producer, 0, 0);
	sem_init(&consumer, 0, 0);
	queue = batch_queue_new((struct waker){ post, &producer },
				(struct waker){ post, &consumer });
	received = 0;
}

static void put(uint64_t i)
{
	batch_queue_put(queue, (unsigned)(i % 7), &i, sizeof i, text, i % sizeof text);
}

static void check_message(void *arg, const struct batch_message *m)
{
	(void)arg;
	assert_int_equal(*(const uint64_t *)m->head, received);
	assert_int_equal(m->type, received % 7);
	assert_int_equal(m->len, received++ % sizeof text);
	assert_memory_equal(m->data, text, m->len);
}

static void full_queue_keeps_the_backlog_and_wakes_the_producer_later(void **state)
{
	(void)state;
	open_queue();
	for (unsigned i = 0; i < BATCH_QUEUE_SLOTS + 2; i++) {
		put(i);
		assert_int_equal(batch_queue_flush(queue), i < BATCH_QUEUE_SLOTS);
		assert_int_equal(batch_queue_backlog(queue) == 0, i < BATCH_QUEUE_SLOTS);
	}
	assert_int_equal(sem_trywait(&producer), -1);
	batch_queue_consume(queue, check_message, NULL);
	assert_int_equal(received, BATCH_QUEUE_SLOTS);
	assert_int_equal(sem_trywait(&producer), 0);
	assert_true(batch_queue_flush(queue));
	batch_queue_consume(queue, check_message, NULL);
	assert_int_equal(received, BATCH_QUEUE_SLOTS + 2);
	batch_queue_free(queue);
}

static void *produce(void *arg)
{
	for (uint64_t i = 0; i < MESSAGES; i++) {
		put(i);
		while (i % 5 == 4 && !batch_queue_flush(queue))
			sem_wait(&producer);
	}
	return arg;
}

static void two_threads_lose_no_message_and_no_wakeup(void **state)
{
	pthread_t thread;

	(void)state;
	open_queue();
	assert_int_equal(pthread_create(&thread, NULL, produce, NULL), 0);
	while (received < MESSAGES) {
		sem_wait(&consumer);
		batch_queue_consume(queue, check_message, NULL);
	}
	pthread_join(thread, NULL);
	batch_queue_free(queue);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(full_queue_keeps_the_backlog_and_wakes_the_producer_later),
		cmocka_unit_test(two_threads_lose_no_message_and_no_wakeup),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
