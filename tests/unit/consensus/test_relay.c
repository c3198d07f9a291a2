/* Tests which requests a gateway loop's relay accepts while the node's loop does not run. */
#include "consensus/client/relay.h"
#include "tests/lib/three_nodes.h"

enum { BACKLOG_MAX = 1024, REQUESTS = 100 };

static unsigned refused_calls, refused_subscriptions;

static void on_result(struct shard_call *call, int status, const struct fsm_result *result)
{
	(void)call, (void)result;
	assert_int_equal(status, ERR_BUSY);
	refused_calls++;
}

static void on_end(struct shard_subscription *sub, int status)
{
	(void)sub;
	assert_int_equal(status, ERR_UNAVAILABLE);
	refused_subscriptions++;
}

static void calls_leave_limited_room_for_subscriptions(void **state)
{
	static struct shard_subscription subs[REQUESTS];
	static struct shard_call calls[REQUESTS];
	struct relay_client *relay;

	(void)state;
	loop_config.backlog_max = BACKLOG_MAX;
	start_three_nodes(1, 1, false);
	relay = cluster->nodes[1].relay_client;
	for (unsigned i = 0; i < REQUESTS; i++) {
		calls[i].cb = on_result;
		shard_client_query(relay_client_shards(relay), 0, "query", 5, &calls[i]);
	}
	for (unsigned i = 0; i < REQUESTS; i++) {
		subs[i].end = on_end;
		shard_client_subscribe(relay_client_shards(relay), 0, &subs[i]);
	}
	relay_client_poll(relay);
	assert_in_range(refused_calls, 1, REQUESTS - 1);
	assert_in_range(refused_subscriptions, 1, REQUESTS - 1);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_teardown(calls_leave_limited_room_for_subscriptions, teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
