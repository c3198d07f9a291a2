/* Tests how new records reach the subscribers of an inbox, on a simulated cluster of three nodes.
 * One device is subscribed through each node, the first through the shard's leader. */
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "services/client.h"
#include "tests/lib/operation.h"
#include "tests/lib/three_nodes.h"

enum { LEADER = 1, BOB = 101, DEVICES = 3, CALLS_MAX = 32 };

static struct reader {
	struct shard_subscription sub;
	uint64_t next; /* 0 before the start */
	unsigned messages;
	int end_status;
} readers[DEVICES];
static struct service_call calls[CALLS_MAX];
static unsigned n_calls, n_results, n_sent;
static uint32_t body_len;

static struct node *node_at(unsigned id)
{
	return cluster->nodes[id].node;
}

static bool never(void)
{
	return false;
}

static bool all_applied(void)
{
	return n_results == n_calls;
}

static bool all_delivered(void)
{
	for (unsigned i = 0; i < DEVICES; i++)
		if (readers[i].messages != n_sent)
			return false;
	return true;
}

static void on_result(struct service_call *call, int status, const struct fsm_result *result)
{
	(void)call;
	assert_int_equal(status, 0);
	assert_int_equal(result->status, ST_OK);
	n_results++;
}

/* The commands that are proposed before the next run() share an entry, as far as they fit. */
static void propose(struct cmd c)
{
	assert_true(n_calls < CALLS_MAX);
	calls[n_calls] = (struct service_call){ .cb = on_result };
	service_propose(node_client(node_at(LEADER)), 0, &c, &calls[n_calls++]);
}

static void run(void)
{
	for (unsigned id = 1; id <= 3; id++)
		sim_cluster_poll(cluster, id);
	assert_true(run_until(all_applied, S));
	run_until(never, S / 10);
}

static void send_message(void)
{
	static uint8_t body[RECORD_PAYLOAD_MAX];
	struct cmd c = { .type = CMD_SEND };

	memset(body, (int)++n_sent, body_len);
	c.send = (struct cmd_send){ .to = BOB,
				    .from = 1000,
				    .device = 1,
				    .cls = 1,
				    .seq = n_sent,
				    .after = n_sent - 1,
				    .body = body,
				    .body_len = body_len };
	put_u64(c.send.mid, n_sent);
	propose(c);
}

static void on_start(struct shard_subscription *sub, const struct fsm_result *result)
{
	(void)sub;
	assert_int_equal(result->status, ST_OK);
}

static void on_record(struct shard_subscription *sub, const struct record *record)
{
	struct reader *r = sub->arg;

	assert_true(!r->next || record->n == r->next);
	r->next = record->n + 1;
	if (record->kind != RECORD_MESSAGE)
		return;
	assert_int_equal(record->payload_len, body_len);
	assert_int_equal(record->payload[body_len - 1], ++r->messages);
}

static void on_flush(struct shard_subscription *sub)
{
	(void)sub;
}

static void on_end(struct shard_subscription *sub, int status)
{
	((struct reader *)sub->arg)->end_status = status;
}

static int setup(void **state)
{
	loop_config.shard_loops = *(const unsigned *)*state;
	n_calls = n_results = n_sent = 0;
	body_len = 100;
	start_three_nodes(5, 1, false);
	run_until(never, 5 * S);
	assert_true(node_leads(node_at(LEADER), 0));
	propose(OP_CMD(account_add, BOB));
	for (unsigned i = 0; i < DEVICES; i++)
		propose(OP_CMD(device_add, BOB));
	run();
	for (unsigned i = 0; i < DEVICES; i++) {
		readers[i] = (struct reader){ .sub = { .key = BOB,
						       .reader = 1 + i,
						       .window = 100,
						       .start = on_start,
						       .record = on_record,
						       .flush = on_flush,
						       .end = on_end,
						       .arg = &readers[i] } };
		shard_client_subscribe(node_client(node_at(LEADER + i)), 0, &readers[i].sub);
	}
	run();
	return 0;
}

static uint64_t read_cost(void)
{
	return store_read_cost(shard_store(node_shard(node_at(LEADER), 0)));
}

static void a_subscriber_that_has_caught_up_causes_no_read(void **state)
{
	uint64_t before = read_cost();

	(void)state;
	send_message();
	send_message();
	run();
	assert_true(all_delivered());
	assert_int_equal(read_cost(), before);
}

static void records_beyond_the_read_budget_follow_in_order(void **state)
{
	uint64_t before = read_cost();

	(void)state;
	body_len = 50000;
	while (DEVICES * n_sent * body_len < SHARD_ROUND_READ_MAX)
		send_message();
	run();
	assert_true(run_until(all_delivered, S));
	assert_true(read_cost() > before);
}

static void a_paused_subscriber_receives_nothing_until_it_resumes(void **state)
{
	struct shard_client *client = node_client(node_at(LEADER));

	(void)state;
	shard_client_pause(client, &readers[0].sub, true);
	run();
	send_message();
	run();
	assert_int_equal(readers[0].messages, 0);
	assert_int_equal(readers[1].messages, 1);
	shard_client_pause(client, &readers[0].sub, false);
	send_message();
	run();
	assert_true(all_delivered());
}

static void a_removed_device_does_not_receive_the_rest_of_the_entry(void **state)
{
	(void)state;
	propose(OP_CMD(device_remove, BOB, .device = 2));
	send_message();
	run();
	assert_int_equal(readers[1].end_status, ERR_PERM);
	assert_int_equal(readers[1].messages, 0);
}

static unsigned no_shard_loops = 0, one_shard_loop = 1;

#define TEST(name, loops) cmocka_unit_test_prestate_setup_teardown(name, setup, teardown, &(loops))
#define TESTS(name) TEST(name, no_shard_loops), TEST(name, one_shard_loop)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TESTS(a_subscriber_that_has_caught_up_causes_no_read),
		TESTS(records_beyond_the_read_budget_follow_in_order),
		TESTS(a_paused_subscriber_receives_nothing_until_it_resumes),
		TESTS(a_removed_device_does_not_receive_the_rest_of_the_entry),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
