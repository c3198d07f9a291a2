/* Tests that idle Raft groups stop their heartbeats, and that they still detect failures within the
 * usual timeouts. Three nodes run in simulated time. */
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "consensus/transport/message_type.h"
#include "tests/lib/three_nodes.h"

enum { SHARDS = 6, SHARD = 1, LEADER = 2, ELECTION_US = 300000, HEARTBEAT_US = 60000 };
/* The longest election timeout and one split vote. The transport's timeout is longer. */
enum { FAILOVER_US = 4 * ELECTION_US + HEARTBEAT_US };

static unsigned raft_messages;
static struct {
	struct shard_call call;
	bool done;
	int status;
} query;

static struct shard *replica(unsigned node, uint32_t shard)
{
	return node_shard(cluster->nodes[node].node, shard);
}

static bool all_quiescent(void)
{
	for (unsigned node = 1; node <= 3; node++)
		for (uint32_t i = 0; cluster->nodes[node].node && i < SHARDS; i++)
			if (!shard_is_healthy(replica(node, i)) ||
			    !raft_group_quiescent_peers(replica(node, i)->group))
				return false;
	return true;
}

static bool never(void)
{
	return false;
}

static bool leader_replaced(void)
{
	return replica(1, SHARD)->role == RAFT_GROUP_LEADER ||
	       replica(3, SHARD)->role == RAFT_GROUP_LEADER;
}

static bool leader_stepped_down(void)
{
	return replica(LEADER, SHARD)->role != RAFT_GROUP_LEADER;
}

static bool query_done(void)
{
	return query.done;
}

static void on_query(struct shard_call *call, int status, const struct fsm_result *result)
{
	(void)call;
	(void)result;
	query.done = true;
	query.status = status;
}

static int read_at_leader(void)
{
	static const uint8_t bytes[] = { SYSTEM_QUERY_READ_INDEX };

	query.done = false;
	query.call = (struct shard_call){ .cb = on_query };
	shard_client_query(node_client(cluster->nodes[LEADER].node), SHARD, bytes, sizeof bytes,
			   &query.call);
	sim_cluster_poll(cluster, LEADER);
	assert_true(run_until(query_done, FAILOVER_US));
	return query.status;
}

static void cut_leader(bool outgoing, bool incoming)
{
	for (unsigned node = 1; node <= 3; node += 2) {
		net_sim_cut(cluster->net, LEADER, node, outgoing);
		net_sim_cut(cluster->net, node, LEADER, incoming);
	}
}

/* A diverged replica is not repaired, so it stays faulty. */
static void fail_replica(unsigned node)
{
	shard_fail(replica(node, SHARD), FAULT_DIVERGED, &(struct err){ .code = ERR_CORRUPT });
}

static int setup(void **state)
{
	(void)state;
	start_three_nodes(5, SHARDS, false);
	run_until(never, 12 * S);
	assert_true(all_quiescent());
	assert_false(leader_stepped_down());
	return 0;
}

/* Shard 0 is left out, because the nodes read the node table from it. */
static void count_message(void *arg, unsigned from, unsigned to, const uint8_t *p, size_t n)
{
	(void)arg;
	(void)from;
	(void)to;
	raft_messages += n > RAFT_MSG_HEADER && p[0] == MSG_RAFT && get_u32(p + 1);
}

static bool no_shard_active(void)
{
	return node_next_active_shard(cluster->nodes[LEADER].node, 1) == UINT32_MAX;
}

static void test_idle_groups_send_nothing_but_confirm_reads(void **state)
{
	(void)state;
	net_sim_tap(cluster->net, count_message, NULL);
	run_until(never, 20 * S);
	assert_true(run_until(no_shard_active, 60 * S));
	assert_int_equal(raft_messages, 0);
	assert_int_equal(read_at_leader(), 0);
	run_until(never, S);
	assert_int_equal(raft_messages, 4); /* two probes and their responses */
}

static void test_survivors_quiesce_and_wake_for_a_restarted_node(void **state)
{
	(void)state;
	sim_cluster_crash(cluster, LEADER, SIM_CRASH_KILL);
	assert_true(run_until(leader_replaced, ELECTION_US / 2));
	assert_true(run_until(all_quiescent, 3 * S));
	assert_true(sim_cluster_start(cluster, LEADER));
	assert_true(run_until(all_quiescent, 2 * S));
}

static void test_leader_that_cannot_send_is_replaced(void **state)
{
	(void)state;
	cut_leader(true, false);
	assert_true(run_until(leader_replaced, FAILOVER_US));
	assert_true(run_until(leader_stepped_down, ELECTION_US));
}

static void test_leader_that_cannot_receive_steps_down(void **state)
{
	(void)state;
	cut_leader(false, true);
	assert_true(run_until(leader_stepped_down, ELECTION_US + 2 * HEARTBEAT_US));
	assert_true(run_until(leader_replaced, FAILOVER_US));
}

static bool leader_quiescent(void)
{
	return raft_group_quiescent_peers(replica(LEADER, SHARD)->group);
}

static void test_leader_wakes_if_its_quiesce_message_is_blocked(void **state)
{
	(void)state;
	raft_group_wake(replica(LEADER, SHARD)->group);
	assert_true(run_until(leader_quiescent, S));
	cut_leader(true, false);
	run_until(never, ELECTION_US / 2 + HEARTBEAT_US);
	assert_false(leader_quiescent());
}

static void test_isolated_leader_serves_no_read(void **state)
{
	(void)state;
	cut_leader(true, true);
	assert_int_equal(read_at_leader(), ERR_NOT_LEADER);
}

static void test_one_broken_link_causes_no_election(void **state)
{
	uint64_t term = replica(LEADER, SHARD)->term;

	(void)state;
	net_sim_cut(cluster->net, LEADER, 1, true);
	assert_false(run_until(leader_stepped_down, 10 * S));
	net_sim_heal_all(cluster->net);
	assert_true(run_until(all_quiescent, 3 * S));
	assert_int_equal(replica(1, SHARD)->term, term);
}

static void test_failed_leader_on_a_live_node_is_replaced(void **state)
{
	(void)state;
	fail_replica(LEADER);
	assert_true(run_until(leader_replaced, FAILOVER_US));
}

static void test_leader_steps_down_when_its_followers_fail(void **state)
{
	(void)state;
	fail_replica(1);
	fail_replica(3);
	assert_true(run_until(leader_stepped_down, ELECTION_US + 2 * HEARTBEAT_US));
}

static int reject_send(struct net *net, uint64_t peer, const void *head, size_t len,
		       struct entry *const *entries, unsigned n_entries)
{
	(void)net, (void)peer, (void)head, (void)len, (void)entries, (void)n_entries;
	return ERR_FULL;
}

static void test_full_send_queue_does_not_hide_a_failure(void **state)
{
	struct net *net = node_env(cluster->nodes[LEADER].node)->net;
	const struct net_ops *working = net->ops;
	struct net_ops full = *working;

	(void)state;
	full.send = reject_send;
	net->ops = &full;
	fail_replica(LEADER);
	net->ops = working;
	assert_true(run_until(leader_replaced, FAILOVER_US));
}

enum { MANY_SHARDS = 150 };

static bool survivors_lead_all(void)
{
	for (uint32_t i = 0; i < MANY_SHARDS; i++)
		if (replica(1, i)->role != RAFT_GROUP_LEADER &&
		    replica(3, i)->role != RAFT_GROUP_LEADER)
			return false;
	return true;
}

static void test_many_groups_fail_over_without_a_split_vote(void **state)
{
	(void)state;
	start_three_nodes(5, MANY_SHARDS, false);
	run_until(never, 10 * S);
	assert_false(survivors_lead_all());
	sim_cluster_crash(cluster, LEADER, SIM_CRASH_KILL);
	assert_true(run_until(survivors_lead_all, ELECTION_US / 2));
}

static void test_idle_groups_hold_no_journal_entry(void **state)
{
	(void)state;
	for (unsigned node = 1; node <= 3; node++) {
		const struct raft_group *g = replica(node, SHARD)->group;

		assert_true(raft_group_needed_index(g) > raft_group_durable_index(g));
	}
}

#define T(test) cmocka_unit_test_setup_teardown(test, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(test_idle_groups_send_nothing_but_confirm_reads),
		T(test_idle_groups_hold_no_journal_entry),
		T(test_survivors_quiesce_and_wake_for_a_restarted_node),
		T(test_leader_that_cannot_send_is_replaced),
		T(test_leader_that_cannot_receive_steps_down),
		T(test_leader_wakes_if_its_quiesce_message_is_blocked),
		T(test_isolated_leader_serves_no_read),
		T(test_one_broken_link_causes_no_election),
		T(test_failed_leader_on_a_live_node_is_replaced),
		T(test_leader_steps_down_when_its_followers_fail),
		T(test_full_send_queue_does_not_hide_a_failure),
		cmocka_unit_test_teardown(test_many_groups_fail_over_without_a_split_vote,
					  teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
