/* A replicated counter: the smallest useful service on top of consensus/.
 *
 * The first part of this file is an example of struct fsm_ops. The rest runs it on three
 * simulated nodes. The Makefile links this test with only base/, log/ and consensus/, so it also
 * proves that the consensus layer does not depend on the layers above it. */
#include "consensus/client/shard_client.h"
#include "consensus/fsm/fsm.h"
#include "consensus/node.h"
#include "consensus/node_info.h"
#include "consensus/placement/membership_change.h"
#include "tests/lib/disk_sim.h"
#include "tests/lib/kv_mem.h"
#include "tests/lib/net_sim.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/* ---- The service ---- */

/* These numbers must avoid those that consensus/fsm/cmd.h and fsm.h reserve. */
enum { COUNTER_ADD = 100, COUNTER_GET = 101, COUNTER_TABLE = 1 };
/* Byte offsets of the u64 fields in an add command, after its type byte, and in the row. */
enum { ADD_SEQ = 1, ADD_AMOUNT = 9, ADD_SIZE = 17 };
enum { COUNTER_SEQ = 0, COUNTER_TOTAL = 8, COUNTER_ROW_SIZE = 16 };

static bool counter_validate(const void *arg, const uint8_t *cmd, size_t len,
			     struct command_cost *cost)
{
	(void)arg;
	(void)cost;
	return len == ADD_SIZE && cmd[0] == COUNTER_ADD;
}

/* A client retries a command whose outcome is unknown, so the log can contain it twice. The
 * sequence number makes the second copy harmless. */
static int counter_apply(struct fsm *m, const uint8_t *cmd, size_t len, const uint8_t nonce[16],
			 struct fsm_result *r, struct err *e)
{
	uint8_t *row;

	(void)nonce;
	if (!counter_validate(m->arg, cmd, len, NULL))
		return err_set(e, ERR_FORMAT, "cannot decode counter command");
	/* A new row is zeroed, and an existing one keeps its contents. */
	row = row_put(m->store, COUNTER_TABLE, "total", 5, COUNTER_ROW_SIZE);
	if (get_u64(cmd + ADD_SEQ) > get_u64(row + COUNTER_SEQ)) {
		put_u64(row + COUNTER_SEQ, get_u64(cmd + ADD_SEQ));
		put_u64(row + COUNTER_TOTAL,
			get_u64(row + COUNTER_TOTAL) + get_u64(cmd + ADD_AMOUNT));
	}
	r->status = FSM_OK;
	buf_put(m->result_data, row + COUNTER_TOTAL, 8);
	return 0;
}

static int counter_query(struct fsm *m, const uint8_t *query, size_t len, struct fsm_result *r,
			 struct buf *out, struct err *e)
{
	uint32_t row_len;
	const uint8_t *row = row_get(m->store, COUNTER_TABLE, "total", 5, &row_len);

	(void)e;
	if (len != 1 || query[0] != COUNTER_GET)
		r->status = FSM_BAD_REQUEST;
	else if (row)
		buf_put(out, row + COUNTER_TOTAL, 8);
	return 0;
}

static const struct fsm_ops counter_fsm = {
	.validate = counter_validate,
	.apply = counter_apply,
	.query = counter_query,
};

/* ---- A simulated cluster ---- */

enum { NODES = 3, SHARD = 1, TICK_US = 1000, TIMEOUT_US = 120 * 1000 * 1000 };

static struct cluster {
	struct sim sim;
	struct net_sim *net;
	struct disk_sim *disks[NODES + 1]; /* indexed by node ID, from 1 */
	struct node *nodes[NODES + 1];	   /* NULL while the node is down */
	bool stopping;
} cluster;

static void on_fatal(void *arg, const struct err *e)
{
	(void)arg;
	fail_msg("a node stopped: %s", e->msg);
}

static void start_node(unsigned id)
{
	struct node_config config = {
		.id = id,
		.bootstrap_nodes = { 1, 2, 3 },
		.n_bootstrap_nodes = NODES,
		.shards = 2,
		.election_ms = 300,
		.heartbeat_ms = 60,
		.journal = { .node_id = id,
			     .file_size = 256 << 10,
			     .max_bytes = 64 << 20,
			     .queue_bytes = 256 << 10 },
		.store = { .segment_bytes = 256 << 10,
			   .dirty_max_bytes = 1 << 20,
			   .cache.log = 64 << 10,
			   .cache.rows = 128u << 10 },
		.checkpoint_bytes = 1 << 20,
		.checkpoint_age_ms = 5000,
		.batch_bytes = 128 << 10,
		.batch_records = 1024,
		.batch_inflight = 2,
	};
	struct node_env env = {
		.fsm = &counter_fsm,
		.disk = disk_sim_start(cluster.disks[id]),
		.kv = &kv_mem,
		.net = net_sim_start(cluster.net, id),
		.clock = &cluster.sim.clock,
		.rand = &cluster.sim.rand,
		.fatal = on_fatal,
	};
	struct err e = { 0 };

	if (node_open(&cluster.nodes[id], &config, &env, &e))
		fail_msg("cannot start node %u: %s", id, e.msg);
}

/* Simulates a power cut, which can lose any write that was not synced. */
static void crash_node(unsigned id)
{
	disk_sim_crash(cluster.disks[id]);
	net_sim_stop(cluster.net, id, true);
	node_close(cluster.nodes[id]);
	cluster.nodes[id] = NULL;
}

/* Keeps simulated time advancing while no I/O is pending. */
static void on_tick(void *arg)
{
	if (!cluster.stopping)
		sim_after(&cluster.sim, -1, TICK_US, on_tick, arg);
}

/* Runs one simulated event, then one event loop iteration of every node. */
static void step(void)
{
	unsigned id;
	int owner;

	assert_true(sim_step(&cluster.sim, &owner));
	assert_true(cluster.sim.now_us < TIMEOUT_US);
	for (id = 1; id <= NODES; id++) {
		struct node *node = cluster.nodes[id];

		if (!node)
			continue;
		if (node_deadline_us(node) <= cluster.sim.now_us)
			node_tick(node);
		node_poll(node);
	}
}

static struct node_shard_info replica_info(unsigned id)
{
	struct node_shard_info info;

	node_shard_info(cluster.nodes[id], SHARD, &info);
	return info;
}

static int setup(void **state)
{
	struct net_sim_config net = { .delay_min_us = 200, .delay_max_us = 2000 };
	unsigned id;

	(void)state;
	cluster = (struct cluster){ 0 };
	sim_init(&cluster.sim, 1);
	cluster.net = net_sim_new(&cluster.sim, NODES, &net);
	for (id = 1; id <= NODES; id++) {
		cluster.disks[id] = disk_sim_new(&cluster.sim, (int)id, id, &disk_sim_fast);
		start_node(id);
	}
	on_tick(NULL);
	return 0;
}

static int teardown(void **state)
{
	unsigned id;
	int owner;

	(void)state;
	cluster.stopping = true;
	for (id = 1; id <= NODES; id++)
		if (cluster.nodes[id])
			crash_node(id);
	while (sim_step(&cluster.sim, &owner))
		;
	for (id = 1; id <= NODES; id++)
		disk_sim_free(cluster.disks[id]);
	net_sim_free(cluster.net);
	sim_release(&cluster.sim);
	return 0;
}

/* ---- A client ---- */

struct response {
	bool done;
	int error;
	uint64_t total;
};

static void on_response(struct shard_call *call, int error, const struct fsm_result *r)
{
	struct response *response = call->arg;

	assert_true(error || r->status == FSM_OK);
	*response = (struct response){ .done = true,
				       .error = error,
				       .total = error || r->len != 8 ? 0 : get_u64(r->data) };
}

/* Sends a request through node `id`, and retries until it succeeds or is rejected as malformed. */
static struct response send_request(unsigned id, const uint8_t *request, size_t len)
{
	struct shard_client *client = node_client(cluster.nodes[id]);
	struct response response;
	struct shard_call call = { .cb = on_response, .arg = &response };

	do {
		response.done = false;
		if (request[0] == COUNTER_GET)
			shard_client_query(client, SHARD, request, len, &call);
		else
			shard_client_propose(client, SHARD, request, len, &call);
		while (!response.done)
			step();
	} while (response.error && response.error != ERR_FORMAT);
	return response;
}

static uint64_t add(unsigned id, uint64_t seq, uint64_t amount)
{
	uint8_t cmd[ADD_SIZE] = { COUNTER_ADD };

	put_u64(cmd + ADD_SEQ, seq);
	put_u64(cmd + ADD_AMOUNT, amount);
	return send_request(id, cmd, sizeof cmd).total;
}

static uint64_t get_total(unsigned id)
{
	const uint8_t query = COUNTER_GET;

	return send_request(id, &query, 1).total;
}

/* ---- Tests ---- */

static void test_every_node_serves_commands_and_queries(void **state)
{
	unsigned id;

	(void)state;
	for (id = 1; id <= NODES; id++) {
		assert_int_equal(add(id, id, 10), 10 * id);
		assert_int_equal(get_total(id % NODES + 1), 10 * id);
	}
}

static void test_malformed_command_is_rejected_before_the_log(void **state)
{
	const uint8_t truncated[] = { COUNTER_ADD, 1 };
	unsigned id;

	(void)state;
	for (id = 1; id <= NODES; id++)
		assert_int_equal(send_request(id, truncated, sizeof truncated).error, ERR_FORMAT);
	assert_int_equal(add(1, 1, 5), 5);
}

static void test_total_survives_failover_and_old_leader_catches_up(void **state)
{
	unsigned old_leader, survivor;

	(void)state;
	assert_int_equal(add(1, 1, 5), 5);
	old_leader = (unsigned)replica_info(1).raft.leader;
	assert_in_range(old_leader, 1, NODES);
	survivor = old_leader % NODES + 1;

	crash_node(old_leader);
	assert_int_equal(get_total(survivor), 5);
	assert_int_equal(add(survivor, 1, 5), 5); /* a retry counts once */
	assert_int_equal(add(survivor, 2, 7), 12);

	/* Queries run on the leader, so move leadership back to read the restarted replica. */
	start_node(old_leader);
	while (replica_info(old_leader).raft.leader != old_leader) {
		uint64_t leader = replica_info(old_leader).raft.leader;

		if (leader)
			node_transfer(cluster.nodes[leader], SHARD, old_leader);
		step();
	}
	assert_int_equal(get_total(old_leader), 12);
}

static void test_total_survives_a_power_cut_of_all_nodes(void **state)
{
	uint64_t index;
	unsigned id;

	(void)state;
	/* Recovery must combine a checkpoint of the first command with the journal. */
	assert_int_equal(add(1, 1, 5), 5);
	index = replica_info((unsigned)replica_info(1).raft.leader).raft.applied_index;
	for (id = 1; id <= NODES; id++)
		while (replica_info(id).durable_index < index)
			step();
	assert_int_equal(add(2, 2, 7), 12);

	for (id = 1; id <= NODES; id++)
		crash_node(id);
	for (id = 1; id <= NODES; id++)
		start_node(id);
	assert_int_equal(get_total(3), 12);
	assert_int_equal(add(3, 3, 1), 13);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(test_every_node_serves_commands_and_queries),
		TEST(test_malformed_command_is_rejected_before_the_log),
		TEST(test_total_survives_failover_and_old_leader_catches_up),
		TEST(test_total_survives_a_power_cut_of_all_nodes),
	};

	sim_quiet();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
