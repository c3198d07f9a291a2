/* Tests concurrent updates of metrics, and series with labels. */
#include "base/server/metric.h"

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
		metric_add_label(M_SMS, "sent", 1);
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

	assert_int_equal(metric_get(M_SMS), THREADS * UPDATES);
	metric_sub(M_CONNECTIONS, 1);
	assert_int_equal(metric_get(M_CONNECTIONS), THREADS * 3 - 1);
	metric_hist(M_COMMIT_SECONDS, &hist);
	assert_int_equal(hist.count, THREADS * UPDATES);
	buf_clear(&text);
	metric_render(&text, false);
	buf_u8(&text, 0);
	assert_non_null(strstr((const char *)text.data, "=\"sent\"} 200000\n"));
	buf_release(&text);
}

static void assert_rendered(const char *expected)
{
	struct buf text = BUF_INIT;

	metric_render(&text, false);
	buf_u8(&text, 0);
	assert_non_null(strstr((const char *)text.data, expected));
	buf_release(&text);
}

static void duration_is_a_gauge_in_seconds(void **state)
{
	(void)state;
	metric_set(M_DELAY_WRITE, 8500);
	assert_rendered("# TYPE quipu_node_delay_seconds gauge\n");
	assert_rendered("quipu_node_delay_seconds{cause=\"disk-write\"} 0.008500\n");
}

static void histogram_buckets_are_cumulative_and_inclusive(void **state)
{
	struct metric_series *s = metric_series(M_HTTP_SECONDS, (const char *[]){ "GET", "/\"" });

	(void)state;
	metric_series_observe_us(s, 1000);
	metric_series_observe_us(s, 1001);
	metric_series_observe_us(s, 60000000);
	assert_rendered("_bucket{method=\"GET\",route=\"/?\",le=\"0.001\"} 1\n");
	assert_rendered("_bucket{method=\"GET\",route=\"/?\",le=\"5.0\"} 2\n");
	assert_rendered("_bucket{method=\"GET\",route=\"/?\",le=\"+Inf\"} 3\n");
	assert_rendered("_sum{method=\"GET\",route=\"/?\"} 60.002001\n");
}

static void series_beyond_the_limit_are_merged(void **state)
{
	char label[16];

	(void)state;
	for (unsigned i = 0; i < METRIC_SERIES_MAX + 9; i++) {
		snprintf(label, sizeof label, "%u", i);
		metric_add_label(M_RATE_LIMITED, label, 1);
	}
	assert_rendered("quipu_rate_limited_total{bucket=\"other\"} 10\n");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(concurrent_updates_are_not_lost),
		cmocka_unit_test(duration_is_a_gauge_in_seconds),
		cmocka_unit_test(histogram_buckets_are_cumulative_and_inclusive),
		cmocka_unit_test(series_beyond_the_limit_are_merged),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
