/* Tests what the main loop does while a shard loop has a job. Three nodes run in simulated time,
 * and each test starts when the leader has handed over a command. */
#include "consensus/client/rpc.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/leader/subscription.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "tests/lib/three_nodes.h"

enum { SHARDS = 6, SHARD = 1, LEADER = 2 };

static struct request {
	struct shard_call call;
	unsigned order; /* of the callback, from 1 */
	int status;
	uint64_t version;
} first, second;
static unsigned callbacks;
static uint64_t first_index;

static struct shard *leader(void)
{
	return node_shard(cluster->nodes[LEADER].node, SHARD);
}

static void on_result(struct shard_call *call, int status, const struct fsm_result *result)
{
	struct read_index_result read;
	struct request *r = container_of(call, struct request, call);

	assert_int_equal(r->order, 0);
	r->order = ++callbacks;
	r->status = status;
	r->version = result && read_index_result_get(&read, result->data, result->len) ?
			     read.applied_index :
			     0;
}

/* Any command that enters the log will do. This one changes nothing. */
static const struct system_cmd command = { .type = SYSTEM_CMD_FEATURE, .level = 1 };

static void propose(struct request *r)
{
	struct shard_client *client = node_client(leader()->node);
	struct buf *request = shard_client_request_buffer(client);

	system_cmd_encode(request, &command);
	shard_client_propose(client, SHARD, request->data, request->len, &r->call);
	sim_cluster_poll(cluster, LEADER);
}

static struct raft_group_info raft_info(void)
{
	struct raft_group_info info;

	raft_group_info(leader()->group, &info);
	return info;
}

static bool never(void)
{
	return false;
}

static bool loop_is_busy(void)
{
	return node_shard_is_busy(leader()->node, SHARD);
}

static bool second_done(void)
{
	return second.order;
}

static bool caught_up(void)
{
	return shard_is_healthy(leader()) && raft_info().applied_index >= first_index;
}

static int setup(void **state)
{
	(void)state;
	loop_config.shard_loops = 2;
	start_three_nodes(5, SHARDS, false);
	run_until(never, 12 * S);
	callbacks = 0;
	first = second = (struct request){ .call.cb = on_result };
	propose(&first);
	first_index = raft_info().last_index;
	assert_true(run_until(loop_is_busy, S));
	assert_int_equal(raft_info().commit_index, first_index);
	return 0;
}

static void assert_job_has_not_run(void)
{
	assert_int_equal(store_meta(leader()->store)->applied_index, first_index - 1);
	assert_int_equal(callbacks, 0);
}

static void proposals_are_replicated_without_waiting_for_the_job(void **state)
{
	(void)state;
	propose(&second);
	assert_int_equal(raft_info().last_index, first_index + 1);
	assert_job_has_not_run();
	assert_true(run_until(second_done, S));
	assert_int_equal(first.order, 1);
	assert_int_equal(first.status | second.status, 0);
}

static void a_query_is_postponed_and_sees_the_job(void **state)
{
	static const uint8_t query[] = { SYSTEM_QUERY_READ_INDEX };

	(void)state;
	shard_client_query(node_client(leader()->node), SHARD, query, sizeof query, &second.call);
	sim_cluster_poll(cluster, LEADER);
	assert_job_has_not_run();
	assert_true(run_until(second_done, S));
	assert_int_equal(second.version, first_index);
}

static void reading_the_state_waits_but_runs_no_callback(void **state)
{
	struct fsm *m = node_local_fsm(leader()->node, SHARD);

	(void)state;
	assert_int_equal(store_meta(m->store)->applied_index, first_index);
	assert_int_equal(callbacks, 0);
	sim_cluster_poll(cluster, LEADER);
	assert_int_equal(callbacks, 1);
}

static void a_replica_that_fails_during_a_job_is_repaired(void **state)
{
	(void)state;
	shard_fail(leader(), FAULT_STATE, &(struct err){ .code = ERR_CORRUPT });
	assert_true(run_until(caught_up, 60 * S));
	assert_int_equal(first.status, ERR_UNKNOWN_OUTCOME);
}

static void a_job_lost_in_a_crash_is_repeated_with_another_number_of_loops(void **state)
{
	(void)state;
	sim_cluster_crash(cluster, LEADER, SIM_CRASH_POWER);
	cluster->cfg.loop.shard_loops = 3;
	assert_true(sim_cluster_start(cluster, LEADER));
	assert_true(run_until(caught_up, 60 * S));
	assert_int_equal(callbacks, 0);
}

static void no_system_command_is_proposed_after_a_corrupt_row_was_read(void **state)
{
	(void)state;
	store_report_missing_row(shard_store(leader()), SYSTEM_TABLE_RETAIN);
	node_propose_system(leader()->node, SHARD, &command, &second.call);
	sim_cluster_poll(cluster, LEADER);
	assert_int_equal(second.status, ERR_UNAVAILABLE);
	assert_int_equal(raft_info().last_index, first_index);
	assert_true(leader()->faulty);
}

/* ---- Subscriptions ---- */

static unsigned admissions, datagrams;

/* Behaves as if the subscriber's data were on disk, and then rejects the subscriber. */
static int admit_on_third_attempt(struct node *node, struct fsm *fsm, struct subscriber *subscriber,
				  struct fsm_result *start, struct buf *data)
{
	(void)node, (void)fsm, (void)start, (void)data;
	assert_false(loop_is_busy());
	assert_false(subscriber->yields);
	return ++admissions < 3 ? ERR_AGAIN : ERR_PERM;
}

static void count_datagram(struct node *node, struct fsm *fsm, const uint8_t *data, size_t len)
{
	(void)node, (void)fsm, (void)data;
	assert_false(loop_is_busy());
	assert_int_equal(len, 2);
	datagrams++;
}

static void on_end(struct shard_subscription *sub, int status)
{
	(void)sub;
	on_result(&second.call, status, NULL);
}

static void the_policy_runs_between_jobs_and_may_wait_for_the_disk(void **state)
{
	static const struct subscription_policy policy = { .admit = admit_on_third_attempt,
							   .datagram = count_datagram };
	struct shard_subscription sub = { .end = on_end };
	struct node *n = leader()->node;

	(void)state;
	while (node_shard_of(n, sub.key) != SHARD)
		sub.key++;
	subscription_set_policy(n, &policy);
	shard_client_subscribe(node_client(n), SHARD, &sub);
	shard_client_send_datagram(node_client(n), SHARD, (const uint8_t *)"hi", 2);
	sim_cluster_poll(cluster, LEADER);
	assert_job_has_not_run();
	assert_true(run_until(second_done, S));
	assert_int_equal(second.status, ERR_PERM);
	assert_int_equal(admissions, 3);
	assert_int_equal(datagrams, 1);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(proposals_are_replicated_without_waiting_for_the_job),
		TEST(a_query_is_postponed_and_sees_the_job),
		TEST(reading_the_state_waits_but_runs_no_callback),
		TEST(a_replica_that_fails_during_a_job_is_repaired),
		TEST(a_job_lost_in_a_crash_is_repeated_with_another_number_of_loops),
		TEST(no_system_command_is_proposed_after_a_corrupt_row_was_read),
		TEST(the_policy_runs_between_jobs_and_may_wait_for_the_disk),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
