/* Election, replication and failover in Raft groups of one, three and five nodes, on the simulated
 * cluster in tests/lib/raft_cluster.h. */
#include "base/alloc.h"
#include "tests/lib/raft_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static struct raft_cluster cluster;

static void start_cluster(unsigned nodes, uint64_t seed)
{
	struct raft_cluster_config cfg = { .nodes = nodes,
					   .seed = seed,
					   .net = raft_cluster_fast_net,
					   .disk = disk_sim_fast,
					   .verbose = getenv("VERBOSE") != NULL };

	raft_cluster_init(&cluster, &cfg);
	raft_cluster_start_all(&cluster);
}

static uint64_t applied_at(unsigned node)
{
	return cluster.nodes[node].applied;
}

/* ---- One node ---- */

static void test_sole_voter_leads_immediately(void **state)
{
	(void)state;
	start_cluster(1, 1);
	assert_int_equal(cluster.nodes[1].role, RAFT_GROUP_LEADER);
	assert_int_equal(cluster.nodes[1].applied, 0); /* nothing is durable yet */
	assert_int_equal(raft_cluster_submit(&cluster, 1, 5, 100), 0);
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_settled, 100));
	assert_int_equal(applied_at(1), 6); /* the configuration is entry 1 */
	raft_cluster_read(&cluster, 1);
	assert_int_equal(cluster.stats.reads_ok, 1);
	raft_cluster_release(&cluster);
}

static void test_sole_voter_keeps_log_across_restarts(void **state)
{
	uint64_t term = 0;
	unsigned i;

	(void)state;
	start_cluster(1, 2);
	for (i = 0; i < 20; i++) {
		assert_true(cluster.nodes[1].term > term); /* a new term each time */
		term = cluster.nodes[1].term;
		assert_int_equal(raft_cluster_submit(&cluster, 1, 10, 2000), 0);
		assert_true(raft_cluster_run_until(&cluster, raft_cluster_settled, 100));
		assert_int_equal(cluster.last, 1 + 10 * (i + 1));
		/* Applied entries must survive both a kill and a power loss. */
		raft_cluster_crash(&cluster, 1, i % 2);
		raft_cluster_start(&cluster, 1);
	}
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_settled, 100));
	raft_cluster_check_logs(&cluster);
	raft_cluster_release(&cluster);
}

/* ---- Three nodes ---- */

static void test_three_nodes_elect_and_replicate(void **state)
{
	unsigned leader, i;

	(void)state;
	start_cluster(3, 3);
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_has_leader, 5000));
	leader = raft_cluster_leader(&cluster);
	for (i = 0; i < 50; i++) {
		assert_int_equal(raft_cluster_submit(&cluster, leader, 4, 500), 0);
		raft_cluster_run_ms(&cluster, 5);
	}
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_settled, 1000));
	assert_int_equal(raft_cluster_leader(&cluster), leader);
	assert_true(cluster.last >= 201);
	for (i = 1; i <= 3; i++)
		assert_int_equal(cluster.nodes[i].leader, leader);
	raft_cluster_check_logs(&cluster);
	raft_cluster_release(&cluster);
}

static void test_crashed_leader_is_replaced(void **state)
{
	unsigned old_leader, leader;
	uint64_t last;

	(void)state;
	start_cluster(3, 4);
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_has_leader, 5000));
	old_leader = raft_cluster_leader(&cluster);
	assert_int_equal(raft_cluster_submit(&cluster, old_leader, 10, 100), 0);
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_settled, 1000));
	last = cluster.last;
	raft_cluster_crash(&cluster, old_leader, false);
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_has_leader, 5000));
	leader = raft_cluster_leader(&cluster);
	assert_int_not_equal(leader, old_leader);
	assert_int_equal(raft_cluster_submit(&cluster, leader, 10, 100), 0);
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_settled, 1000));
	assert_true(cluster.last >= last + 10);
	raft_cluster_start(&cluster, old_leader);
	raft_cluster_run_ms(&cluster, 1500);
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_settled, 3000));
	assert_int_equal(raft_cluster_leader(&cluster),
			 leader); /* the restarted node does not disrupt it */
	assert_int_equal(applied_at(old_leader), cluster.last);
	raft_cluster_check_logs(&cluster);
	raft_cluster_release(&cluster);
}

/* A killed process closes its connections, so the followers campaign without waiting for an
 * election timeout. A few runs take longer because of a split vote. */
static void test_closed_connection_triggers_early_election(void **state)
{
	unsigned seed, fast_elections = 0;

	(void)state;
	for (seed = 100; seed < 120; seed++) {
		start_cluster(3, seed);
		assert_true(raft_cluster_run_until(&cluster, raft_cluster_has_leader, 5000));
		raft_cluster_run_ms(&cluster, 500);
		raft_cluster_crash(&cluster, raft_cluster_leader(&cluster), false);
		fast_elections += raft_cluster_run_until(&cluster, raft_cluster_has_leader, 450);
		assert_true(raft_cluster_run_until(&cluster, raft_cluster_has_leader, 5000));
		raft_cluster_release(&cluster);
	}
	assert_true(fast_elections >= 16);
}

/* Submits two commands per millisecond for `ms`, ignoring rejections. */
static void run_load(unsigned ms)
{
	while (ms--) {
		unsigned leader = raft_cluster_leader(&cluster);

		if (leader)
			raft_cluster_submit(&cluster, leader, 2, 1000);
		raft_cluster_run_ms(&cluster, 1);
	}
}

static void set_isolated(unsigned node, bool cut)
{
	unsigned b;

	for (b = 1; b <= cluster.cfg.nodes; b++) {
		if (b == node)
			continue;
		net_sim_cut(cluster.net, node, b, cut);
		net_sim_cut(cluster.net, b, node, cut);
	}
}

static void settle(void)
{
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_has_leader, 5000));
	while (raft_cluster_submit(&cluster, raft_cluster_leader(&cluster), 1, 1))
		raft_cluster_run_ms(&cluster, 5);
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_settled, 5000));
	raft_cluster_check_logs(&cluster);
}

/* An isolated leader commits nothing, serves no reads and steps down. When the partition heals,
 * all nodes have the new leader's log. */
static void test_isolated_leader_steps_down(void **state)
{
	unsigned old_leader;
	uint64_t ok, last;

	(void)state;
	start_cluster(3, 5);
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_has_leader, 5000));
	run_load(50);
	old_leader = raft_cluster_leader(&cluster);
	set_isolated(old_leader, true);
	raft_cluster_run_ms(&cluster, 1);
	last = cluster.last;
	assert_int_equal(raft_cluster_submit(&cluster, old_leader, 20, 100), 0);
	ok = cluster.stats.reads_ok;
	raft_cluster_read(&cluster, old_leader);
	raft_cluster_run_ms(&cluster, 900);
	assert_int_equal(cluster.stats.reads_ok, ok);
	raft_cluster_run_ms(&cluster, 4000);
	assert_int_not_equal(cluster.nodes[old_leader].role, RAFT_GROUP_LEADER);
	assert_int_equal(cluster.stats.reads_ok, ok);
	assert_int_equal(cluster.stats.reads_failed, 1);
	assert_int_not_equal(raft_cluster_leader(&cluster), old_leader);
	run_load(50);
	assert_true(cluster.last > last);
	set_isolated(old_leader, false);
	raft_cluster_run_ms(&cluster, 3000);
	settle();
	raft_cluster_release(&cluster);
}

/* A leader that can send but not receive is replaced too. */
static void test_leader_that_cannot_receive_is_replaced(void **state)
{
	unsigned old_leader, b;

	(void)state;
	start_cluster(3, 6);
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_has_leader, 5000));
	old_leader = raft_cluster_leader(&cluster);
	for (b = 1; b <= 3; b++)
		if (b != old_leader)
			net_sim_cut(cluster.net, b, old_leader, true);
	raft_cluster_run_ms(&cluster, 6000);
	assert_int_not_equal(raft_cluster_leader(&cluster), old_leader);
	run_load(50);
	net_sim_heal_all(cluster.net);
	raft_cluster_run_ms(&cluster, 3000);
	settle();
	raft_cluster_release(&cluster);
}

/* Leadership moves to the requested node without an election timeout. */
static void test_transfer_moves_leadership(void **state)
{
	unsigned round, i;

	(void)state;
	start_cluster(3, 7);
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_has_leader, 5000));
	for (round = 0; round < 6; round++) {
		unsigned from = raft_cluster_leader(&cluster), to = from % 3 + 1;

		run_load(30);
		assert_int_equal(raft_group_transfer(cluster.nodes[from].group, to), 0);
		for (i = 0; i < 100 && raft_cluster_leader(&cluster) != to; i++)
			raft_cluster_run_ms(&cluster, 1);
		assert_int_equal(raft_cluster_leader(&cluster), to);
	}
	settle();
	raft_cluster_release(&cluster);
}

/* The leader reads entries that have left its cache from the journal. */
static void test_lagging_follower_catches_up_from_journal(void **state)
{
	struct raft_cluster_config cfg = { .nodes = 3,
					   .seed = 8,
					   .cache_bytes = 20000,
					   .net = raft_cluster_fast_net,
					   .disk = disk_sim_fast };
	unsigned lagging;
	uint64_t last_before_restart;

	(void)state;
	raft_cluster_init(&cluster, &cfg);
	raft_cluster_start_all(&cluster);
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_has_leader, 5000));
	lagging = raft_cluster_leader(&cluster) % 3 + 1;
	run_load(20);
	raft_cluster_crash(&cluster, lagging, true);
	run_load(1500);
	last_before_restart = cluster.last;
	assert_true(last_before_restart > 2000);
	raft_cluster_start(&cluster, lagging);
	raft_cluster_run_ms(&cluster, 2000);
	assert_true(applied_at(lagging) >= last_before_restart);
	settle();
	raft_cluster_release(&cluster);
}

/* A single stalled disk, on a follower or on the leader, does not delay commits. */
static void test_one_slow_disk_does_not_delay_commits(void **state)
{
	unsigned leader, follower;
	uint64_t last;

	(void)state;
	start_cluster(3, 9);
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_has_leader, 5000));
	leader = raft_cluster_leader(&cluster);
	follower = leader % 3 + 1;
	disk_sim_stall(cluster.nodes[follower].disk_sim, 400000);
	last = cluster.last;
	run_load(200);
	assert_true(cluster.last >= last + 350);
	disk_sim_stall(cluster.nodes[follower].disk_sim, 0);
	raft_cluster_run_ms(&cluster, 1000);
	disk_sim_stall(cluster.nodes[leader].disk_sim, 400000);
	last = cluster.last;
	raft_cluster_submit(&cluster, leader, 1, 10);
	raft_cluster_run_ms(&cluster, 200);
	/* The entry is committed and the followers apply it, but the leader waits until the
	 * entry is durable in its own journal. */
	assert_int_equal(applied_at(follower), last + 1);
	assert_int_equal(applied_at(leader), last);
	raft_cluster_run_ms(&cluster, 400);
	assert_int_equal(applied_at(leader), last + 1);
	settle();
	raft_cluster_release(&cluster);
}

/* Acknowledged entries survive repeated power losses of all nodes at once. */
static void test_acked_entries_survive_total_power_loss(void **state)
{
	unsigned round, i;

	(void)state;
	start_cluster(3, 10);
	for (round = 0; round < 10; round++) {
		uint64_t acked_index;

		assert_true(raft_cluster_run_until(&cluster, raft_cluster_has_leader, 5000));
		run_load(20 + round);
		acked_index = cluster.acked_index;
		for (i = 1; i <= 3; i++)
			raft_cluster_crash(&cluster, i, true);
		for (i = 1; i <= 3; i++)
			raft_cluster_start(&cluster, i);
		settle();
		assert_true(applied_at(raft_cluster_leader(&cluster)) > acked_index);
	}
	raft_cluster_release(&cluster);
}

/* ---- Five nodes ---- */

static void test_five_nodes_tolerate_two_crashes(void **state)
{
	unsigned i, n_down = 0;
	uint64_t last;

	(void)state;
	start_cluster(5, 11);
	for (i = 0; i < 2; i++) {
		assert_true(raft_cluster_run_until(&cluster, raft_cluster_has_leader, 5000));
		run_load(50);
		raft_cluster_crash(&cluster, raft_cluster_leader(&cluster), i);
	}
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_has_leader, 8000));
	last = cluster.last;
	run_load(50);
	assert_true(cluster.last > last + 50);
	assert_true(raft_cluster_run_until(&cluster, raft_cluster_settled, 2000));
	/* A third crash loses the quorum, so commits stop. */
	raft_cluster_crash(&cluster, raft_cluster_leader(&cluster), false);
	last = cluster.last;
	raft_cluster_run_ms(&cluster, 10000);
	run_load(50);
	assert_int_equal(cluster.last, last);
	assert_int_equal(raft_cluster_leader(&cluster), 0);
	for (i = 1; i <= 5; i++) {
		if (cluster.nodes[i].alive)
			continue;
		n_down++;
		raft_cluster_start(&cluster, i);
	}
	assert_int_equal(n_down, 3);
	settle();
	raft_cluster_release(&cluster);
}

static const struct CMUnitTest tests[] = {
	cmocka_unit_test(test_sole_voter_leads_immediately),
	cmocka_unit_test(test_sole_voter_keeps_log_across_restarts),
	cmocka_unit_test(test_three_nodes_elect_and_replicate),
	cmocka_unit_test(test_crashed_leader_is_replaced),
	cmocka_unit_test(test_closed_connection_triggers_early_election),
	cmocka_unit_test(test_isolated_leader_steps_down),
	cmocka_unit_test(test_leader_that_cannot_receive_is_replaced),
	cmocka_unit_test(test_transfer_moves_leadership),
	cmocka_unit_test(test_lagging_follower_catches_up_from_journal),
	cmocka_unit_test(test_one_slow_disk_does_not_delay_commits),
	cmocka_unit_test(test_acked_entries_survive_total_power_loss),
	cmocka_unit_test(test_five_nodes_tolerate_two_crashes),
};

int main(void)
{
	sim_quiet();
	if (getenv("GROUP_ONLY"))
		cmocka_set_test_filter(getenv("GROUP_ONLY"));
	return cmocka_run_group_tests(tests, NULL, NULL);
}
