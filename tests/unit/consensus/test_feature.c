/* Tests the cluster's feature level (consensus/cluster/feature.h) on three simulated nodes. The
 * newer release is that of tests/lib/next_version.h. */
#include "base/alloc.h"
#include "consensus/node_info.h"
#include "consensus/node_peers.h"
#include "consensus/runtime/node_core.h"
#include "consensus/transport/message_type.h"
#include "tests/lib/next_version.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { NODES = 3, ACCOUNT = 7 };

static struct sim_cluster *cluster;
static uint64_t
	target_us; /* where run_for() ended; the simulator's clock stops at the last event */

static void run_for(uint64_t us)
{
	target_us = (target_us > cluster->sim.now_us ? target_us : cluster->sim.now_us) + us;

	while (cluster->sim.n && cluster->sim.heap[0].at_us <= target_us)
		if (!sim_cluster_step(cluster))
			break;
}

static struct node *node(unsigned i)
{
	return cluster->nodes[i].node;
}

static uint32_t level(unsigned i)
{
	struct node_feature_info fi;

	node_feature_info(node(i), &fi);
	return fi.level;
}

/* Reads node.meta from the node's data directory. */
static struct nodemeta read_meta(unsigned i)
{
	struct nodemeta m = { 0 };
	uint8_t bytes[NODEMETA_SIZE];
	struct disk *d = cluster->nodes[i].disk;
	struct disk_file *f;
	struct err e;
	size_t n;

	assert_int_equal(d->ops->open(d, "node.meta", DISK_READ, &f, &e), 0);
	assert_int_equal(d->ops->pread(f, bytes, sizeof bytes, 0, &n, &e), 0);
	d->ops->close(f);
	assert_int_equal(nodemeta_decode(&m, bytes, n, &e), 0);
	return m;
}

static bool all_ready(void)
{
	unsigned i;

	for (i = 1; i <= NODES; i++)
		if (!node(i) || !node_ready(node(i)))
			return false;
	return true;
}

static void wait_ready(void)
{
	unsigned tries;

	for (tries = 0; tries < 500 && !all_ready(); tries++)
		run_for(20000);
	assert_true(all_ready());
	run_for(500000);
	if (cluster->failure[0])
		fail_msg("%s", cluster->failure);
}

/* old_nodes is a bit mask of the nodes that run the older release. */
static void start_cluster(unsigned old_nodes, bool automatic)
{
	struct sim_cluster_config cfg = { .seed = 3, .nodes = NODES, .next_version = true };
	unsigned i;

	sim_cluster_config_small(&cfg);
	cfg.net.delay_min_us = cfg.net.delay_max_us = 100;
	cfg.node.shards = 2;
	cfg.node.election_ms = 200;
	cfg.node.heartbeat_ms = 20;
	cfg.node.feature_auto = automatic;
	cluster = xcalloc(1, sizeof *cluster);
	sim_cluster_init(cluster, &cfg);
	target_us = 0;
	for (i = 1; i <= NODES; i++) {
		cluster->nodes[i].old_version = old_nodes >> i & 1;
		assert_true(sim_cluster_start(cluster, i));
	}
	wait_ready();
}

static int teardown(void **state)
{
	(void)state;
	sim_cluster_release(cluster);
	free(cluster);
	return 0;
}

static void upgrade(unsigned i)
{
	sim_cluster_crash(cluster, i, SIM_CRASH_KILL);
	cluster->nodes[i].old_version = false;
	run_for(500000);
	assert_true(sim_cluster_start(cluster, i));
	wait_ready();
}

struct outcome {
	bool done;
	int status;
	int result;
};

static void on_result(struct shard_call *c, int status, const struct fsm_result *r)
{
	struct outcome *a = c->arg;

	a->done = true;
	a->status = status;
	a->result = r ? r->status : -1;
}

static struct outcome request(typeof(shard_client_query) *send, unsigned i, const uint8_t *cmd,
			      size_t len)
{
	struct outcome a = { 0 };
	struct shard_call c = { .cb = on_result, .arg = &a };
	unsigned tries;

	send(node_client(node(i)), 0, cmd, len, &c);
	sim_cluster_poll(cluster, i);
	for (tries = 0; tries < 100 && !a.done; tries++)
		run_for(20000);
	assert_true(a.done);
	return a;
}

static struct outcome run_new_query(unsigned i)
{
	return request(shard_client_query, i, (const uint8_t[]){ NEXT_VERSION_COMMAND }, 1);
}

static struct outcome propose_new_command(unsigned i)
{
	return request(shard_client_propose, i, (const uint8_t[]){ NEXT_VERSION_COMMAND }, 1);
}

static struct outcome raise_level(unsigned i)
{
	return request(shard_client_propose, i,
		       (const uint8_t[]){ SYSTEM_CMD_FEATURE, FEATURE_NEXT }, 2);
}

/* ---- Tests ---- */

static void test_new_cluster_starts_at_latest_level(void **state)
{
	unsigned i;

	(void)state;
	start_cluster(0, false);
	for (i = 1; i <= NODES; i++) {
		assert_int_equal(level(i), FEATURE_NEXT);
		assert_int_equal(read_meta(i).feature_level, FEATURE_NEXT);
		assert_int_equal(node_epoch(node(i)), 1);
	}
	assert_int_equal(propose_new_command(1).result, FSM_OK);
}

static void test_oldest_release_limits_level(void **state)
{
	struct node_feature_info fi;
	unsigned i;

	(void)state;
	start_cluster(1u << 2, true);
	for (i = 1; i <= NODES; i++) {
		assert_int_equal(level(i), 1);
		assert_in_range(read_meta(i).feature_level, 0, 1);
	}
	assert_int_equal(propose_new_command(1).status, ERR_BUSY);
	assert_int_equal(propose_new_command(3).status, ERR_BUSY);
	assert_int_equal(run_new_query(1).status, ERR_BUSY);
	assert_int_equal(run_new_query(3).status, ERR_BUSY);
	assert_int_equal(next_version_count(node_local_fsm(node(1), 0)), 0);
	node_feature_info(node(1), &fi);
	assert_int_equal(fi.possible, 1);
	assert_int_equal(node_set_mask(fi.lacking), 1u << 2);
	upgrade(2);
	for (i = 1; i <= NODES; i++) {
		assert_int_equal(level(i), FEATURE_NEXT);
		assert_int_equal(read_meta(i).feature_level, FEATURE_NEXT);
		assert_int_equal(propose_new_command(i).result, FSM_OK);
		assert_int_equal(run_new_query(i).result, FSM_OK);
	}
	node_feature_info(node(1), &fi);
	assert_int_equal(node_set_mask(fi.lacking), 0);
	run_for(500000);
	for (i = 1; i <= NODES; i++)
		assert_true(next_version_count(node_local_fsm(node(i), 0)) >= NODES);
}

/* The level does not rise while a node is down, because it might restart with any release. */
static void test_level_does_not_rise_while_node_is_down(void **state)
{
	(void)state;
	start_cluster(1u << 2, true);
	sim_cluster_crash(cluster, 3, SIM_CRASH_KILL);
	sim_cluster_crash(cluster, 2, SIM_CRASH_KILL);
	cluster->nodes[2].old_version = false;
	assert_true(sim_cluster_start(cluster, 2));
	run_for(5000000);
	assert_int_equal(level(1), 1);
	assert_int_equal(level(2), 1);
	assert_true(sim_cluster_start(cluster, 3));
	wait_ready();
	run_for(1000000);
	assert_int_equal(level(1), FEATURE_NEXT);
	assert_int_equal(level(3), FEATURE_NEXT);
}

static void test_manual_mode_raises_level_only_on_command(void **state)
{
	unsigned i;

	(void)state;
	start_cluster(1u << 1, false);
	upgrade(1);
	run_for(3000000);
	for (i = 1; i <= NODES; i++)
		assert_int_equal(level(i), 1);
	assert_int_equal(raise_level(3).result, FSM_OK);
	run_for(1000000);
	for (i = 1; i <= NODES; i++)
		assert_int_equal(level(i), 2);
	assert_int_equal(raise_level(2).result, FSM_EXISTS);
	/* The level survives a power loss of all nodes. */
	for (i = 1; i <= NODES; i++)
		sim_cluster_crash(cluster, i, SIM_CRASH_POWER);
	for (i = 1; i <= NODES; i++)
		assert_true(sim_cluster_start(cluster, i));
	for (i = 1; i <= NODES; i++)
		assert_int_equal(level(i), 2);
}

static void test_old_release_rejects_newer_data_directory(void **state)
{
	(void)state;
	start_cluster(0, true);
	sim_cluster_crash(cluster, 3, SIM_CRASH_KILL);
	cluster->nodes[3].old_version = true;
	assert_false(sim_cluster_start(cluster, 3));
	assert_non_null(strstr(cluster->failure, ", but this program supports only 1"));
	assert_non_null(strstr(cluster->failure, "nothing was changed"));
	cluster->failure[0] = 0;
	cluster->nodes[3].old_version = false;
	assert_true(sim_cluster_start(cluster, 3));
	wait_ready();
}

/* The level rose while the old node was down. Its node.meta allows it to start, but it exits when
 * it learns the new level. */
static void test_old_release_exits_on_learning_newer_level(void **state)
{
	(void)state;
	start_cluster(1u << 3, false);
	sim_cluster_crash(cluster, 3, SIM_CRASH_KILL);
	run_for(3000000); /* node 3 may have been the leader */
	assert_int_equal(raise_level(1).result, FSM_OK);
	assert_true(sim_cluster_start(cluster, 3));
	run_for(3000000);
	assert_null(node(3));
	assert_non_null(strstr(cluster->failure, "a newer version is needed"));
}

static void test_nodes_of_another_cluster_epoch_are_fenced(void **state)
{
	struct nodemeta meta;
	struct err e;

	(void)state;
	start_cluster(0, true);
	meta = read_meta(3);
	meta.cluster_epoch = 2;
	assert_int_equal(nodemeta_save(cluster->nodes[3].disk, &meta, &e), 0);
	sim_cluster_crash(cluster, 3, SIM_CRASH_KILL);
	assert_true(sim_cluster_start(cluster, 3));
	run_for(3000000);
	assert_true(feature_peer_fenced(node(1), 3) && feature_peer_fenced(node(3), 1));
	assert_int_equal(propose_new_command(1).result, FSM_OK);
	run_for(1000000);
	assert_true(next_version_count(node_local_fsm(node(3), 0)) <
		    next_version_count(node_local_fsm(node(1), 0)));
}

static void test_invalid_feature_messages_are_ignored(void **state)
{
	static const uint32_t bad[][4] = {
		{ 0, 2, 2, 1 },
		{ 3, 2, 1, 1 },
		{ 1, 2, 3, 1 },
	};
	unsigned i, k;

	(void)state;
	start_cluster(1u << 2, true);
	for (i = 0; i < sizeof bad / sizeof bad[0]; i++) {
		struct buf b = BUF_INIT;

		buf_u8(&b, MSG_FEATURES);
		for (k = 0; k < 4; k++)
			buf_u32(&b, bad[i][k]);
		node_dispatch_message(node(1), 2, b.data, b.len);
		node_dispatch_message(node(1), 2, b.data, b.len - 1);
		buf_release(&b);
	}
	run_for(1000000);
	assert_int_equal(level(1), 1);
}

int main(void)
{
#define T(f) cmocka_unit_test_teardown(f, teardown)
	static const struct CMUnitTest tests[] = {
		T(test_new_cluster_starts_at_latest_level),
		T(test_oldest_release_limits_level),
		T(test_level_does_not_rise_while_node_is_down),
		T(test_manual_mode_raises_level_only_on_command),
		T(test_old_release_rejects_newer_data_directory),
		T(test_old_release_exits_on_learning_newer_level),
		T(test_nodes_of_another_cluster_epoch_are_fenced),
		T(test_invalid_feature_messages_are_ignored),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
