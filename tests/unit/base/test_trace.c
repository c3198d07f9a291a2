/* Tests the traceparent parser, sampling and the queue of finished spans. */
#include "base/server/metric.h"
#include "base/trace/trace.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define TRACE "0123456789abcdef0011223344556677"
#define PARENT "8899aabbccddeeff"
#define SAMPLED "00-" TRACE "-" PARENT "-01"

static uint64_t now_us = 1;

static uint64_t read_clock(struct clock *c)
{
	(void)c;
	return now_us;
}

static void enable(uint32_t sample_ppm, uint32_t parent_rate)
{
	static struct clock clock = { .mono_us = read_clock };

	trace_disable();
	trace_enable(&(struct trace_config){ &clock, 7, sample_ppm, parent_rate });
}

static unsigned count_sampled(unsigned requests, const char *traceparent)
{
	struct trace_span span;
	unsigned n = 0;

	while (requests--) {
		trace_sample(&span, traceparent);
		n += trace_is_active(&span);
	}
	return n;
}

static void test_valid_traceparent_yields_ids_and_flag(void **state)
{
	struct trace_context parent;
	bool sampled;

	(void)state;
	assert_true(traceparent_parse(SAMPLED, &parent, &sampled) && sampled);
	assert_int_equal(parent.trace_id[0], 0x0123456789abcdef);
	assert_int_equal(parent.trace_id[1], 0x0011223344556677);
	assert_int_equal(parent.span_id, 0x8899aabbccddeeff);
	assert_true(traceparent_parse("00-" TRACE "-" PARENT "-02", &parent, &sampled) && !sampled);
	assert_true(traceparent_parse("01-" TRACE "-" PARENT "-03-x", &parent, &sampled) &&
		    sampled);
}

static void test_invalid_traceparent_is_rejected(void **state)
{
	static const char *const invalid[] = {
		"",
		"00-" TRACE "-" PARENT "-1",
		SAMPLED "-",
		"01-" TRACE "-" PARENT "-01x",
		"ff-" TRACE "-" PARENT "-01",
		"0g-" TRACE "-" PARENT "-01",
		"00_" TRACE "-" PARENT "-01",
		"00-" TRACE "_" PARENT "-01",
		"00-" TRACE "-" PARENT "_01",
		"00-" TRACE "-8899AABBCCDDEEFF-01",
		"00-" TRACE "-0000000000000000-01",
		"00-00000000000000000000000000000000-" PARENT "-01",
	};
	struct trace_context parent;
	bool sampled;

	(void)state;
	for (size_t i = 0; i < sizeof invalid / sizeof *invalid; i++)
		assert_false(traceparent_parse(invalid[i], &parent, &sampled));
}

static void test_disabled_tracer_starts_no_span(void **state)
{
	struct trace_span span;

	(void)state;
	trace_disable();
	assert_int_equal(count_sampled(100, SAMPLED), 0);
	trace_start(&span, &(struct trace_context){ { 1, 2 }, 3 });
	assert_false(trace_is_active(&span));
}

static void test_sampled_share_matches_the_setting(void **state)
{
	(void)state;
	enable(0, 0);
	assert_int_equal(count_sampled(100000, NULL), 0);
	enable(10000, 0);
	assert_in_range(count_sampled(1000000, NULL), 9700, 10300);
	enable(750000, 0);
	assert_in_range(count_sampled(100000, NULL), 74000, 76000);
	enable(1000000, 0);
	assert_int_equal(count_sampled(1000, NULL), 1000);
}

static void test_clients_cannot_force_more_than_the_parent_rate(void **state)
{
	(void)state;
	enable(0, 0);
	assert_int_equal(count_sampled(100, SAMPLED), 0);
	enable(0, 10);
	assert_int_equal(count_sampled(100, "00-" TRACE "-" PARENT "-00"), 0);
	assert_int_equal(count_sampled(100, SAMPLED), 10);
	now_us += 300000;
	assert_int_equal(count_sampled(100, SAMPLED), 3);
}

static void test_full_queue_drops_and_counts_new_spans(void **state)
{
	const struct trace_context parent = { { 1, 2 }, 3 };
	struct trace_span span;
	unsigned i;

	(void)state;
	enable(0, 0);
	for (i = 0; i < TRACE_QUEUE_MAX + 5; i++) {
		trace_start(&span, &parent);
		TRACE_END(&span, SPAN_COMMAND, .number = i);
	}
	assert_int_equal(metric_get(M_TRACE_SPANS_DROPPED), 5);
	for (i = 0; i < TRACE_QUEUE_MAX; i++)
		assert_int_equal(trace_queue_pop()->result.number, i);
	assert_null(trace_queue_pop());
	trace_disable();
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_valid_traceparent_yields_ids_and_flag),
		cmocka_unit_test(test_invalid_traceparent_is_rejected),
		cmocka_unit_test(test_disabled_tracer_starts_no_span),
		cmocka_unit_test(test_sampled_share_matches_the_setting),
		cmocka_unit_test(test_clients_cannot_force_more_than_the_parent_rate),
		cmocka_unit_test(test_full_queue_drops_and_counts_new_spans),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
