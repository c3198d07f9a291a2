/* Tests that the controller moves leaderships according to the node states in the node table, on
 * three simulated nodes. test_reconcile.c tests the same logic against a fake cluster. */
#include "consensus/cluster/node_table.h"
#include "consensus/node_info.h"
#include "consensus/placement/controller.h"
#include "consensus/placement/replica_report.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "services/client.h"
#include "tests/lib/operation.h"
#include "tests/lib/three_nodes.h"

enum { SHARDS = 6 };

static int setup(void **state)
{
	(void)state;
	start_three_nodes(11, SHARDS, true);
	return 0;
}

static int setup_without_balancing(void **state)
{
	(void)state;
	start_three_nodes(11, SHARDS, false);
	return 0;
}

static bool never(void)
{
	return false;
}

static unsigned led_by(unsigned id)
{
	struct node_info ni;

	if (!cluster->nodes[id].node)
		return 0;
	node_info(cluster->nodes[id].node, &ni);
	return ni.led;
}

static bool leaders_balanced(void)
{
	return led_by(1) == 2 && led_by(2) == 2 && led_by(3) == 2;
}

/* Returns true once every node table has all three disk IDs and leaderships are balanced. */
static bool cluster_settled(void)
{
	unsigned i, k;

	for (i = 1; i <= 3; i++)
		for (k = 1; k <= 3; k++)
			if (!node_row_has_disk(&node_table_get(cluster->nodes[i].node)->rows[k]))
				return false;
	return leaders_balanced();
}

static bool node2_drained(void)
{
	return led_by(1) + led_by(3) == SHARDS && led_by(2) == 0;
}

static struct {
	bool done;
	int status;
} proposal;

static void on_set(struct service_call *c, int status, const struct fsm_result *r)
{
	(void)c;
	proposal.done = true;
	proposal.status = status ? status : r->status;
}

static bool proposal_done(void)
{
	return proposal.done;
}

static void set_state(unsigned id, enum node_state s)
{
	static struct service_call call;
	struct node_row m = node_table_get(cluster->nodes[1].node)->rows[id];
	struct cmd c;

	m.state = s;
	c = SYSTEM_CMD(NODE_SET, .node = { NODE_SET, m });
	call = (struct service_call){ .cb = on_set };
	proposal.done = false;
	service_propose(node_client(cluster->nodes[1].node), 0, &c, &call);
	sim_cluster_poll(cluster, 1);
	assert_true(run_until(proposal_done, 10 * S));
	assert_int_equal(proposal.status, 0);
}

static bool no_node_manages_placement(void)
{
	unsigned i;

	for (i = 1; i <= 3; i++)
		if (controller_manages_placement(cluster->nodes[i].node))
			return false;
	return true;
}

static void test_draining_node_gives_up_leaderships(void **state)
{
	(void)state;
	assert_true(run_until(cluster_settled, 60 * S));
	set_state(2, NODE_STATE_DRAINING);
	assert_true(run_until(node2_drained, 30 * S));
	/* The assignment is stable, and the other two nodes lead three shards each. */
	assert_false(run_until(never, 30 * S));
	assert_true(node2_drained());
	assert_int_equal(led_by(1), 3);
	set_state(2, NODE_STATE_ACTIVE);
	assert_true(run_until(no_node_manages_placement, 10 * S));
	assert_true(run_until(leaders_balanced, 30 * S));
}

static bool node1_drained(void)
{
	return led_by(2) + led_by(3) == SHARDS && led_by(1) == 0;
}

/* Draining node 1, which leads the metadata shard, moves the controller to another node. */
static void test_controller_can_drain_its_own_node(void **state)
{
	(void)state;
	assert_true(run_until(cluster_settled, 60 * S));
	set_state(1, NODE_STATE_DRAINING);
	assert_true(run_until(node1_drained, 30 * S));
	sim_cluster_crash(cluster, 3, SIM_CRASH_POWER);
	/* Every shard keeps a quorum and a leader, even if that is the draining node. */
	assert_false(run_until(never, 20 * S));
	assert_int_equal(led_by(1) + led_by(2), SHARDS);
	assert_true(sim_cluster_start(cluster, 3));
	assert_true(run_until(node1_drained, 60 * S));
}

/* ---- Leadership stability ---- */

static unsigned n_leader_changes;
static unsigned last_leader[SHARDS];
static uint64_t last_term[SHARDS];

/* Adds the leader changes since the previous call to n_leader_changes. A deposed leader that has
 * not yet heard of the new term does not count. */
static void count_leader_changes(void)
{
	unsigned id;
	uint32_t i;

	for (i = 0; i < SHARDS; i++)
		for (id = 1; id <= 3; id++) {
			struct node *n = cluster->nodes[id].node;

			if (!n || node_shard(n, i)->role != RAFT_GROUP_LEADER ||
			    last_leader[i] == id || node_shard(n, i)->term < last_term[i])
				continue;
			n_leader_changes += last_leader[i] != 0;
			last_leader[i] = id;
			last_term[i] = node_shard(n, i)->term;
		}
}

/* A condition for run_until() that never holds, but counts leader changes. */
static bool keep_counting(void)
{
	count_leader_changes();
	return false;
}

static bool node3_drained(void)
{
	count_leader_changes();
	return led_by(1) + led_by(2) == SHARDS && led_by(3) == 0;
}

/* The default placement by shard number gives node 3 two leaderships, while the planner gives a
 * draining node none. If both were active, leaderships would oscillate. Each must move only once,
 * even when the controller fails over or restarts. */
static void test_leaderships_do_not_oscillate(void **state)
{
	(void)state;
	memset(last_term, 0, sizeof last_term);
	assert_true(run_until(cluster_settled, 60 * S));
	/* The planner avoids nodes that have only just connected. */
	assert_false(run_until(never, 30 * S));
	count_leader_changes();
	n_leader_changes = 0;
	set_state(3, NODE_STATE_DRAINING);
	assert_true(run_until(node3_drained, 30 * S));
	assert_int_equal(n_leader_changes, SHARDS / 3);
	assert_false(run_until(keep_counting, 30 * S));
	assert_int_equal(n_leader_changes, SHARDS / 3);
	/* Node 2 takes over the controller and all shards of node 1. After the restart, node 1
	 * gets about half of the shards back, and node 3 gets none. */
	sim_cluster_crash(cluster, 1, SIM_CRASH_POWER);
	assert_false(run_until(keep_counting, 20 * S));
	assert_true(sim_cluster_start(cluster, 1));
	assert_false(run_until(keep_counting, 40 * S));
	assert_true(node3_drained());
	assert_in_range(led_by(1), SHARDS / 2 - 1, SHARDS / 2 + 1);
	n_leader_changes = 0;
	assert_false(run_until(keep_counting, 60 * S));
	assert_int_equal(n_leader_changes, 0);
}

/* The controller gives no leadership to a node that has just connected, but must not take any away
 * from it either. */
static void test_recently_connected_leader_keeps_its_shards(void **state)
{
	(void)state;
	memset(last_term, 0, sizeof last_term);
	assert_true(run_until(cluster_settled, 60 * S));
	set_state(1, NODE_STATE_CORDONED);
	assert_false(run_until(keep_counting, 30 * S));
	n_leader_changes = 0;
	/* Both nodes keep their quorums through node 3. */
	net_sim_cut(cluster->net, 1, 2, true);
	net_sim_cut(cluster->net, 2, 1, true);
	assert_false(run_until(keep_counting, 10 * S));
	assert_true(led_by(2) > 0);
	assert_false(net_sim_is_up(cluster->net, 1, 2));
	net_sim_heal_all(cluster->net);
	assert_false(run_until(keep_counting, 20 * S));
	assert_int_equal(n_leader_changes, 0);
}

static bool node_table_exists(void)
{
	return node_table_get(cluster->nodes[1].node)->epoch;
}

static bool a_voter_is_missing(void)
{
	for (unsigned id = 1; id <= 3; id++)
		for (uint32_t i = 0; i < SHARDS; i++) {
			const struct shard *s = node_shard(cluster->nodes[id].node, i);
			struct raft_group_info raft;

			if (!s->group)
				return true;
			raft_group_info(s->group, &raft);
			if (raft.conf.n < 3)
				return true;
		}
	return false;
}

/* A cordon makes the controller manage placement. It would remove the replicas of a node that the
 * table did not list yet. */
static void test_cordon_in_a_new_cluster_removes_no_voter(void **state)
{
	(void)state;
	assert_true(run_until(node_table_exists, 60 * S));
	assert_int_equal(node_table_get(cluster->nodes[1].node)->bootstrap_nodes, 0xe);
	set_state(1, NODE_STATE_CORDONED);
	assert_false(run_until(a_voter_is_missing, 60 * S));
	assert_true(controller_manages_placement(cluster->nodes[1].node));
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(test_draining_node_gives_up_leaderships),
		T(test_controller_can_drain_its_own_node),
		T(test_leaderships_do_not_oscillate),
		T(test_cordon_in_a_new_cluster_removes_no_voter),
		cmocka_unit_test_setup_teardown(test_recently_connected_leader_keeps_its_shards,
						setup_without_balancing, teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
