/* Tests of the timing wheel and of exponential backoff. */
#include "base/backoff.h"
#include "base/timer_wheel.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define SLOT_MS 20
#define REVOLUTION_MS (SLOT_MS * TIMER_WHEEL_SLOTS)

static void timers_expire_within_one_slot_of_their_due_time(void **state)
{
	struct wheel_timer timers[500];
	struct timer_wheel wheel;
	struct list expired, *l;
	struct rand rand;
	unsigned i, count = 0;
	uint64_t now_ms;

	(void)state;
	rand_seeded(&rand, 1);
	list_init(&expired);
	timer_wheel_init(&wheel, SLOT_MS, 1000);
	for (i = 0; i < 500; i++) {
		list_init(&timers[i].link);
		timer_wheel_arm(&wheel, &timers[i], 1000 + rand_below(&rand, 3 * REVOLUTION_MS));
	}
	while ((now_ms = timer_wheel_deadline_ms(&wheel)) != UINT64_MAX) {
		timer_wheel_advance(&wheel, now_ms, &expired);
		for (; (l = list_pop(&expired)); count++) {
			uint64_t due_ms = container_of(l, struct wheel_timer, link)->due_ms;

			assert_in_range(now_ms, due_ms, due_ms + SLOT_MS - 1);
		}
	}
	assert_int_equal(count, 500);
}

static void long_pause_skips_cancelled_and_postponed_timers(void **state)
{
	struct wheel_timer timers[3];
	struct timer_wheel wheel;
	struct list expired;
	unsigned i;

	(void)state;
	list_init(&expired);
	timer_wheel_init(&wheel, SLOT_MS, 0);
	for (i = 0; i < 3; i++) {
		list_init(&timers[i].link);
		timer_wheel_arm(&wheel, &timers[i], 100);
	}
	list_remove(&timers[0].link);
	timer_wheel_arm(&wheel, &timers[1], UINT64_MAX);
	timer_wheel_advance(&wheel, 10 * REVOLUTION_MS, &expired);
	assert_ptr_equal(list_pop(&expired), &timers[2].link);
	assert_true(list_empty(&expired));
}

static void backoff_doubles_up_to_its_limit(void **state)
{
	unsigned retry;

	(void)state;
	assert_int_equal(backoff_delay(20, 1000, 0), 20);
	assert_int_equal(backoff_delay(20, 1000, 5), 640);
	for (retry = 6; retry < 200; retry++)
		assert_int_equal(backoff_delay(20, 1000, retry), 1000);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(timers_expire_within_one_slot_of_their_due_time),
		cmocka_unit_test(long_pause_skips_cancelled_and_postponed_timers),
		cmocka_unit_test(backoff_doubles_up_to_its_limit),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
