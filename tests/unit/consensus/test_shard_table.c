/* Tests adding shards to a simulated cluster of three nodes. */
#include "consensus/client/rpc.h"
#include "consensus/fsm/policy.h"
#include "consensus/placement/shard_table.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "tests/lib/three_nodes.h"

enum { INITIAL = 2, MINIMUM_MS = 77000 };

static struct system_cmd add_cmd;
static int outcome; /* of the latest proposal: its status, -1 after an error, or -2 if pending */

static struct node *node_at(unsigned id)
{
	return cluster->nodes[id].node;
}

static bool never(void)
{
	return false;
}

static bool has_outcome(void)
{
	return outcome != -2;
}

static void on_result(struct shard_call *call, int status, const struct fsm_result *r)
{
	(void)call;
	outcome = status ? -1 : r->status;
}

static int propose(uint32_t shard, const struct system_cmd *cmd)
{
	for (unsigned attempt = 0; attempt < 100; attempt++) {
		struct shard_call call = { .cb = on_result };

		outcome = -2;
		node_propose_system(node_at(1), shard, cmd, &call);
		sim_cluster_poll(cluster, 1);
		assert_true(run_until(has_outcome, 30 * S));
		if (outcome >= 0)
			break;
		run_until(never, S / 10);
	}
	return outcome;
}

static bool can_add(void)
{
	return !shard_table_plan(node_at(1), INITIAL, &add_cmd, &(struct err){ 0 });
}

static void start(uint64_t seed)
{
	struct system_cmd minimum = { .type = SYSTEM_CMD_RETAIN,
				      .retain = { .op = RETAIN_MINIMUM, .ttl_ms = MINIMUM_MS } };

	start_three_nodes(seed, INITIAL, false);
	assert_true(run_until(can_add, 30 * S));
	assert_int_equal(propose(0, &minimum), FSM_OK);
}

/* Returns true if every running node has a replica of the new shard with the inherited policy. */
static bool shard_has_started(void)
{
	for (unsigned id = 1; id <= 3; id++) {
		struct node *n = node_at(id);

		if (n && (node_shard_count(n) != INITIAL + 1 || !node_local_fsm(n, INITIAL) ||
			  fsm_minimum_retention_ms(node_local_fsm(n, INITIAL)) != MINIMUM_MS))
			return false;
	}
	return true;
}

static bool started_without_unready_node(void)
{
	for (unsigned id = 1; id <= 3; id++)
		assert_true(node_ready(node_at(id)));
	return shard_has_started();
}

static void test_shard_is_added_once_and_nodes_stay_ready(void **state)
{
	struct system_cmd late = { .type = SYSTEM_CMD_POLICY,
				   .policy = { .version = 1, .ttl_ms = 1000 } };

	(void)state;
	start(1);
	run_until(never, 20 * S); /* The leaders have then been balanced. */
	assert_int_equal(propose(0, &add_cmd), FSM_OK);
	assert_true(run_until(started_without_unready_node, 30 * S));
	assert_int_equal(propose(0, &add_cmd), FSM_EXISTS);
	assert_int_equal(propose(1, &add_cmd), FSM_BAD_REQUEST);
	assert_int_equal(propose(INITIAL, &late), FSM_OK);
	assert_true(shard_has_started());
}

static bool is_distributed(void)
{
	struct policy_result policy = policy_status(node_local_fsm(node_at(1), 0));

	return policy.distributed == policy.version;
}

static void test_policy_reaches_an_unavailable_shard_after_a_change_of_leader(void **state)
{
	struct system_cmd ttl = { SYSTEM_CMD_RETAIN, .retain = { RETAIN_TTL, .ttl_ms = 5000 } };

	(void)state;
	start(3);
	assert_int_equal(propose(0, &add_cmd), FSM_OK);
	assert_true(run_until(shard_has_started, 30 * S));
	assert_int_equal(propose(1, &ttl), FSM_BAD_REQUEST);
	net_sim_drop_shard(cluster->net, 1);
	assert_int_equal(propose(0, &ttl), FSM_OK);
	run_until(never, 5 * S);
	assert_false(is_distributed());
	assert_int_equal(fsm_ttl_ms(node_local_fsm(node_at(1), INITIAL)), 5000);
	for (unsigned id = 1; id <= 3; id++)
		sim_cluster_crash(cluster, id, SIM_CRASH_POWER);
	net_sim_drop_shard(cluster->net, -1);
	for (unsigned id = 1; id <= 3; id++)
		assert_true(sim_cluster_start(cluster, id));
	run_until(never, 10 * S);
	assert_true(is_distributed());
	assert_int_equal(fsm_ttl_ms(node_local_fsm(node_at(1), 1)), 5000);
}

static void test_voter_that_was_down_creates_its_replica_later(void **state)
{
	(void)state;
	start(2);
	sim_cluster_crash(cluster, 3, SIM_CRASH_KILL);
	assert_int_equal(propose(0, &add_cmd), FSM_OK);
	assert_true(run_until(shard_has_started, 30 * S));
	assert_true(sim_cluster_start(cluster, 3));
	assert_true(run_until(shard_has_started, 30 * S));
	assert_int_equal(node_shard(node_at(3), INITIAL)->replica_id, 0);
}

static void test_voter_with_another_disk_joins_as_a_new_replica(void **state)
{
	(void)state;
	start(3);
	add_cmd.added.voters[1].disk_id[0] ^= 1;
	assert_int_equal(propose(0, &add_cmd), FSM_OK);
	assert_true(run_until(shard_has_started, 120 * S));
	assert_int_not_equal(node_shard(node_at(add_cmd.added.voters[1].node), INITIAL)->replica_id,
			     0);
}

static bool acknowledged_by_full_node(void)
{
	journal_set_disk_limits(node_journal(node_at(3)), 0, false);
	for (unsigned id = 1; id <= 2; id++) {
		struct node_shard_info info;

		if (node_shard_count(node_at(id)) == INITIAL)
			continue;
		node_shard_info(node_at(id), INITIAL, &info);
		if (info.raft.member_match[2]) /* The initial members are sorted by node ID. */
			return true;
	}
	return false;
}

static void test_first_entry_is_not_acknowledged_while_the_journal_is_full(void **state)
{
	(void)state;
	start(4);
	assert_int_equal(propose(0, &add_cmd), FSM_OK);
	if (run_until(acknowledged_by_full_node, 5 * S))
		assert_true(journal_shard(node_journal(node_at(3)), INITIAL)->last_index > 0);
	assert_true(run_until(shard_has_started, 60 * S));
}

static bool started_despite_crashes(void)
{
	bool all_up = true;

	for (unsigned id = 1; id <= 3; id++)
		all_up &= node_at(id) || sim_cluster_start(cluster, id);
	return all_up && shard_has_started();
}

static void test_creation_survives_power_loss_at_each_disk_operation(void **state)
{
	for (unsigned first = 0; first < 48; first += 3) {
		start(10 + first);
		assert_int_equal(propose(0, &add_cmd), FSM_OK);
		for (unsigned id = 1; id <= 3; id++)
			sim_cluster_crash_at(cluster, id, first + id);
		assert_true(run_until(started_despite_crashes, 60 * S));
		assert_true(cluster->crashes || first > 15);
		teardown(state);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_teardown(test_shard_is_added_once_and_nodes_stay_ready, teardown),
		cmocka_unit_test_teardown(test_voter_that_was_down_creates_its_replica_later,
					  teardown),
		cmocka_unit_test_teardown(
			test_policy_reaches_an_unavailable_shard_after_a_change_of_leader,
			teardown),
		cmocka_unit_test_teardown(test_voter_with_another_disk_joins_as_a_new_replica,
					  teardown),
		cmocka_unit_test_teardown(
			test_first_entry_is_not_acknowledged_while_the_journal_is_full, teardown),
		cmocka_unit_test(test_creation_survives_power_loss_at_each_disk_operation),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
