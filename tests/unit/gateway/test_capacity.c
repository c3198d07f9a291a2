/* Fills the structures that grow with a gateway's connections. CAPACITY_CLIENTS sets their number;
 * tests/scale/test_gateway_capacity.py uses two million. */
#include "consensus/placement/membership_change.h"
#include "consensus/runtime/subsystem.h"
#include "gateway/limits/rate_limit.h"
#include "gateway/limits/scheduler.h"
#include "tests/lib/three_nodes.h"

#define SUBSCRIBE_BATCH 10000

static unsigned clients = 270000;
static unsigned requested, started, ended, evicted;

/* The tables are set-associative, so a few keys are evicted before they are full. */
static void rate_limits_remember_a_key_for_each_client(void **state)
{
	const struct rate_limit limit = { "test", 1, 1000 };
	unsigned limited = 0, charged = 0;
	struct rate_limiter limiter;
	struct usage_rate usage;

	(void)state;
	rate_limiter_init(&limiter, clients, 1);
	usage_rate_init(&usage, 1, 1, clients, 1);
	for (uint64_t key = 1; key <= clients; key++) {
		assert_int_equal(rate_limit_take(&limiter, &limit, &key, sizeof key, 1, NULL), 0);
		usage_rate_charge(&usage, key, 2, 1);
	}
	for (uint64_t key = 1; key <= clients; key++) {
		limited += rate_limit_exhausted(&limiter, &limit, &key, sizeof key, 1);
		charged += usage_rate_wait_ms(&usage, key, 1) != 0;
	}
	assert_in_range(limited, clients / 100 * 98, clients);
	assert_in_range(charged, clients / 100 * 95, clients);
	rate_limiter_release(&limiter);
	usage_rate_release(&usage);
}

static void count_eviction(struct sched_conn *c)
{
	(void)c;
	evicted++;
}

/* If an iteration visited the idle connections, this test would take hours. */
static void scheduler_evicts_without_visiting_idle_connections(void **state)
{
	static const struct sched_ops ops = { .evict = count_eviction };
	struct sched_conn *conns = xcalloc(clients, sizeof *conns);
	struct scheduler s;

	(void)state;
	sched_init(&s, &clock_real, 1000, 1);
	for (unsigned i = 0; i < clients; i++)
		sched_add(&s, &conns[i], &ops, i + 1);
	for (unsigned i = 0; i < clients; i++) {
		sched_set_buffered(&s, &conns[i], 2000);
		sched_run(&s);
		assert_int_equal(sched_shed_connections(&s, 1), 0);
		assert_int_equal(evicted, i + 1);
	}
	for (unsigned i = 0; i < clients; i++)
		sched_remove(&s, &conns[i]);
	sched_release(&s);
	free(conns);
}

static void on_start(struct shard_subscription *sub, const struct fsm_result *result)
{
	(void)sub;
	(void)result;
	started++;
}

static void on_end(struct shard_subscription *sub, int status)
{
	(void)sub;
	(void)status;
	ended++;
}

static bool is_ready(void)
{
	for (unsigned i = 1; i <= 3; i++)
		if (!node_ready(cluster->nodes[i].node))
			return false;
	return node_leads(cluster->nodes[1].node, 0);
}

static bool all_started(void)
{
	return started == requested;
}

static bool all_ended(void)
{
	return ended == requested;
}

/* Node 2 subscribes from a gateway loop, and node 1 leads. Observers need no accounts. */
static void subscriptions_start_and_all_end_at_a_leader_change(void **state)
{
	struct shard_subscription *subs = xcalloc(clients, sizeof *subs);

	start_three_nodes(1, 1, false);
	cluster->cfg.loop.backlog_max = 4u << 20;
	sim_loop_start(&cluster->nodes[2]);
	assert_true(run_until(is_ready, 60 * S));
	while (requested < clients) {
		struct shard_subscription *sub = &subs[requested++];

		*sub = (struct shard_subscription){ .key = requested,
						    .reader = SUBSCRIPTION_OBSERVER,
						    .start = on_start,
						    .end = on_end };
		shard_client_subscribe(cluster->nodes[2].env.shards, 0, sub);
		if (requested % SUBSCRIBE_BATCH == 0 || requested == clients)
			assert_true(run_until(all_started, 10 * S));
	}
	assert_int_equal(ended, 0);
	assert_int_equal(node_transfer(cluster->nodes[1].node, 0, 3), 0);
	assert_true(run_until(all_ended, 60 * S));
	teardown(state);
	free(subs);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(rate_limits_remember_a_key_for_each_client),
		cmocka_unit_test(scheduler_evicts_without_visiting_idle_connections),
		cmocka_unit_test(subscriptions_start_and_all_end_at_a_leader_change),
	};

	if (getenv("CAPACITY_CLIENTS"))
		clients = (unsigned)strtoul(getenv("CAPACITY_CLIENTS"), NULL, 10);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
