/* Tests the poll with which one node collects the replica reports of all nodes
 * (consensus/placement/replica_report.h), on three simulated nodes. */
#include "consensus/placement/replica_report.h"
#include "consensus/runtime/node_core.h"
#include "consensus/transport/message_type.h"
#include "tests/lib/three_nodes.h"

enum { SHARDS = 6 };

static unsigned n_completed;

static int setup(void **state)
{
	(void)state;
	start_three_nodes(7, SHARDS, false);
	n_completed = 0;
	return 0;
}

static void on_poll_done(struct replica_poll_request *req)
{
	(void)req;
	n_completed++;
}

static void run_for(uint64_t us)
{
	uint64_t end = cluster->sim.now_us + us;

	while (cluster->sim.now_us < end && !cluster->failure[0] && sim_cluster_step(cluster))
		;
	if (cluster->failure[0])
		fail_msg("%s", cluster->failure);
}

static void test_poll_reports_all_shards(void **state)
{
	struct replica_poll_request req[3] = { { .cb = on_poll_done },
					       { .cb = on_poll_done },
					       { .cb = on_poll_done } };
	struct node *n = cluster->nodes[2].node;
	unsigned leads = 0, k;
	uint32_t i;

	(void)state;
	run_for(20 * S);
	replica_poll_start(n, &req[0]);
	replica_poll_start(n, &req[1]); /* shares the poll of the first request */
	replica_poll_start(n, &req[2]);
	replica_poll_cancel(n, &req[2]);
	assert_int_equal(n_completed, 0);
	sim_cluster_poll(cluster, 2);
	run_for(2 * S);
	assert_int_equal(n_completed, 2);
	assert_int_equal(node_set_mask(node_reachable_set(n)), 0xe);
	for (i = 0; i < SHARDS; i++) {
		const struct shard_report *p = replica_report_get(n, i);

		assert_true(p->known && !p->busy);
		assert_int_equal(p->n, 3);
		leads += p->leader == 1;
		for (k = 0; k < 3; k++) {
			assert_true(p->member[k].voter && p->member[k].ready);
			assert_false(replica_report_missing(n, p->member[k].id, i));
		}
	}
	assert_int_equal(leads, SHARDS / 3);
}

static void test_poll_completes_without_crashed_node(void **state)
{
	struct replica_poll_request req = { .cb = on_poll_done };
	struct node *n = cluster->nodes[2].node;
	unsigned k, ready = 0;
	uint32_t i;

	(void)state;
	run_for(20 * S);
	sim_cluster_crash(cluster, 3, SIM_CRASH_POWER);
	replica_poll_start(n, &req); /* node 2 has not detected the crash yet */
	sim_cluster_poll(cluster, 2);
	run_for(10 * S);
	assert_int_equal(n_completed, 1);
	replica_poll_start(n, &req);
	sim_cluster_poll(cluster, 2);
	run_for(2 * S);
	assert_int_equal(n_completed, 2);
	assert_int_equal(node_set_mask(node_reachable_set(n)), 6);
	for (i = 0; i < SHARDS; i++) {
		const struct shard_report *p = replica_report_get(n, i);

		assert_true(p->known && p->leader != 3);
		/* Without a report from node 3, its replicas do not count as missing. */
		assert_false(replica_report_missing(n, 3, i));
		for (k = 0; k < p->n; k++)
			ready += p->member[k].ready;
	}
	assert_int_equal(ready, 2 * SHARDS);
}

static void (*real_on_message)(void *arg, uint64_t peer, const uint8_t *p, size_t n);
static bool drop_requests;

static void on_message(void *arg, uint64_t peer, const uint8_t *p, size_t n)
{
	if (!drop_requests || !n || p[0] != MSG_REPORT_REQUEST)
		real_on_message(arg, peer, p, n);
}

/* Runs a poll on node 2 and returns its duration. */
static uint64_t timed_poll(struct replica_poll_request *req)
{
	uint64_t start_us = cluster->sim.now_us;
	unsigned before = n_completed;

	replica_poll_start(cluster->nodes[2].node, req);
	sim_cluster_poll(cluster, 2);
	while (n_completed == before && cluster->sim.now_us < start_us + 10 * S)
		run_for(10000);
	assert_int_equal(n_completed, before + 1);
	return cluster->sim.now_us - start_us;
}

/* A connected node that does not respond makes only the first poll time out. Later polls do not
 * wait for it until it has responded again. */
static void test_hung_node_delays_only_one_poll(void **state)
{
	struct replica_poll_request req = { .cb = on_poll_done };
	struct node *n = cluster->nodes[2].node;
	struct net *net = node_env(cluster->nodes[3].node)->net;
	uint32_t i, known = 0;

	(void)state;
	run_for(20 * S);
	real_on_message = net->on_message;
	net->on_message = on_message;
	drop_requests = true;
	assert_true(timed_poll(&req) >= REPLICA_POLL_TIMEOUT_MS * 1000);
	assert_in_range(timed_poll(&req), 0, S);
	assert_in_range(timed_poll(&req), 0, S);
	for (i = 0; i < SHARDS; i++) {
		known += replica_report_get(n, i)->known;
		assert_false(replica_report_missing(n, 3, i));
	}
	assert_int_equal(known, SHARDS - SHARDS / 3);
	drop_requests = false;
	timed_poll(&req); /* node 3 still gets the request, but the poll does not wait for it */
	run_for(S);
	timed_poll(&req);
	for (i = 0; i < SHARDS; i++)
		assert_true(replica_report_get(n, i)->known);
	drop_requests = true;
	assert_true(timed_poll(&req) >= REPLICA_POLL_TIMEOUT_MS * 1000);
}

/* If the node stops during a poll, the callback never runs. */
static void test_pending_poll_is_dropped_on_exit(void **state)
{
	struct replica_poll_request req = { .cb = on_poll_done };

	(void)state;
	run_for(5 * S);
	replica_poll_start(cluster->nodes[1].node, &req);
	sim_cluster_crash(cluster, 1, SIM_CRASH_KILL);
	run_for(5 * S);
	assert_int_equal(n_completed, 0);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(test_poll_reports_all_shards),
		T(test_poll_completes_without_crashed_node),
		T(test_hung_node_delays_only_one_poll),
		T(test_pending_poll_is_dropped_on_exit),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
