/* Derives the configuration of a run from its seed. Each seed picks its own sizes and disables
 * some kinds of fault entirely (swarm testing), so that frequent faults do not mask rare
 * combinations. */
#include "tests/sim/run.h"
#include "services/account/quota.h"

#include <inttypes.h>
#include <string.h>

#define SCRUB_MIN_MS 6000

static uint64_t pick(struct rand *r, const uint64_t *v, size_t n)
{
	return v[rand_below(r, n)];
}
#define PICK(r, ...)                               \
	pick(r, (const uint64_t[]){ __VA_ARGS__ }, \
	     sizeof((const uint64_t[]){ __VA_ARGS__ }) / sizeof(uint64_t))

static void draw_node(struct node_config *n, struct rand *r, bool cluster)
{
	n->shards = (uint32_t)PICK(r, 1, 1, 2, 2, 3, 4, 8);
	n->election_ms = (unsigned)PICK(r, 200, 500, 1000);
	n->heartbeat_ms = n->election_ms / (unsigned)PICK(r, 5, 10);
	memcpy(n->cluster_id, "simulated quipu", 16);
	memcpy(n->journal.cluster_id, n->cluster_id, 16);
	memcpy(n->store.cluster_id, n->cluster_id, 16);
	n->journal.file_size = PICK(r, 256 << 10, 512 << 10, 1 << 20);
	/* With a small journal, lagging followers have to catch up from a snapshot. */
	n->journal.max_bytes = n->journal.file_size *
			       (cluster ? PICK(r, 8, 16, 256) : PICK(r, 8, 16));
	n->journal.queue_bytes = PICK(r, 256 << 10, 8 << 20);
	n->store.segment_bytes = PICK(r, 64 << 10, 256 << 10, 1 << 20);
	n->store.dirty_max_bytes = PICK(r, 256 << 10, 1 << 20);
	n->store.cache.log = PICK(r, 4 << 10, 64 << 10, 1 << 20);
	n->store.cache.rows = n->store.cache.index = PICK(r, 4 << 10, 128 << 10, 4 << 20);
	n->checkpoint_bytes = PICK(r, 16 << 10, 128 << 10, 1 << 20);
	n->checkpoint_journal_bytes = PICK(r, 0, 0, 1 << 20);
	n->checkpoint_age_ms = PICK(r, 500, 3000, 20000);
	n->batch_bytes = (uint32_t)PICK(r, 8 << 10, 128 << 10);
	n->batch_records = (uint32_t)PICK(r, 2, 16, 1024);
	n->batch_inflight = (uint32_t)PICK(r, 1, 2, 8);
	n->snapshot_rate = 64u << 20;
	n->feature_auto = true;
	n->settings =
		quota_to_settings((struct quota_config){ .sends = { 32, 10 },
							 .non_contact = { 2, 2000 },
							 .storage_bytes = QUOTA_STORAGE_MAX });
	/* A threshold of 100 disables that pressure level, so a full disk can stop the node. */
	n->disk_pressure = (struct disk_pressure_config){
		.warn = 85,
		.refuse = (unsigned)PICK(r, 92, 92, 100),
		.readonly = (unsigned)PICK(r, 97, 97, 100),
		.reserve = PICK(r, 0, 256 << 10),
	};
}

void params_draw(struct params *p, uint64_t seed)
{
	struct rand r;
	unsigned i, kinds;

	memset(p, 0, sizeof *p);
	rand_seeded(&r, seed ^ 0x7061726d73ull);
	p->cluster.seed = seed;
	p->cluster.nodes = (unsigned)PICK(&r, 1, 2, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5, 7);
	draw_node(&p->cluster.node, &r, p->cluster.nodes > 1);
	p->cluster.net = (struct net_sim_config){
		.delay_min_us = 50,
		.delay_max_us = PICK(&r, 200, 2000, 20000),
		.slow_permille = (unsigned)PICK(&r, 0, 5, 50),
		.slow_us = PICK(&r, 10000, 200000),
		.far_us = PICK(&r, 0, 0, 1000, 40000),
	};
	/* Up to 2 percent, which far exceeds the drift of a real clock. */
	p->cluster.drift_ppm = (uint32_t)PICK(&r, 0, 0, 200, 20000);
	p->cluster.disk = (struct disk_sim_config){
		.write_min_us = 100,
		.write_max_us = PICK(&r, 400, 3000, 20000),
		.slow_permille = (unsigned)PICK(&r, 0, 5, 30),
		.slow_us = PICK(&r, 20000, 400000),
		.work_min_us = 200,
		.work_max_us = PICK(&r, 2000, 100000),
		.cold_permille = (unsigned)PICK(&r, 0, 20, 200),
	};
	p->cluster.conn_min_us = 200;
	p->cluster.conn_max_us = PICK(&r, 1000, 30000, 150000);
	p->cluster.conn_refused_permille = (unsigned)PICK(&r, 0, 100, 400);
	p->cluster.heartbeat_s = (uint32_t)PICK(&r, 2, 10, 60);
	p->cluster.window_max = (uint32_t)PICK(&r, 4, 64, 1024);
	p->window = (uint32_t)PICK(&r, 1, 8, 256);
	p->accounts = (unsigned)PICK(&r, 2, 2, 3, 4, 5, ACCOUNTS_MAX - 1);
	for (i = 0; i < p->accounts; i++)
		p->devices[i] = 1 + (unsigned)rand_below(&r, DEVICES_RUN_MAX);
	p->chaos_us = 1000000 * PICK(&r, 5, 10, 20);
	p->write_mean_us = PICK(&r, 50000, 200000, 500000);
	p->big_permille = (uint32_t)PICK(&r, 0, 20, 100);
	p->unknown_permille = (uint32_t)PICK(&r, 0, 30);
	p->fault_mean_us = PICK(&r, 200000, 700000, 2000000);
	/* Each kind of fault is enabled with a probability of `kinds` in 10. */
	kinds = (unsigned)PICK(&r, 2, 4, 7, 7, 7, 10);
	for (i = 0; i < FAULT_WIPE; i++)
		p->weight[i] = rand_below(&r, 10) < kinds ? (unsigned)rand_below(&r, 10) + 1 : 0;
	if (p->cluster.nodes == 1)
		for (i = 0; i < FAULTS; i++)
			if (fault_needs_peers((enum fault)i))
				p->weight[i] = 0;
	/* At least half of the runs include cluster-wide power failures. */
	if (rand_below(&r, 2))
		p->weight[FAULT_POWER_ALL] = 3;
	/* Combine heavy writes, a small journal and long outages, so that a returning node needs
	 * entries that no journal holds any longer. */
	if (p->cluster.nodes > 1 && !rand_below(&r, 3)) {
		p->far_behind = true;
		p->cluster.node.shards = (uint32_t)PICK(&r, 1, 2);
		p->cluster.node.journal.file_size = 256 << 10;
		p->cluster.node.journal.max_bytes = PICK(&r, 1 << 20, 2 << 20);
		p->cluster.node.checkpoint_bytes = 16 << 10;
		p->cluster.node.store.segment_bytes = PICK(&r, 64 << 10, 256 << 10);
		p->cluster.node.snapshot_rate = PICK(&r, 0, 4 << 20, 16 << 20);
		p->big_permille = (uint32_t)PICK(&r, 100, 300);
		p->write_mean_us = 50000;
		p->chaos_us = 20000000;
		p->weight[FAULT_KILL] += 2;
		p->weight[FAULT_ISOLATE] += 2;
		p->weight[FAULT_CORRUPT] = 0;
	}
	/* Frequent reads make it likely that the response to a read from before a node's crash
	 * arrives after the restarted node has issued new reads. */
	p->read_max_us = PICK(&r, 100000, 100000, 5000);
	/* Only a minority may be corrupted, which requires at least three nodes. */
	if (p->cluster.nodes == 2)
		p->weight[FAULT_CORRUPT] = 0;
	/* The journal cannot reclaim the entries of a faulty shard, so it needs more space. */
	if (p->cluster.nodes > 1 && p->weight[FAULT_CORRUPT])
		p->cluster.node.journal.max_bytes = 256u << 20;
	/* Add new draws at the end, so that existing seeds keep their earlier parameters. */
	p->cluster.node.retention = (struct retention_config){
		.enabled = rand_below(&r, 4) != 0,
		.period_ms = PICK(&r, 100, 300, 2000),
		.rate = PICK(&r, 4 << 20, 64 << 20),
		.roll_ms = PICK(&r, 500, 2000, 10000),
		.min_live_percent = (uint32_t)PICK(&r, 30, 60, 100),
	};
	p->ttl_ms = PICK(&r, 1000, 3000, 8000, TTL_MAX_S * 1000ull);
	/* Add an account without devices, which receives messages and is then erased. */
	if (p->cluster.node.retention.enabled && rand_below(&r, 2)) {
		p->devices[p->accounts++] = 0;
		p->erase_us = rand_below(&r, p->chaos_us);
	}
	p->cluster.node.consistency_check_ms = p->cluster.node.retention.period_ms * 3;
	/* Limit the scrub frequency, because scrubbing would otherwise dominate the CPU time. */
	p->cluster.node.scrub.interval_ms = (seed % 4 ? 20 : 4) *
					    p->cluster.node.consistency_check_ms;
	if (p->cluster.node.scrub.interval_ms < SCRUB_MIN_MS)
		p->cluster.node.scrub.interval_ms = SCRUB_MIN_MS;
	p->cluster.node.scrub.rate = p->cluster.node.retention.rate;
	/* Some nodes start as an older version and are upgraded at a restart. */
	if (!rand_below(&r, 4))
		p->old_nodes = (unsigned)rand_below(&r, 1u << p->cluster.nodes) << 1;
	/* A wipe requires disk ID verification, and a majority among the other nodes. */
	if (p->cluster.nodes > 1 && !rand_below(&r, 2)) {
		p->cluster.verify_peer_disks = true;
		if (p->cluster.nodes > 2 && !p->far_behind && rand_below(&r, 2))
			p->weight[FAULT_WIPE] = 1;
	}
	/* The other nodes retain entries for a wiped node. They also cannot raise the feature
	 * level, because that node never reports its version. */
	if (p->weight[FAULT_WIPE]) {
		p->cluster.node.journal.max_bytes = 256u << 20;
		p->old_nodes = 0;
	}
	p->cluster.next_version = p->old_nodes != 0;
	/* Membership changes cannot complete with a corrupt replica or a wiped node. */
	if (p->cluster.nodes > 2 && !p->weight[FAULT_CORRUPT] && !p->weight[FAULT_WIPE] &&
	    rand_below(&r, 3))
		p->weight[FAULT_MEMBER] = 4 + (unsigned)rand_below(&r, 9);
	/* Without corruption a scrub finds nothing, so it can run less often. */
	if (!p->weight[FAULT_CORRUPT])
		p->cluster.node.scrub.interval_ms *= 5;
	/* A limit that one batch can reach, so that applying has to wait for a checkpoint. */
	if (!rand_below(&r, 8))
		p->cluster.node.store.dirty_max_bytes = 6 << 10;
	if (!rand_below(&r, 3))
		p->weight[FAULT_BIT_FLIP] = 1 + (unsigned)rand_below(&r, 8);
	/* A reverted disk counts as corrupt, so it needs the precautions for that fault. */
	if (p->cluster.nodes > 2 && p->weight[FAULT_CORRUPT] && !p->weight[FAULT_WIPE] &&
	    seed % 2) {
		p->weight[FAULT_REVERT] = 25;
		p->weight[FAULT_CORRUPT] = 1;
	}
	if (p->cluster.nodes > 1 && rand_below(&r, 2))
		p->weight[FAULT_GRAY] = 2 + (unsigned)rand_below(&r, 8);
	p->groups = rand_below(&r, 2);
	p->push = p->groups && rand_below(&r, 2);
	p->push_delay_max_us = PICK(&r, 10000, 200000, 3000000);
	if (rand_below(&r, 2))
		p->weight[FAULT_CLOCK_LEAP] = 8 + (unsigned)rand_below(&r, 17);
	/* After a small clock step a shard's time can stand still for up to CLOCK_STEP_MS, and
	 * a tight send limit would not refill before the run has to settle. */
	if (p->weight[FAULT_CLOCK] || p->weight[FAULT_CLOCK_LEAP] || p->weight[FAULT_STEP])
		p->cluster.node.settings.value[QUOTA_SEND_BURST] = QUOTA_BURST_MAX;
	p->consumers = rand_below(&r, 2);
	p->rewind_permille = (uint32_t)PICK(&r, 0, 50, 300);
	p->minimum_ms = PICK(&r, 0, 0, 0, 3000, 8000);
	p->consumer_hold_ms = PICK(&r, 2000, 86400000, 86400000);
	/* Retention scans only segments that are sealed and checkpointed. Make that happen early,
	 * so that deletions compete with the commits. */
	if (p->consumers) {
		p->cluster.node.retention.roll_ms = 500;
		p->cluster.node.checkpoint_age_ms = 500;
	}
	if (rand_below(&r, 2)) {
		p->cluster.loop.backlog_max = PICK(&r, 512, 4 << 10, 1 << 20);
		p->cluster.loop.stall_permille = (unsigned)PICK(&r, 2, 20, 50);
		p->cluster.loop.stall_us = PICK(&r, 20000, 300000);
	}
	p->move_mean_us = PICK(&r, 0, 300000, 1000000, 3000000);
	p->added_shards = (p->cluster.node.shards == 1) + (unsigned)PICK(&r, 0, 0, 1, 2);
	/* The last node joins with a high ID. An older version could not join a newer cluster. */
	if (p->weight[FAULT_MEMBER] && !p->old_nodes && !p->cluster.verify_peer_disks) {
		p->cluster.bootstrap_nodes = p->cluster.nodes - 1;
		p->cluster.net.last_node_id = (unsigned)PICK(&r, 64, 257, NODE_ID_MAX);
	}
	p->cluster.loop.shard_loops = (unsigned)PICK(&r, 0, 0, 1, 2, 3);
	if (p->cluster.nodes > 1 && !rand_below(&r, 3))
		p->weight[FAULT_ADDRESS] = 1 + (unsigned)rand_below(&r, 6);
	p->cluster.node.journal.purge_delay_us = PICK(&r, 200000, 2000000);
	p->cluster.has_bucket = p->cluster.node.retention.enabled && !rand_below(&r, 3);
	p->cluster.node.tier = (struct tier_config){ .age_ms = PICK(&r, 0, 500, 3000) };
	p->cluster.node.tier.cache_bytes = PICK(&r, 64 << 10, 4 << 20);
	p->cluster.node.tier.min_block_bytes = (uint32_t)PICK(&r, 4 << 10, 64 << 10);
}

#define PRINT(f, indent, fmt, ...) fprintf(f, "%s" fmt "\n", indent, __VA_ARGS__)

void params_print(const struct params *p, const char *indent, FILE *f)
{
	const struct sim_cluster_config *w = &p->cluster;
	const struct node_config *n = &w->node;
	unsigned i, devices = 0, off = 0;

	for (i = 0; i < p->accounts; i++)
		devices += p->devices[i];
	PRINT(f, indent,
	      "%u nodes, %u shards, %u accounts, %u devices, %" PRIu64
	      " s of faults, one every %" PRIu64 " ms%s",
	      w->nodes, n->shards, p->accounts, devices, p->chaos_us / 1000000,
	      p->fault_mean_us / 1000, p->far_behind ? ", far behind" : "");
	PRINT(f, indent,
	      "a message every %" PRIu64 " ms, %u/1000 large, %u/1000 to unknown accounts, "
	      "window %u of %u, a read every %" PRIu64 " us",
	      p->write_mean_us / 1000, p->big_permille, p->unknown_permille, p->window,
	      w->window_max, p->read_max_us / 2);
	PRINT(f, indent,
	      "election %u ms, heartbeat %u ms, clock drift %u ppm, "
	      "network %" PRIu64 " us, %u/1000 slowed by %" PRIu64 " us, distance %" PRIu64 " us",
	      n->election_ms, n->heartbeat_ms, w->drift_ppm, w->net.delay_max_us,
	      w->net.slow_permille, w->net.slow_us, w->net.far_us);
	PRINT(f, indent,
	      "disk %" PRIu64 " us, %u/1000 slowed by %" PRIu64 " us, work %" PRIu64
	      " us, pressure thresholds %u/%u, reserve %" PRIu64 " KiB",
	      w->disk.write_max_us, w->disk.slow_permille, w->disk.slow_us, w->disk.work_max_us,
	      n->disk_pressure.refuse, n->disk_pressure.readonly, n->disk_pressure.reserve >> 10);
	PRINT(f, indent,
	      "journal %" PRIu64 " files of %" PRIu64 " KiB, queue %" PRIu64
	      " KiB, batch %u KiB or %u, %u in flight",
	      n->journal.max_bytes / n->journal.file_size, n->journal.file_size >> 10,
	      n->journal.queue_bytes >> 10, n->batch_bytes >> 10, n->batch_records,
	      n->batch_inflight);
	PRINT(f, indent,
	      "segments %" PRIu64 " KiB, checkpoint %" PRIu64 " KiB or %" PRIu64
	      " ms, dirty %" PRIu64 " KiB, log cache %" PRIu64 " KiB, row cache %" PRIu64
	      " KiB, snapshots %" PRIu64 " KiB/s",
	      n->store.segment_bytes >> 10, n->checkpoint_bytes >> 10,
	      (uint64_t)n->checkpoint_age_ms, n->store.dirty_max_bytes >> 10,
	      n->store.cache.log >> 10, n->store.cache.rows >> 10,
	      (uint64_t)n->snapshot_rate >> 10);
	if (w->loop.backlog_max)
		PRINT(f, indent,
		      "gateway loop: queues of %zu bytes, %u/1000 stalled by %" PRIu64 " us",
		      w->loop.backlog_max, w->loop.stall_permille, w->loop.stall_us);
	if (w->loop.shard_loops)
		PRINT(f, indent, "%u shard loops", w->loop.shard_loops);
	if (p->groups)
		PRINT(f, indent, "%s", "group, key and media workloads enabled");
	if (p->push)
		PRINT(f, indent, "push workload enabled, provider latency up to %" PRIu64 " ms",
		      p->push_delay_max_us / 1000);
	if (p->consumers)
		PRINT(f, indent,
		      "consumer workload enabled, %u/1000 rewinds, hold %" PRIu64
		      " ms, minimum retention %" PRIu64 " ms",
		      p->rewind_permille, p->consumer_hold_ms, p->minimum_ms);
	if (p->move_mean_us)
		PRINT(f, indent, "a slot move every %" PRIu64 " ms, %u added shards",
		      p->move_mean_us / 1000, p->added_shards);
	if (w->has_bucket)
		PRINT(f, indent,
		      "tiered storage after %" PRIu64 " ms, cache %" PRIu64 " KiB, blocks %u KiB",
		      n->tier.age_ms, n->tier.cache_bytes >> 10, n->tier.min_block_bytes >> 10);
	if (w->net.last_node_id)
		PRINT(f, indent, "the last node joins with ID %u", w->net.last_node_id);
	if (w->verify_peer_disks)
		PRINT(f, indent, "%s", "nodes verify their peers' disk IDs");
	if (p->old_nodes)
		PRINT(f, indent, "nodes starting at feature level 1: mask %#x", p->old_nodes);
	fprintf(f, "%sfaults", indent);
	for (i = 0; i < FAULTS; i++) {
		if (p->weight[i])
			fprintf(f, " %s:%u", fault_name((enum fault)i), p->weight[i]);
		off += !p->weight[i];
	}
	fprintf(f, ", %u kinds off\n", off);
}
