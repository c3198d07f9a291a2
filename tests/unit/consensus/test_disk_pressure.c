/* Tests the computation of disk pressure levels, and simulated clusters whose disks fill up while
 * clients send messages. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/node_info.h"
#include "consensus/runtime/disk_pressure.h"
#include "consensus/runtime/node_core.h"
#include "services/client.h"
#include "tests/lib/operation.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

/* ---- Level computation ---- */

#define GIB (1ull << 30)

static const struct disk_pressure_config default_config = {
	.warn = 85, .refuse = 92, .readonly = 97, .reserve = GIB / 2
};

static void test_level_rises_at_its_threshold(void **state)
{
	(void)state;
	assert_int_equal(disk_pressure_compute(&default_config, PRESSURE_OK, 2600, 10000),
			 PRESSURE_OK);
	assert_int_equal(disk_pressure_compute(&(struct disk_pressure_config){ 85, 92, 97, 0 },
					       PRESSURE_OK, 1500, 10000),
			 PRESSURE_OK);
	assert_int_equal(disk_pressure_compute(&(struct disk_pressure_config){ 85, 92, 97, 0 },
					       PRESSURE_OK, 1499, 10000),
			 PRESSURE_WARN);
	assert_int_equal(disk_pressure_compute(&default_config, PRESSURE_OK, 79 * GIB, 1000 * GIB),
			 PRESSURE_REFUSE);
	assert_int_equal(disk_pressure_compute(&default_config, PRESSURE_OK, 29 * GIB, 1000 * GIB),
			 PRESSURE_READONLY);
	assert_int_equal(disk_pressure_compute(&default_config, PRESSURE_OK, 0, 1000 * GIB),
			 PRESSURE_READONLY);
	/* The percentage calculation must not overflow. */
	assert_int_equal(
		disk_pressure_compute(&default_config, PRESSURE_OK, UINT64_MAX / 2, UINT64_MAX),
		PRESSURE_OK);
	assert_int_equal(
		disk_pressure_compute(&default_config, PRESSURE_OK, UINT64_MAX / 100, UINT64_MAX),
		PRESSURE_READONLY);
}

static void test_level_falls_three_percent_below_threshold(void **state)
{
	const uint64_t all = 1000 * GIB;

	(void)state;
	assert_int_equal(disk_pressure_compute(&default_config, PRESSURE_REFUSE, 109 * GIB, all),
			 PRESSURE_REFUSE);
	assert_int_equal(disk_pressure_compute(&default_config, PRESSURE_REFUSE, 110 * GIB, all),
			 PRESSURE_WARN);
	assert_int_equal(disk_pressure_compute(&default_config, PRESSURE_WARN, 179 * GIB, all),
			 PRESSURE_WARN);
	assert_int_equal(disk_pressure_compute(&default_config, PRESSURE_WARN, 180 * GIB, all),
			 PRESSURE_OK);
	assert_int_equal(disk_pressure_compute(&default_config, PRESSURE_READONLY, 59 * GIB, all),
			 PRESSURE_READONLY);
	/* After leaving a level, the hysteresis of the next lower level applies. */
	assert_int_equal(disk_pressure_compute(&default_config, PRESSURE_READONLY, 60 * GIB, all),
			 PRESSURE_REFUSE);
	assert_int_equal(disk_pressure_compute(&default_config, PRESSURE_READONLY, 109 * GIB, all),
			 PRESSURE_REFUSE);
	assert_int_equal(disk_pressure_compute(&default_config, PRESSURE_READONLY, 900 * GIB, all),
			 PRESSURE_OK);
}

static void test_reserve_sets_threshold_on_small_disks(void **state)
{
	const struct disk_pressure_config disabled = { .warn = 100, .refuse = 0 };

	(void)state;
	/* On a 4 GiB disk, the reserve is larger than 8 % and so sets the threshold. */
	assert_int_equal(disk_pressure_threshold(&default_config, PRESSURE_REFUSE, 4 * GIB),
			 GIB / 2);
	assert_int_equal(disk_pressure_threshold(&default_config, PRESSURE_WARN, 4 * GIB), GIB);
	assert_int_equal(disk_pressure_threshold(&default_config, PRESSURE_READONLY, 4 * GIB),
			 GIB / 4);
	/* The reserve is capped at an eighth of the disk. */
	assert_int_equal(disk_pressure_threshold(&default_config, PRESSURE_REFUSE, GIB), GIB / 8);
	assert_int_equal(disk_pressure_compute(&disabled, PRESSURE_OK, 0, GIB), PRESSURE_OK);
	assert_int_equal(disk_pressure_compute(&disabled, PRESSURE_REFUSE, 0, GIB), PRESSURE_OK);
}

static void test_shard_pressure_is_that_of_the_majority(void **state)
{
	enum disk_pressure one[] = { PRESSURE_REFUSE };
	enum disk_pressure two[] = { PRESSURE_OK, PRESSURE_READONLY };
	enum disk_pressure three[] = { PRESSURE_READONLY, PRESSURE_OK, PRESSURE_WARN };
	enum disk_pressure four[] = { PRESSURE_OK, PRESSURE_REFUSE, PRESSURE_OK, PRESSURE_REFUSE };
	enum disk_pressure five[] = { PRESSURE_READONLY, PRESSURE_OK, PRESSURE_REFUSE, PRESSURE_OK,
				      PRESSURE_REFUSE };

	(void)state;
	assert_int_equal(disk_pressure_median(one, 1), PRESSURE_REFUSE);
	assert_int_equal(disk_pressure_median(two, 2), PRESSURE_READONLY);
	assert_int_equal(disk_pressure_median(three, 3), PRESSURE_WARN);
	assert_int_equal(disk_pressure_median(four, 4), PRESSURE_REFUSE);
	assert_int_equal(disk_pressure_median(five, 5), PRESSURE_REFUSE);
}

/* ---- Simulated clusters ---- */

enum { SHARDS = 3, ACCOUNTS = 12, SENDER = 99 };

static struct fixture {
	struct sim_cluster cluster;
	unsigned nodes;
	struct service_call call;
	unsigned n_results;
	int status;
	struct result result;
	uint64_t sent[ACCOUNTS]; /* acknowledged sends, by recipient */
} *fx;

static void run_for(uint64_t us)
{
	uint64_t deadline = fx->cluster.sim.now_us + us;
	unsigned i;

	for (i = 1; i <= fx->nodes; i++)
		if (sim_cluster_is_up(&fx->cluster, i))
			sim_cluster_poll(&fx->cluster, i);
	while (fx->cluster.sim.n && fx->cluster.sim.heap[0].at_us <= deadline)
		if (!sim_cluster_step(&fx->cluster))
			break;
	fx->cluster.sim.now_us = deadline; /* no event is due earlier */
	if (fx->cluster.failure[0])
		fail_msg("%s", fx->cluster.failure);
}

static void on_result(struct service_call *c, int status, const struct fsm_result *r)
{
	(void)c;
	fx->n_results++;
	fx->status = status;
	if (r)
		fx->result = result_kept(r);
}

/* Proposes a command, retrying until it succeeds or fails with ERR_NOSPACE. */
static int propose(unsigned node, const struct cmd *cmd)
{
	uint64_t to = cmd->type == CMD_SEND ? cmd->send.to : cmd->account;
	unsigned tries, before, waited;

	for (tries = 0; tries < 200; tries++) {
		struct node *n = fx->cluster.nodes[node].node;

		before = fx->n_results;
		fx->call = (struct service_call){ .cb = on_result };
		service_propose(node_client(n), node_shard_of(n, to), cmd, &fx->call);
		for (waited = 0; fx->n_results == before && waited < 500; waited++)
			run_for(5000);
		assert_int_equal(fx->n_results, before + 1);
		if (fx->status == ERR_NOSPACE || fx->status == 0)
			return fx->status;
		run_for(50000);
	}
	fail_msg("out of retries: %s", err_name(fx->status));
	return fx->status;
}

static int send_to(unsigned node, unsigned a)
{
	static uint8_t body[8000];
	struct cmd c = { .type = CMD_SEND };
	uint64_t seq = fx->sent[a] + 1;
	struct rand r;
	int rv;

	rand_seeded(&r, a << 20 | seq); /* incompressible body */
	rand_fill(&r, body, sizeof body);
	c.send = (struct cmd_send){ .to = a + 1,
				    .from = SENDER + a,
				    .device = 1,
				    .cls = 1,
				    .seq = seq,
				    .after = seq - 1,
				    .body = body,
				    .body_len = sizeof body };
	put_u64(c.send.mid, seq);
	rv = propose(node, &c);
	if (!rv) {
		assert_int_equal(fx->result.status, ST_OK);
		assert_int_equal(fx->result.send.n, seq);
		fx->sent[a]++;
	}
	return rv;
}

static int advance_cursor(unsigned node, unsigned a)
{
	struct cmd c = OP_CMD(inbox_acknowledge, a + 1, .device = 1, .cursor = fx->sent[a]);
	int rv = propose(node, &c);

	if (!rv)
		assert_int_equal(fx->result.status, ST_OK);
	return rv;
}

static void set_free_space(unsigned node, uint64_t free_bytes)
{
	struct disk_sim_stats st;

	disk_sim_stats(fx->cluster.nodes[node].disk_sim, &st);
	disk_sim_set_total(fx->cluster.nodes[node].disk_sim, st.used_bytes + free_bytes);
}

static struct node *node_at(unsigned i)
{
	return fx->cluster.nodes[i].node;
}

static void wait_ready(void)
{
	unsigned tries, i;
	bool all;

	for (tries = 0; tries < 500; tries++) {
		for (all = true, i = 1; i <= fx->nodes; i++)
			all &= node_ready(node_at(i));
		if (all)
			return;
		run_for(20000);
	}
	fail_msg("not ready");
}

static void start_cluster(unsigned nodes)
{
	struct sim_cluster_config cfg = { .seed = 7, .nodes = nodes };
	struct node_config *n = &cfg.node;
	unsigned i;

	cfg.net.delay_min_us = 50;
	cfg.net.delay_max_us = 200;
	sim_cluster_config_small(&cfg);
	n->shards = SHARDS;
	n->election_ms = 200;
	n->heartbeat_ms = 20;
	n->journal.max_bytes = 64u << 20;
	n->journal.queue_bytes = 1 << 20;
	n->checkpoint_bytes = 128 << 10;
	n->checkpoint_age_ms = 1000;
	n->batch_bytes = 32 << 10;
	n->batch_records = 64;
	n->disk_pressure = (struct disk_pressure_config){
		.warn = 85, .refuse = 92, .readonly = 97, .reserve = 2u << 20
	};
	fx = xcalloc(1, sizeof *fx);
	fx->nodes = nodes;
	sim_cluster_init(&fx->cluster, &cfg);
	for (i = 1; i <= nodes; i++)
		assert_true(sim_cluster_start(&fx->cluster, i));
	wait_ready();
	for (i = 0; i < ACCOUNTS; i++) {
		struct cmd c = OP_CMD(account_add, i + 1);

		assert_int_equal(propose(1, &c), 0);
		c = OP_CMD(device_add, c.account);
		assert_int_equal(propose(1, &c), 0);
	}
}

/* Checks that all replicas converge and contain every acknowledged message. */
static void check_replicas_converge(void)
{
	struct node_shard_info a, b;
	unsigned s, i, account, tries;

	for (s = 0; s < SHARDS; s++) {
		uint64_t acked = 0;

		for (account = 0; account < ACCOUNTS; account++)
			if (node_shard_of(node_at(1), account + 1) == s)
				acked += fx->sent[account];
		for (tries = 0, i = 2; tries < 1000 && i <= fx->nodes; tries++) {
			node_shard_info(node_at(1), s, &a);
			node_shard_info(node_at(i), s, &b);
			if (a.store.records == b.store.records && a.digest == b.digest &&
			    !memcmp(a.root, b.root, 32))
				i++;
			else
				run_for(20000);
		}
		if (fx->nodes > 1)
			assert_int_equal(i, fx->nodes + 1);
		node_shard_info(node_at(1), s, &a);
		assert_false(a.faulty);
		assert_true(a.records >= acked);
	}
	/* Each inbox continues with the next sequence number, without a gap. */
	for (account = 0; account < ACCOUNTS; account++)
		assert_int_equal(send_to(1, account), 0);
}

static void stop_cluster(void)
{
	assert_int_equal(fx->cluster.fatal_exits, 0);
	sim_cluster_release(&fx->cluster);
	free(fx);
}

/* Sends up to max_sends messages, stopping at the first rejection. Returns the number accepted. */
static unsigned fill(unsigned node, unsigned max_sends)
{
	unsigned i;

	for (i = 0; i < max_sends; i++)
		if (send_to(node, i % ACCOUNTS))
			return i;
	return max_sends;
}

static void test_single_node_survives_full_disk(void **state)
{
	struct node_info ni;
	unsigned i, n;

	(void)state;
	start_cluster(1);
	set_free_space(1, 6u << 20);
	n = fill(1, 5000);
	assert_in_range(n, 100, 4999);
	node_info(node_at(1), &ni);
	assert_int_equal(ni.disk_pressure, PRESSURE_REFUSE);
	/* Cursor updates are still accepted, because they allow space to be reclaimed. */
	for (i = 0; i < 3000; i++)
		assert_int_equal(advance_cursor(1, i % ACCOUNTS), 0);
	for (i = 0; i < 50; i++) {
		assert_int_equal(send_to(1, i % ACCOUNTS), ERR_NOSPACE);
		run_for(200000);
	}
	node_info(node_at(1), &ni);
	assert_int_equal(ni.disk_pressure, PRESSURE_REFUSE);
	/* Another program uses up the remaining space, so even cursor updates are rejected. */
	set_free_space(1, 64 << 10);
	run_for(1200000);
	assert_int_equal(advance_cursor(1, 0), ERR_NOSPACE);
	run_for(30000000);
	node_info(node_at(1), &ni);
	assert_int_equal(ni.disk_pressure, PRESSURE_READONLY);
	/* The node restarts on the full disk and still rejects sends. */
	sim_cluster_crash(&fx->cluster, 1, SIM_CRASH_POWER);
	assert_true(sim_cluster_start(&fx->cluster, 1));
	wait_ready();
	assert_int_equal(send_to(1, 0), ERR_NOSPACE);
	set_free_space(1, 64u << 20);
	run_for(1200000);
	check_replicas_converge();
	stop_cluster();
}

static void test_full_minority_does_not_block_sends(void **state)
{
	struct node_info ni;
	unsigned i;

	(void)state;
	start_cluster(3);
	run_for(5000000); /* until each node leads one shard */
	node_info(node_at(2), &ni);
	assert_int_equal(ni.led, 1);
	assert_int_equal(fill(1, 400), 400);
	run_for(1200000); /* let the journal finish allocating its next file */
	/* Between the reserve, which is an eighth of so small a disk, and half of it. */
	node_info(node_at(2), &ni);
	set_free_space(2, (ni.disk_total - ni.disk_free) / 11);
	run_for(1200000);
	node_info(node_at(2), &ni);
	assert_int_equal(ni.disk_pressure, PRESSURE_REFUSE);
	/* Node 2 gives up its leadership, and its peers learn its pressure level. */
	run_for(6000000);
	node_info(node_at(2), &ni);
	assert_int_equal(ni.led, 0);
	node_info(node_at(1), &ni);
	assert_int_equal(ni.node_pressure[1], PRESSURE_REFUSE);
	/* Send more than node 2 can store. It becomes read-only before its disk is exhausted. */
	for (i = 0; i < 600; i++)
		assert_int_equal(send_to(1 + i % 3, i % ACCOUNTS), 0);
	node_info(node_at(2), &ni);
	assert_int_equal(ni.disk_pressure, PRESSURE_READONLY);
	assert_true(ni.disk_free > 0);
	set_free_space(2, 64u << 20);
	run_for(10000000);
	check_replicas_converge();
	run_for(10000000);
	node_info(node_at(2), &ni);
	assert_int_equal(ni.disk_pressure, PRESSURE_OK);
	assert_int_equal(ni.led, 1);
	stop_cluster();
}

/* Another program fills a leader's disk between two measurements. The majority still has space, so
 * requests must wait for the leadership transfer instead of failing with ERR_NOSPACE. */
static void test_suddenly_full_leader_rejects_nothing(void **state)
{
	struct node_info ni;
	unsigned i, polls, accounts_on_shard1 = 0;

	(void)state;
	start_cluster(3);
	run_for(5000000);
	node_info(node_at(2), &ni);
	assert_int_equal(ni.led, 1);
	set_free_space(2, 20 << 10);
	for (polls = 0; polls < 200 && ni.disk_pressure != PRESSURE_READONLY; polls++) {
		run_for(10000);
		node_info(node_at(2), &ni);
	}
	assert_int_equal(ni.disk_pressure, PRESSURE_READONLY);
	assert_int_equal(ni.led, 1); /* still the leader */
	for (i = 0; i < ACCOUNTS; i++)
		accounts_on_shard1 += node_shard_of(node_at(2), i + 1) == 1;
	assert_true(accounts_on_shard1);
	for (i = 0; i < 3 * ACCOUNTS; i++) {
		assert_int_equal(advance_cursor(1 + i % 3, i % ACCOUNTS), 0);
		assert_int_equal(send_to(1 + i % 3, i % ACCOUNTS), 0);
	}
	node_info(node_at(2), &ni);
	assert_int_equal(ni.led, 0);
	assert_int_equal(ni.disk_pressure, PRESSURE_READONLY);
	set_free_space(2, 64u << 20);
	run_for(10000000);
	check_replicas_converge();
	stop_cluster();
}

static void test_full_majority_rejects_sends_until_space_is_freed(void **state)
{
	unsigned i, n;

	(void)state;
	start_cluster(3);
	set_free_space(2, 6u << 20);
	set_free_space(3, 6u << 20);
	n = fill(1, 5000);
	assert_in_range(n, 100, 4999);
	run_for(3000000);
	for (i = 0; i < 3; i++) {
		assert_int_equal(send_to(1 + i, i), ERR_NOSPACE);
		assert_int_equal(advance_cursor(1 + i, i), 0);
	}
	/* With node 3 down, the only possible quorum includes the full node 2. */
	sim_cluster_crash(&fx->cluster, 3, SIM_CRASH_KILL);
	run_for(5000000);
	assert_int_equal(send_to(1, 0), ERR_NOSPACE);
	assert_int_equal(advance_cursor(1, 0), 0);
	assert_true(sim_cluster_start(&fx->cluster, 3));
	wait_ready();
	/* Freeing space on one of the two full nodes gives the majority space again. */
	set_free_space(3, 64u << 20);
	run_for(3000000);
	assert_int_equal(send_to(1, 0), 0);
	set_free_space(2, 64u << 20);
	run_for(3000000);
	check_replicas_converge();
	stop_cluster();
}

#define T(name) cmocka_unit_test(name)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(test_level_rises_at_its_threshold),
		T(test_level_falls_three_percent_below_threshold),
		T(test_reserve_sets_threshold_on_small_disks),
		T(test_shard_pressure_is_that_of_the_majority),
		T(test_single_node_survives_full_disk),
		T(test_full_minority_does_not_block_sends),
		T(test_suddenly_full_leader_rejects_nothing),
		T(test_full_majority_rejects_sends_until_space_is_freed),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
