/* Cluster time and the Lamport ceiling, on a single clock and on three simulated nodes. */
#include "consensus/cluster/cluster_time.h"
#include "consensus/cluster/time_sync.h"
#include "tests/lib/three_nodes.h"

#define HOUR_MS 3600000ll
#define YEAR_MS (365 * 24 * HOUR_MS)

static bool never(void)
{
	return false;
}

static int setup(void **state)
{
	(void)state;
	start_three_nodes(1, 1, false);
	run_until(never, 5 * S);
	return 0;
}

static void set_clocks(int64_t first_ms, int64_t second_ms, int64_t third_ms)
{
	cluster->nodes[1].wall_leap_ms = first_ms;
	cluster->nodes[2].wall_leap_ms = second_ms;
	cluster->nodes[3].wall_leap_ms = third_ms;
	run_until(never, 5 * S);
}

static void restart(unsigned first, unsigned last)
{
	unsigned i;

	for (i = first; i <= last; i++)
		sim_cluster_crash(cluster, i, SIM_CRASH_POWER);
	for (i = first; i <= last; i++)
		assert_true(sim_cluster_start(cluster, i));
	run_until(never, 5 * S);
}

static struct node_time_info info(unsigned node)
{
	struct node_time_info t;

	node_time_info(cluster->nodes[node].node, &t);
	return t;
}

/* Checks that `ms` is the true time plus offset_ms. */
#define assert_time(ms, offset_ms)                                                                 \
	assert_in_range(llabs((int64_t)((ms) - clock_wall_ms(&cluster->sim.clock)) - (offset_ms)), \
			0, 20)

static void test_wrong_minority_clock_is_outvoted(void **state)
{
	struct err e;

	(void)state;
	set_clocks(YEAR_MS, 0, 0);
	restart(1, 1);
	assert_time(info(1).cluster_ms, 0);
	assert_time(info(1).expiry_ms, 0);
	assert_null(info(1).suspension);
	assert_int_equal(node_time_accept(cluster->nodes[1].node, &e), ERR_INVALID);
	/* With one of the correct nodes down, the other one supplies the time. */
	sim_cluster_crash(cluster, 3, SIM_CRASH_KILL);
	restart(1, 1);
	assert_time(info(1).cluster_ms, 0);
	assert_time(info(1).expiry_ms, 0);
}

static void test_nothing_expires_without_clock_majority(void **state)
{
	struct err e;

	(void)state;
	set_clocks(YEAR_MS, 2 * YEAR_MS, 0);
	assert_time(info(1).expiry_ms, 0);
	restart(1, 3);
	assert_int_equal(info(1).expiry_ms, 0);
	assert_non_null(info(3).suspension);
	assert_int_equal(node_time_accept(cluster->nodes[3].node, &e), 0);
	run_until(never, 3 * S);
	assert_null(info(3).suspension);
	assert_time(info(2).cluster_ms, 0);
}

static void isolate_first_node(void)
{
	for (unsigned peer = 2; peer <= 3; peer++) {
		net_sim_cut(cluster->net, 1, peer, true);
		net_sim_cut(cluster->net, peer, 1, true);
	}
}

static bool reports_no_majority(void)
{
	return !info(1).has_majority;
}

static void test_lost_poll_is_not_reported_but_isolation_is(void **state)
{
	(void)state;
	isolate_first_node();
	assert_false(run_until(reports_no_majority, 2 * TIME_POLL_MS * 1000));
	net_sim_heal_all(cluster->net);
	assert_false(run_until(reports_no_majority, 10 * S));
	isolate_first_node();
	assert_true(run_until(reports_no_majority, 10 * S));
}

static void test_majority_can_undo_clock_step_but_not_backdate(void **state)
{
	(void)state;
	set_clocks(YEAR_MS, YEAR_MS, 0);
	assert_time(info(3).expiry_ms, YEAR_MS);
	restart(1, 3);
	set_clocks(0, 0, 0);
	assert_time(info(1).cluster_ms, 0);
	set_clocks(-YEAR_MS, -YEAR_MS, -YEAR_MS);
	restart(1, 1);
	assert_time(info(1).cluster_ms, 0);
	assert_non_null(info(1).suspension);
}

static void test_lamport_ceiling_survives_correction_and_propagates(void **state)
{
	uint64_t ceiling;

	(void)state;
	sim_cluster_crash(cluster, 3, SIM_CRASH_KILL);
	set_clocks(500 * YEAR_MS, 500 * YEAR_MS, 0);
	ceiling = time_sync_lamport_ceiling(cluster->nodes[1].node);
	assert_in_range(ceiling, LAMPORT_MAX / 4 * 3, LAMPORT_MAX / 5 * 4);
	set_clocks(0, 0, 0);
	restart(1, 2);
	assert_true(sim_cluster_start(cluster, 3));
	run_until(never, 3 * S);
	assert_true(time_sync_lamport_ceiling(cluster->nodes[3].node) > ceiling);
}

static void test_repeated_small_clock_steps_are_detected(void **state)
{
	struct cluster_time t;
	unsigned i;

	(void)state;
	cluster_time_init(&t, &cluster->nodes[1].clock);
	for (i = 0; i < 10; i++) {
		cluster->nodes[1].wall_leap_ms += CLOCK_STEP_MS / 2;
		run_until(never, S);
		cluster_time_update(&t);
	}
	assert_time(clock_expiry_ms(&t.clock), 0);
	assert_non_null(cluster_time_suspension(&t));
}

static void test_only_short_downtime_advances_expiry_time(void **state)
{
	uint64_t now_ms = clock_wall_ms(&cluster->sim.clock);
	struct cluster_time t;

	(void)state;
	cluster_time_init(&t, &cluster->sim.clock);
	cluster_time_restore(&t, now_ms - HOUR_MS, HOUR_MS);
	assert_time(clock_expiry_ms(&t.clock), 0);
	cluster_time_restore(&t, now_ms - 2 * HOUR_MS, HOUR_MS);
	assert_time(clock_expiry_ms(&t.clock), -2 * HOUR_MS);
	assert_time(clock_wall_ms(&t.clock), 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(test_wrong_minority_clock_is_outvoted),
		TEST(test_nothing_expires_without_clock_majority),
		TEST(test_lost_poll_is_not_reported_but_isolation_is),
		TEST(test_majority_can_undo_clock_step_but_not_backdate),
		TEST(test_lamport_ceiling_survives_correction_and_propagates),
		TEST(test_repeated_small_clock_steps_are_detected),
		TEST(test_only_short_downtime_advances_expiry_time),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
