/* Tests that metrics updated by several threads add up. */
#include "base/metric.h"

#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

#define THREADS 4
#define UPDATES 50000

static void *update_metrics(void *arg)
{
	for (unsigned i = 0; i < UPDATES; i++) {
		metric_add_label(M_HTTP_REQUESTS, "200", 1);
		metric_observe_us(M_COMMIT_SECONDS, i);
	}
	metric_set(M_CONNECTIONS, 3);
	return arg;
}

static void concurrent_updates_are_not_lost(void **state)
{
	pthread_t threads[THREADS];
	struct buf text = BUF_INIT;
	struct hist hist;

	(void)state;
	for (unsigned i = 0; i < THREADS; i++)
		assert_int_equal(pthread_create(&threads[i], NULL, update_metrics, NULL), 0);
	metric_render(&text, false); /* Reading during the updates must be safe. */
	for (unsigned i = 0; i < THREADS; i++)
		assert_int_equal(pthread_join(threads[i], NULL), 0);

	assert_int_equal(metric_get(M_HTTP_REQUESTS), THREADS * UPDATES);
	metric_sub(M_CONNECTIONS, 1);
	assert_int_equal(metric_get(M_CONNECTIONS), THREADS * 3 - 1);
	metric_hist(M_COMMIT_SECONDS, &hist);
	assert_int_equal(hist.count, THREADS * UPDATES);
	buf_clear(&text);
	metric_render(&text, false);
	buf_u8(&text, 0);
	assert_non_null(strstr((const char *)text.data, "=\"200\"} 200000\n"));
	buf_release(&text);
}

int main(void)
{
	const struct CMUnitTest tests[] = { cmocka_unit_test(concurrent_updates_are_not_lost) };

	return cmocka_run_group_tests(tests, NULL, NULL);
}
