/* Tests catch-up by snapshot in a simulated cluster. One node is down until the other nodes'
 * journals no longer have the entries that it needs. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/rand.h"
#include "base/server/metric.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/replica/install.h"
#include "consensus/replica/snapshot_sender.h"
#include "consensus/runtime/node_core.h"
#include "log/snapshot/snapshot.h"
#include "services/client.h"
#include "tests/lib/operation.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { NODES = 3, SHARDS = 20, SENDS = 600, SECOND = 1000000, LAGGING_NODE = 3, SENDER = 99 };

static struct fixture {
	struct sim_cluster cluster;
	struct service_call call;
	unsigned n_results;
	int status;
	unsigned shards;
	uint64_t account[SHARDS];
} *fx;

static void run_for(uint64_t us)
{
	uint64_t deadline = fx->cluster.sim.now_us + us;
	unsigned i;

	for (i = 1; i <= NODES; i++)
		if (sim_cluster_is_up(&fx->cluster, i))
			sim_cluster_poll(&fx->cluster, i);
	while (fx->cluster.sim.n && fx->cluster.sim.heap[0].at_us <= deadline)
		if (!sim_cluster_step(&fx->cluster))
			break;
	fx->cluster.sim.now_us = deadline;
	if (fx->cluster.failure[0])
		fail_msg("%s", fx->cluster.failure);
}

static void on_result(struct service_call *c, int status, const struct fsm_result *r)
{
	(void)c;
	fx->n_results++;
	fx->status = status ? status : r->status;
}

static void propose(const struct cmd *cmd, uint32_t shard)
{
	unsigned tries, before;

	for (tries = 0; tries < 200; tries++) {
		before = fx->n_results;
		fx->call = (struct service_call){ .cb = on_result };
		service_propose(node_client(fx->cluster.nodes[1].node), shard, cmd, &fx->call);
		while (fx->n_results == before)
			run_for(2000);
		if (!fx->status || fx->status == ST_EXISTS)
			return;
		run_for(20000);
	}
	fail_msg("shard %u: %s", shard, err_name(fx->status));
}

static void write_to_shard(uint32_t shard, uint64_t seq)
{
	static uint8_t body[500];
	struct cmd c = { .type = CMD_SEND };
	struct rand r;

	rand_seeded(&r, (uint64_t)shard << 20 | seq); /* incompressible body */
	rand_fill(&r, body, sizeof body);
	c.send = (struct cmd_send){ .to = fx->account[shard],
				    .from = SENDER,
				    .device = 1,
				    .cls = 1,
				    .seq = seq,
				    .after = seq - 1,
				    .body = body,
				    .body_len = sizeof body };
	put_u64(c.send.mid, seq);
	propose(&c, shard);
}

/* Returns the number of shards on which the lagging node has the highest applied index. */
static unsigned shards_caught_up(void)
{
	struct node *lagging = fx->cluster.nodes[LAGGING_NODE].node;
	unsigned n = 0, i;
	uint32_t s;

	for (s = 0; s < fx->shards; s++) {
		uint64_t max_applied = 0;

		for (i = 1; i <= NODES; i++) {
			const struct shard *sh = node_shard(fx->cluster.nodes[i].node, s);

			if (shard_is_healthy(sh) &&
			    store_meta(sh->store)->applied_index > max_applied)
				max_applied = store_meta(sh->store)->applied_index;
		}
		n += shard_is_healthy(node_shard(lagging, s)) &&
		     store_meta(node_shard(lagging, s)->store)->applied_index == max_applied;
	}
	return n;
}

/* Writes to all shards while one node is down, then restarts that node. */
static void start_catchup(struct sim_cluster_config *cfg, unsigned shards, uint64_t rate)
{
	struct cmd add;
	unsigned i, n = 0;
	uint64_t account, seq;
	uint32_t s;

	sim_cluster_config_small(cfg);
	cfg->node.shards = shards;
	cfg->node.snapshot_rate = rate;
	cfg->node.election_ms = 400;
	cfg->node.heartbeat_ms = 80;
	cfg->node.journal.max_bytes = 2u << 20;
	cfg->node.checkpoint_bytes = 64 << 10;
	cfg->node.store.segment_bytes = 64 << 10;
	cfg->node.disk_pressure.refuse = 98;
	fx = xcalloc(1, sizeof *fx);
	fx->shards = shards;
	sim_cluster_init(&fx->cluster, cfg);
	for (i = 1; i <= NODES; i++)
		assert_true(sim_cluster_start(&fx->cluster, i));
	for (i = 0; i < 100 && !node_ready(fx->cluster.nodes[1].node); i++)
		run_for(SECOND / 10);
	for (account = 1; n < shards; account++) {
		s = node_shard_of(fx->cluster.nodes[1].node, account);
		if (fx->account[s])
			continue;
		fx->account[s] = account;
		add = OP_CMD(account_add, account);
		propose(&add, s);
		n++;
	}
	sim_cluster_crash(&fx->cluster, LAGGING_NODE, SIM_CRASH_KILL);
	for (seq = 1; seq <= SENDS * SHARDS / shards; seq++)
		for (s = 0; s < shards; s++)
			write_to_shard(s, seq);
	run_for(SECOND);
	assert_true(sim_cluster_start(&fx->cluster, LAGGING_NODE));
}

/* Returns the number of seconds that the restarted node takes to catch up. */
static unsigned measure_catchup(struct sim_cluster_config *cfg, unsigned shards, uint64_t rate)
{
	unsigned seconds;

	start_catchup(cfg, shards, rate);
	for (seconds = 0; seconds < 60 && shards_caught_up() < shards; seconds++)
		run_for(SECOND);
	return seconds;
}

static void stop_cluster(void)
{
	sim_cluster_release(&fx->cluster);
	free(fx);
}

static void test_finished_snapshots_free_export_slots(void **state)
{
	struct sim_cluster_config cfg = { .seed = 7, .nodes = NODES };
	unsigned seconds;

	(void)state;
	cfg.net.delay_min_us = 200;
	cfg.net.delay_max_us = 3000;
	seconds = measure_catchup(&cfg, SHARDS, 64 << 20);
	/* More snapshots were installed than the two leaders can export at once. */
	assert_true(install_completed_count(fx->cluster.nodes[LAGGING_NODE].node) >
		    2 * SNAPSHOT_EXPORTS_MAX);
	/* Neither side waited for a timeout between snapshots. The time is simulated. */
	assert_in_range(seconds, 1, 2);
	stop_cluster();
}

/* The snapshot has about a hundred files of up to 64 KiB, and the one-way delay is 50 ms. The
 * transfer must not take a round trip per file. */
static void test_small_files_transfer_quickly_at_high_latency(void **state)
{
	struct sim_cluster_config cfg = { .seed = 8, .nodes = NODES };
	unsigned seconds;

	(void)state;
	cfg.net.delay_min_us = 50000;
	cfg.net.delay_max_us = 50000;
	seconds = measure_catchup(&cfg, 1, 64 << 20);
	assert_true(install_completed_count(fx->cluster.nodes[LAGGING_NODE].node) >= 1);
	assert_true(seconds < 15);
	stop_cluster();
}

/* The downloads wait for each other for so long that they repeat their requests. */
static void test_a_low_rate_limit_causes_no_duplicate_chunks(void **state)
{
	struct sim_cluster_config cfg = { .seed = 9, .nodes = NODES };
	uint64_t needed;

	(void)state;
	cfg.net.delay_min_us = 200;
	cfg.net.delay_max_us = 3000;
	metric_reset();
	measure_catchup(&cfg, 4, 0);
	needed = metric_get(M_SNAP_SERVED);
	stop_cluster();
	metric_reset();
	assert_in_range(measure_catchup(&cfg, 4, 192 << 10), 10, 59);
	assert_in_range(metric_get(M_SNAP_SERVED), 1, needed + needed / 10);
	stop_cluster();
}

/* The sender needs 32 seconds to earn one chunk, which is longer than the timeouts of both the
 * download and the export. */
static void test_download_that_waits_for_the_rate_limit_does_not_time_out(void **state)
{
	struct sim_cluster_config cfg = { .seed = 10, .nodes = NODES };
	const struct shard *replica;

	(void)state;
	start_catchup(&cfg, 1, SNAPSHOT_CHUNK_SIZE / 32);
	replica = node_shard(fx->cluster.nodes[LAGGING_NODE].node, 0);
	run_for(5 * SECOND);
	for (unsigned ms = 0; ms < 40000; ms += 10) {
		assert_true(install_running(replica));
		run_for(SECOND / 100);
	}
	assert_true(install_bytes_present(replica) > 0);
	stop_cluster();
}

static unsigned shards_led_by_lagging_node(void)
{
	unsigned led = 0;

	for (uint32_t s = 0; s < fx->shards; s++)
		led += node_shard(fx->cluster.nodes[LAGGING_NODE].node, s)->role ==
		       RAFT_GROUP_LEADER;
	return led;
}

static bool is_downloading_from(uint64_t sender)
{
	for (uint32_t s = 0; s < fx->shards; s++) {
		const struct shard *replica = node_shard(fx->cluster.nodes[LAGGING_NODE].node, s);

		if (replica->leader == sender && install_running(replica))
			return true;
	}
	return false;
}

static void test_node_receives_leaderships_after_its_downloads(void **state)
{
	struct sim_cluster_config cfg = { .seed = 11, .nodes = NODES };
	uint64_t sender[SHARDS];

	(void)state;
	start_catchup(&cfg, SHARDS, 192 << 10);
	for (uint32_t s = 0; s < SHARDS; s++)
		sender[s] = node_shard(fx->cluster.nodes[1].node, s)->leader;
	/* Each sender waits only for its own snapshots. */
	for (unsigned i = 0; i < 600 && shards_caught_up() < SHARDS; i++) {
		for (uint32_t s = 0; s < SHARDS; s++)
			if (node_leads(fx->cluster.nodes[LAGGING_NODE].node, s))
				assert_false(is_downloading_from(sender[s]));
		run_for(SECOND / 10);
	}
	run_for(60 * SECOND);
	assert_int_equal(shards_led_by_lagging_node(), SHARDS / NODES);
	stop_cluster();
}

/* Returns the index that the lagging node's only shard has reached. The replica must be healthy. */
static uint64_t lagging_applied_index(void)
{
	const struct shard *replica = node_shard(fx->cluster.nodes[LAGGING_NODE].node, 0);

	assert_true(shard_is_healthy(replica));
	return store_meta(replica->store)->applied_index;
}

/* Journal writes are slow, so a replica that did not wait for its INSTALL record would report the
 * snapshot long before the record is durable. */
static void test_installed_snapshot_survives_power_failure(void **state)
{
	struct sim_cluster_config cfg = { .seed = 12, .nodes = NODES };
	struct sim_node *lagging;
	struct node_shard_info before;
	uint64_t installed_index;

	(void)state;
	start_catchup(&cfg, 1, 64 << 20);
	lagging = &fx->cluster.nodes[LAGGING_NODE];
	node_shard_info(lagging->node, 0, &before);
	disk_sim_stall(lagging->disk_sim, SECOND);
	for (unsigned ms = 0; ms < 60000 && !install_completed_count(lagging->node); ms++)
		run_for(SECOND / 1000);
	assert_int_equal(install_completed_count(lagging->node), 1);
	installed_index = lagging_applied_index();
	assert_true(installed_index > before.raft.last_index);

	sim_cluster_crash(&fx->cluster, LAGGING_NODE, SIM_CRASH_POWER);
	assert_true(sim_cluster_start(&fx->cluster, LAGGING_NODE));
	assert_int_equal(lagging_applied_index(), installed_index);
	stop_cluster();
}

static void test_abandoned_transfer_is_kept_for_reuse_and_then_deleted(void **)
{
	static const char path[] = "shards/0000-3/seg/0000000000000000.0.seg";
	struct sim_cluster_config cfg = { .seed = 9, .nodes = NODES };
	struct disk_file *file;
	struct disk *disk;

	start_catchup(&cfg, 1, 64 << 20);
	disk = node_env(fx->cluster.nodes[LAGGING_NODE].node)->disk;
	run_for(20 * SECOND);
	assert_int_equal(install_completed_count(fx->cluster.nodes[LAGGING_NODE].node), 1);
	assert_int_equal(snap_dir_create(disk, 0, 3, NULL), 0);
	assert_int_equal(disk->ops->open(disk, path, DISK_WRITE | DISK_CREATE, &file, NULL), 0);
	disk->ops->close(file);
	run_for(300ull * SECOND);
	assert_int_equal(disk->ops->open(disk, path, DISK_READ, &file, NULL), 0);
	disk->ops->close(file);
	run_for(330ull * SECOND);
	assert_int_equal(disk->ops->open(disk, path, DISK_READ, &file, NULL), ERR_NOT_FOUND);
	assert_int_equal(shards_caught_up(), 1);
	stop_cluster();
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_finished_snapshots_free_export_slots),
		cmocka_unit_test(test_small_files_transfer_quickly_at_high_latency),
		cmocka_unit_test(test_a_low_rate_limit_causes_no_duplicate_chunks),
		cmocka_unit_test(test_download_that_waits_for_the_rate_limit_does_not_time_out),
		cmocka_unit_test(test_node_receives_leaderships_after_its_downloads),
		cmocka_unit_test(test_installed_snapshot_survives_power_failure),
		cmocka_unit_test(test_abandoned_transfer_is_kept_for_reuse_and_then_deleted),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
