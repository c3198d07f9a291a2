/* Timing of periodic checkpoints on three simulated nodes. */
#include "base/server/metric.h"
#include "tests/lib/three_nodes.h"

enum { SHARDS = 16, REPLICAS = 3 * SHARDS };

static bool never(void)
{
	return false;
}

static void test_checkpoints_are_spread_over_the_interval(void **state)
{
	(void)state;
	start_three_nodes(1, SHARDS, false);
	run_until(never, 5 * S);
	metric_reset();
	while (cluster->sim.now_us < cluster->cfg.node.checkpoint_age_ms * 1000 + 2 * S) {
		uint64_t before = metric_get(M_CHECKPOINTS);

		run_until(never, S);
		assert_in_range(metric_get(M_CHECKPOINTS) - before, 0, REPLICAS / 4);
	}
	assert_true(metric_get(M_CHECKPOINTS) >= REPLICAS);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_teardown(test_checkpoints_are_spread_over_the_interval, teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
