/* Randomized tests of a Raft group under partitions, crashes, slow disks and leadership transfers.
 * The simulated cluster checks the invariants listed in tests/lib/raft_cluster.h.
 *
 *   GROUP_SEEDS=500 test_raft_chaos     runs 500 seeds for each cluster size
 *   GROUP_SEED=17 test_raft_chaos       runs one seed and prints its trace */
#include "base/alloc.h"
#include "tests/lib/raft_chaos.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define CHAOS_MS 12000
#define SEEDS 12 /* default for GROUP_SEEDS */

static struct raft_cluster cluster;

static uint64_t random_below(uint64_t n)
{
	return rand_below(&cluster.sim.rand, n);
}

static unsigned random_node(void)
{
	return 1 + (unsigned)random_below(cluster.cfg.nodes);
}

static void cut_both(unsigned a, unsigned b)
{
	net_sim_cut(cluster.net, a, b, true);
	net_sim_cut(cluster.net, b, a, true);
}

static void isolate(unsigned node)
{
	unsigned b;

	sim_trace(&cluster.sim, "node %u is isolated", node);
	for (b = 1; b <= cluster.cfg.nodes; b++)
		if (b != node)
			cut_both(node, b);
}

static void random_partition(void)
{
	unsigned a, b, side = (unsigned)random_below(1u << cluster.cfg.nodes);

	sim_trace(&cluster.sim, "split %x", side);
	for (a = 1; a <= cluster.cfg.nodes; a++)
		for (b = a + 1; b <= cluster.cfg.nodes; b++)
			if ((side >> (a - 1) ^ side >> (b - 1)) & 1)
				cut_both(a, b);
}

static void crash(unsigned node)
{
	if (cluster.nodes[node].alive)
		raft_cluster_crash(&cluster, node, random_below(3) > 0);
}

static void random_transfer(void)
{
	unsigned leader = raft_cluster_leader(&cluster), to = random_node();

	if (leader && to != leader && !raft_group_transfer(cluster.nodes[leader].group, to))
		sim_trace(&cluster.sim, "transfer %u to %u", leader, to);
}

static void inject_random_fault(void)
{
	unsigned a = random_node(), b = random_node(), leader = raft_cluster_leader(&cluster);

	switch (random_below(14)) {
	case 0:
		if (leader)
			isolate(leader);
		break;
	case 1:
		isolate(a);
		break;
	case 2:
		random_partition();
		break;
	case 3:
	case 4:
		if (a != b)
			net_sim_cut(cluster.net, a, b, true);
		break;
	case 5:
	case 6:
		crash(a);
		break;
	case 7:
		if (leader)
			crash(leader);
		break;
	case 8:
		crash(a);
		crash(b);
		break;
	case 9:
		if (random_below(8) == 0) /* crash all nodes */
			for (a = 1; a <= cluster.cfg.nodes; a++)
				crash(a);
		break;
	case 10:
		disk_sim_stall(cluster.nodes[a].disk_sim, random_below(300000));
		break;
	case 11:
		random_transfer();
		break;
	default:
		net_sim_heal_all(cluster.net);
		disk_sim_stall(cluster.nodes[a].disk_sim, 0);
		break;
	}
	chaos_restart_some(&cluster);
}

/* Runs one seed and returns the hash of its event trace. */
static uint64_t run_chaos(unsigned nodes, uint64_t seed, bool verbose)
{
	struct raft_cluster_config cfg = { .nodes = nodes, .verbose = verbose };
	uint64_t end, next, hash;

	chaos_config(&cfg, seed);
	if (seed % 10 == 3) {
		/* Use a journal that fills up occasionally. It holds twice the maximum of
		 * uncommitted data, because uncommitted entries cannot be released. */
		cfg.ring_bytes = 4u << 20;
		cfg.checkpoint_ms = 2500;
	}
	raft_cluster_init(&cluster, &cfg);
	raft_cluster_start_all(&cluster);
	end = cluster.sim.now_us + CHAOS_MS * 1000;
	next = cluster.sim.now_us;
	while (cluster.sim.now_us < end) {
		if (cluster.sim.now_us >= next) {
			inject_random_fault();
			next += 20000 + random_below(400000);
		}
		chaos_client_load(&cluster, 12, 3000);
		raft_cluster_run_ms(&cluster, 1 + random_below(15));
	}
	chaos_heal(&cluster);
	chaos_check_liveness(&cluster, 2500);
	raft_cluster_check_logs(&cluster);
	hash = cluster.sim.trace_hash;
	printf("  seed %-5" PRIu64 " nodes %u: %" PRIu64 " entries, %" PRIu64 " leaders, %" PRIu64
	       " crashes, %" PRIu64 " reads, %" PRIu64 " failed reads, %" PRIu64 " rejected\n",
	       seed, nodes, cluster.last, cluster.stats.leaders, cluster.stats.crashes,
	       cluster.stats.reads_ok, cluster.stats.reads_failed, cluster.stats.rejected);
	raft_cluster_release(&cluster);
	return hash;
}

static void run_seed(const void *nodes, uint64_t seed, bool verbose)
{
	run_chaos(*(const unsigned *)nodes, seed, verbose);
}

static void run_seeds(unsigned nodes)
{
	chaos_run_seeds(SEEDS, run_seed, &nodes);
}

static void test_one_node_survives_faults(void **state)
{
	(void)state;
	run_seeds(1);
}

static void test_three_nodes_survive_faults(void **state)
{
	(void)state;
	run_seeds(3);
}

static void test_five_nodes_survive_faults(void **state)
{
	(void)state;
	run_seeds(5);
}

/* A failure can be debugged only if its seed reproduces the run. */
static void test_runs_are_deterministic(void **state)
{
	(void)state;
	assert_int_equal(run_chaos(3, 1001, false), run_chaos(3, 1001, false));
	assert_int_not_equal(run_chaos(3, 1001, false), run_chaos(3, 1002, false));
}

static const struct CMUnitTest tests[] = {
	cmocka_unit_test(test_one_node_survives_faults),
	cmocka_unit_test(test_three_nodes_survive_faults),
	cmocka_unit_test(test_five_nodes_survive_faults),
	cmocka_unit_test(test_runs_are_deterministic),
};

int main(void)
{
	sim_quiet();
	if (getenv("GROUP_ONLY"))
		cmocka_set_test_filter(getenv("GROUP_ONLY"));
	return cmocka_run_group_tests(tests, NULL, NULL);
}
