/* Randomized tests of membership changes under partitions, crashes and wiped disks. Groups grow and
 * shrink, replicas are replaced on the same node, and removed replicas keep running. The simulated
 * cluster checks the invariants listed in tests/lib/raft_cluster.h.
 *
 *   GROUP_SEEDS=500 test_raft_membership_chaos     runs 500 seeds for each cluster size
 *   GROUP_SEED=17 test_raft_membership_chaos       runs one seed and prints its trace */
#include "base/alloc.h"
#include "consensus/raft/raft_impl.h"
#include "tests/lib/raft_chaos.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define CHAOS_MS 15000
#define HEAL_MS 30000
#define SEEDS 12 /* default for GROUP_SEEDS */
#define OPS 4

static struct raft_cluster cluster;
static struct raft_group_change change;
static bool change_pending;
static unsigned n_done[OPS], n_unknown, n_failed, max_voters;

static uint64_t random_below(uint64_t n)
{
	return rand_below(&cluster.sim.rand, n);
}

static unsigned random_node(void)
{
	return 1 + (unsigned)random_below(cluster.cfg.nodes);
}

/* ---- Membership changes ---- */

static void on_change(struct raft_group_change *c, int status)
{
	change_pending = false;
	sim_trace(&cluster.sim, "change %d of node %" PRIu64 ": %d", c->op, c->id, status);
	if (!status) {
		n_done[c->op]++;
	} else if (status == ERR_UNKNOWN_OUTCOME) {
		n_unknown++;
	} else {
		n_failed++;
	}
}

static unsigned count_voters(void)
{
	unsigned i, n = 0;

	for (i = 0; i < cluster.conf.n; i++)
		n += cluster.conf.members[i].voter;
	if (n > max_voters)
		max_voters = n;
	return n;
}

/* Requests a random change. It may be invalid, in which case the group must reject it. */
static void request_random_change(void)
{
	unsigned leader = raft_cluster_leader(&cluster), id = random_node(), goal;
	struct raft_group_info info;
	struct err e = { 0 };

	if (!leader || change_pending)
		return;
	raft_group_info(cluster.nodes[leader].group, &info);
	goal = 1 + 2 * (unsigned)random_below(3);
	memset(&change, 0, sizeof change);
	change.cb = on_change;
	change.id = id;
	change.allow_single_voter = random_below(3) == 0;
	if (random_below(4) == 0)
		change.op = (enum raft_group_change_op)random_below(OPS);
	else if (node_set_has(&info.joiners, id))
		change.op = RAFT_GROUP_ADD;
	else if (count_voters() < goal)
		change.op = RAFT_GROUP_PROMOTE;
	else
		change.op = random_below(2) ? RAFT_GROUP_REMOVE : RAFT_GROUP_DEMOTE;
	if (id == leader && change.op >= RAFT_GROUP_DEMOTE && random_below(2)) {
		raft_group_transfer(cluster.nodes[leader].group, random_node());
		return;
	}
	if (!raft_group_change(cluster.nodes[leader].group, &change, &e)) {
		sim_trace(&cluster.sim, "leader %u: change %d of node %u", leader, change.op, id);
		change_pending = true;
	}
}

/* Gives a random node a new, empty replica, unless its current replica is a member. */
static void start_random_joiner(void)
{
	unsigned id = random_node();

	if (!raft_cluster_is_member(&cluster, id) &&
	    cluster.n_old_disks < CLUSTER_OLD_DISKS_MAX - 1) {
		sim_trace(&cluster.sim, "node %u: a new replica", id);
		raft_cluster_join(&cluster, id);
	}
}

/* ---- Faults ---- */

/* If the leader crashes, the callback of its pending change never runs. */
static void crash(unsigned node)
{
	if (!cluster.nodes[node].alive)
		return;
	if (cluster.nodes[node].role == RAFT_GROUP_LEADER)
		change_pending = false;
	raft_cluster_crash(&cluster, node, random_below(3) > 0);
}

static void inject_random_fault(void)
{
	unsigned a = random_node(), b = random_node(), leader = raft_cluster_leader(&cluster), i,
		 side;

	switch (random_below(12)) {
	case 0:
	case 1:
		side = (unsigned)random_below(1u << cluster.cfg.nodes);
		for (a = 1; a <= cluster.cfg.nodes; a++)
			for (b = 1; b <= cluster.cfg.nodes; b++)
				if ((side >> (a - 1) ^ side >> (b - 1)) & 1)
					net_sim_cut(cluster.net, a, b, true);
		break;
	case 2:
		if (leader)
			for (i = 1; i <= cluster.cfg.nodes; i++)
				if (i != leader && random_below(4)) {
					net_sim_cut(cluster.net, leader, i, true);
					net_sim_cut(cluster.net, i, leader, true);
				}
		break;
	case 3:
		if (a != b)
			net_sim_cut(cluster.net, a, b, true);
		break;
	case 4:
		crash(a);
		break;
	case 5:
		if (leader)
			crash(leader);
		break;
	case 6:
		crash(a);
		crash(b);
		break;
	case 7:
		disk_sim_stall(cluster.nodes[a].disk_sim, random_below(300000));
		break;
	default:
		net_sim_heal_all(cluster.net);
		disk_sim_stall(cluster.nodes[a].disk_sim, 0);
		break;
	}
	chaos_restart_some(&cluster);
}

/* Returns true if no removed replica still considers itself a member. */
static bool all_removals_detected(struct raft_cluster *c)
{
	unsigned i;

	for (i = 1; i <= c->cfg.nodes; i++) {
		const struct raft_node *n = &c->nodes[i];

		if (!n->alive || raft_cluster_is_member(c, i) || raft_group_is_removed(n->group))
			continue;
		/* A replica that never received the entry that added it is still joining. */
		if (self_is_member(n->group))
			return false;
	}
	return true;
}

/* Runs one seed and returns the hash of its event trace. */
static uint64_t run_chaos(unsigned nodes, unsigned bootstrap_nodes, uint64_t seed, bool verbose)
{
	struct raft_cluster_config cfg = { .nodes = nodes,
					   .bootstrap_nodes = bootstrap_nodes,
					   .verbose = verbose };
	uint64_t end, next, hash;

	chaos_config(&cfg, seed);
	change_pending = false;
	n_unknown = n_failed = max_voters = 0;
	memset(n_done, 0, sizeof n_done);
	raft_cluster_init(&cluster, &cfg);
	raft_cluster_start_all(&cluster);
	end = cluster.sim.now_us + CHAOS_MS * 1000;
	next = cluster.sim.now_us;
	while (cluster.sim.now_us < end) {
		if (cluster.sim.now_us >= next) {
			if (seed % 6) /* every sixth seed runs without faults */
				inject_random_fault();
			next += 20000 + random_below(500000);
		}
		if (random_below(4) == 0)
			request_random_change();
		if (random_below(60) == 0)
			start_random_joiner();
		chaos_client_load(&cluster, 8, 500);
		raft_cluster_run_ms(&cluster, 1 + random_below(30));
	}
	chaos_heal(&cluster);
	chaos_check_liveness(&cluster, 4000);
	if (!raft_cluster_run_until(&cluster, all_removals_detected, HEAL_MS))
		raft_cluster_fail(&cluster, "a removed replica has not learned of its removal");
	raft_cluster_check_logs(&cluster);
	hash = cluster.sim.trace_hash;
	printf("  seed %-5" PRIu64 " nodes %u: %" PRIu64 " entries, %" PRIu64 " leaders, %" PRIu64
	       " crashes, %u added, %u promoted, %u demoted, %u removed, %u unknown,"
	       " up to %u voters, %u at the end, %" PRIu64 " installs\n",
	       seed, nodes, cluster.last, cluster.stats.leaders, cluster.stats.crashes,
	       n_done[RAFT_GROUP_ADD], n_done[RAFT_GROUP_PROMOTE], n_done[RAFT_GROUP_DEMOTE],
	       n_done[RAFT_GROUP_REMOVE], n_unknown, max_voters, count_voters(),
	       cluster.stats.installs);
	raft_cluster_release(&cluster);
	return hash;
}

struct cluster_size {
	unsigned nodes, bootstrap_nodes;
};

static void run_seed(const void *arg, uint64_t seed, bool verbose)
{
	const struct cluster_size *k = arg;

	run_chaos(k->nodes, k->bootstrap_nodes, seed, verbose);
}

static void run_seeds(unsigned nodes, unsigned bootstrap_nodes)
{
	struct cluster_size k = { nodes, bootstrap_nodes };

	chaos_run_seeds(SEEDS, run_seed, &k);
}

static void test_one_bootstrap_voter_on_five_nodes(void **state)
{
	(void)state;
	run_seeds(5, 1);
}

static void test_three_bootstrap_voters_on_five_nodes(void **state)
{
	(void)state;
	run_seeds(5, 3);
}

static void test_five_bootstrap_voters_on_seven_nodes(void **state)
{
	(void)state;
	run_seeds(7, 5);
}

static void test_runs_are_deterministic(void **state)
{
	(void)state;
	assert_int_equal(run_chaos(5, 3, 1001, false), run_chaos(5, 3, 1001, false));
	assert_int_not_equal(run_chaos(5, 3, 1001, false), run_chaos(5, 3, 1002, false));
}

static const struct CMUnitTest tests[] = {
	cmocka_unit_test(test_one_bootstrap_voter_on_five_nodes),
	cmocka_unit_test(test_three_bootstrap_voters_on_five_nodes),
	cmocka_unit_test(test_five_bootstrap_voters_on_seven_nodes),
	cmocka_unit_test(test_runs_are_deterministic),
};

int main(void)
{
	sim_quiet();
	if (getenv("GROUP_ONLY"))
		cmocka_set_test_filter(getenv("GROUP_ONLY"));
	return cmocka_run_group_tests(tests, NULL, NULL);
}
