/* Node lifecycle, clocks and disk faults of the simulated cluster. See sim_cluster.h. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "consensus/cluster/node_table.h"
#include "consensus/cluster/time_sync.h"
#include "consensus/node_info.h"
#include "tests/lib/kv_mem.h"
#include "tests/lib/next_version.h"
#include "tests/lib/sim_cluster.h"
#include "tools/quipud/service_list.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define MIN_TICK_US 5 /* minimum delay before a node's next tick */

struct node_timer {
	struct sim_node *sn;
	unsigned generation;
	uint64_t at_us;
};

void sim_cluster_config_small(struct sim_cluster_config *cfg)
{
	struct node_config *n = &cfg->node;

	cfg->disk = disk_sim_fast;
	memcpy(n->cluster_id, "simulated quipu", 16);
	memcpy(n->journal.cluster_id, n->cluster_id, 16);
	memcpy(n->store.cluster_id, n->cluster_id, 16);
	n->journal.file_size = 256 << 10;
	n->journal.max_bytes = 64u << 20;
	n->journal.queue_bytes = 256 << 10;
	n->store.segment_bytes = 256 << 10;
	n->store.dirty_max_bytes = 1 << 20;
	n->store.cache.log = n->store.cache.index = 64 << 10;
	n->store.cache.rows = 128u << 10;
	n->checkpoint_bytes = 1 << 20;
	n->checkpoint_age_ms = 20000;
	n->batch_bytes = 128 << 10;
	n->batch_records = 1024;
	n->batch_inflight = 2;
	n->snapshot_rate = 64u << 20;
	n->feature_auto = true;
	n->max_downtime_ms = 3600000;
}

void sim_cluster_fail(struct sim_cluster *cluster, const char *fmt, ...)
{
	va_list ap;

	if (cluster->failure[0])
		return;
	va_start(ap, fmt);
	vsnprintf(cluster->failure, sizeof cluster->failure, fmt, ap);
	va_end(ap);
	sim_trace(&cluster->sim, "FAILED %s", cluster->failure);
}

static uint64_t derive_seed(uint64_t seed, uint64_t a, uint64_t b)
{
	uint64_t v[3] = { seed, a, b };

	return xxh3(v, sizeof v);
}

/* Returns the node's monotonic time, including its clock drift. */
static uint64_t node_mono_us(struct clock *c)
{
	const struct sim_node *sn = (struct sim_node *)(void *)c;

	return sn->cluster->sim.now_us * (uint64_t)(1000000 + sn->drift_ppm) / 1000000;
}

/* Converts a delay on the node's clock to simulator time, rounding up. */
static uint64_t node_delay_us(const struct sim_node *sn, uint64_t us)
{
	if (us > UINT32_MAX)
		return us;
	return us * 1000000 / (uint64_t)(1000000 + sn->drift_ppm) + 1;
}

static uint64_t node_wall_ms(struct clock *c)
{
	struct sim_node *sn = (struct sim_node *)(void *)c;

	return clock_wall_ms(&sn->cluster->sim.clock) +
	       (uint64_t)(sn->wall_off_ms + sn->wall_leap_ms) +
	       (uint64_t)((int64_t)(node_mono_us(c) - sn->cluster->sim.now_us) / 1000);
}

static const char *address_in_table(void *arg, unsigned node, unsigned peer)
{
	const struct sim_cluster *cluster = arg;
	const struct node *n = cluster->nodes[node].node;

	return n ? node_table_get(n)->rows[net_sim_id(cluster->net, peer)].address : NULL;
}

void sim_cluster_init(struct sim_cluster *cluster, const struct sim_cluster_config *cfg)
{
	unsigned i;

	memset(cluster, 0, sizeof *cluster);
	AN(cfg->nodes >= 1 && cfg->nodes <= SIM_NODES_MAX);
	cluster->cfg = *cfg;
	sim_init(&cluster->sim, cfg->seed);
	bucket_sim_init(&cluster->bucket, &cluster->sim, cfg->seed);
	list_init(&cluster->conns);
	cluster->net = net_sim_new(&cluster->sim, cfg->nodes, &cfg->net);
	net_sim_set_table(cluster->net, address_in_table, cluster);
	if (!cfg->bootstrap_nodes)
		cluster->cfg.bootstrap_nodes = cfg->nodes;
	cluster->cfg.node.n_bootstrap_nodes = cluster->cfg.bootstrap_nodes;
	for (i = 1; i <= cfg->nodes; i++) {
		struct sim_node *sn = &cluster->nodes[i];

		if (i <= cluster->cfg.bootstrap_nodes) {
			cluster->cfg.node.bootstrap_nodes[i - 1] = i;
			cluster->cfg.node.addresses[i - 1] = NET_SIM_FIRST_ADDRESS;
		}
		sn->cluster = cluster;
		sn->id = i;
		sn->clock.mono_us = node_mono_us;
		sn->clock.wall_ms = node_wall_ms;
		if (cfg->drift_ppm)
			sn->drift_ppm = (int32_t)rand_below(&cluster->sim.rand,
							    2 * cfg->drift_ppm) -
					(int32_t)cfg->drift_ppm;
		list_init(&sn->conns);
		sn->disk_sim = disk_sim_new(&cluster->sim, (int)i, derive_seed(cfg->seed, 'd', i),
					    &cfg->disk);
	}
}

/* ---- timers ---------------------------------------------------------------------- */

static void node_arm(struct sim_node *sn);

static void on_timer(void *arg)
{
	struct node_timer a = *(struct node_timer *)arg;
	struct sim_node *sn = a.sn;
	uint64_t now = clock_us(&sn->clock);

	free(arg);
	if (!sn->node || sn->generation != a.generation)
		return;
	if (sn->armed_us == a.at_us)
		sn->armed_us = UINT64_MAX;
	if (node_deadline_us(sn->node) <= now)
		node_tick(sn->node);
	if (!sn->exited && router_deadline_us(&sn->route) <= now)
		router_tick(&sn->route);
	if (!sn->exited)
		conns_tick(sn);
	if (!sn->exited && sn->role && sn->role->deadline_us(sn->role) <= now)
		sn->role->tick(sn->role);
}

static void node_arm(struct sim_node *sn)
{
	struct sim *s = &sn->cluster->sim;
	uint64_t at = node_deadline_us(sn->node), now, x;
	struct node_timer *a;

	x = router_deadline_us(&sn->route);
	if (x < at)
		at = x;
	x = conns_deadline_us(sn);
	if (x < at)
		at = x;
	x = sn->role ? sn->role->deadline_us(sn->role) : UINT64_MAX;
	if (x < at)
		at = x;
	if (at == UINT64_MAX)
		return;
	now = clock_us(&sn->clock);
	if (at < now + MIN_TICK_US)
		at = now + MIN_TICK_US;
	if (sn->armed_us <= at)
		return;
	sn->armed_us = at;
	a = xmalloc(sizeof *a);
	*a = (struct node_timer){ sn, sn->generation, at };
	sim_after(s, (int)sn->id, node_delay_us(sn, at - now), on_timer, a);
}

/* ---- node lifecycle ---------------------------------------------------------------------- */

static void on_fatal(void *arg, const struct err *e)
{
	struct sim_node *sn = arg;

	sn->exited = true;
	if (!sn->frozen && !sn->expect_exit)
		sim_cluster_fail(sn->cluster, "node %u exited unexpectedly: %s", sn->id, e->msg);
}

/* Handles a power failure during a disk operation. The node must send nothing afterwards. */
static void on_frozen(void *arg)
{
	struct sim_node *sn = arg;

	sn->frozen = true;
	sim_trace(&sn->cluster->sim, "node %u: power failure during a disk operation", sn->id);
	net_sim_stop(sn->cluster->net, sn->id, true);
}

static void on_stopped(void *arg)
{
	struct sim_node *sn = arg;

	sn->stopped = true;
}

static enum token_status verify(void *arg, const char *token, size_t len, uint64_t now_s,
				struct token_claims *claims, const char **reason)
{
	char copy[64];
	uint64_t account;
	unsigned device, epoch;

	(void)arg;
	if (len >= sizeof copy) {
		*reason = "too long";
		return TOKEN_INVALID;
	}
	memcpy(copy, token, len);
	copy[len] = 0;
	if (sscanf(copy, "sim/%" SCNx64 "/%u/%u", &account, &device, &epoch) != 3) {
		*reason = "not a simulator token";
		return TOKEN_INVALID;
	}
	*claims = (struct token_claims){ account, device, epoch, now_s, now_s + 86400, false };
	return TOKEN_OK;
}

void sim_cluster_token(char out[64], uint64_t account, uint32_t device, uint32_t epoch)
{
	snprintf(out, 64, "sim/%" PRIx64 "/%u/%u", account, device, epoch);
}

bool sim_cluster_is_up(const struct sim_cluster *cluster, unsigned node)
{
	return cluster->nodes[node].node;
}

/* Sets up the verification of peer disk IDs, as quipud does at startup. */
static int open_peer_disks(struct sim_node *sn, struct node_config *cfg, const struct net *net,
			   struct err *e)
{
	struct net_sim_handshake handshake = { .joined = cfg->meta.joined };

	memcpy(cfg->disk_id, cfg->meta.disk_id, 16);
	memcpy(handshake.disk_id, cfg->meta.disk_id, 16);
	handshake.admit = peer_disks_admission(&sn->peer_disks);
	if (net)
		net_sim_set_handshake(sn->cluster->net, sn->id, &handshake);
	return peer_disks_open(&sn->peer_disks, sn->disk, &cfg->meta, e);
}

static void connect_bucket(struct sim_node *sn, struct node_config *cfg, struct node_env *env)
{
	if (!sn->cluster->cfg.has_bucket)
		return;
	bucket_sim_connect(&sn->cluster->bucket, &sn->bucket, (int)sn->id, &sn->generation);
	env->buckets = sn->bucket.buckets;
	cfg->store.segment_bytes >>= sn->id % 2;
}

bool sim_cluster_start(struct sim_cluster *cluster, unsigned node)
{
	struct sim_node *sn = &cluster->nodes[node];
	struct node_config cfg = cluster->cfg.node;
	struct node_env env = { 0 };
	struct err e = { 0 };
	unsigned i;
	bool created;
	int rv;

	AN(!sn->node);
	sn->generation++;
	sn->frozen = sn->exited = false;
	sn->expect_exit = sn->full || sn->corrupt;
	sn->stopping = sn->stopped = false;
	sn->armed_us = UINT64_MAX;
	rand_seeded(&sn->rand, derive_seed(cluster->cfg.seed, node, sn->generation));
	sn->disk = disk_sim_start(sn->disk_sim);
	cfg.id = net_sim_id(cluster->net, node);
	cfg.address = net_sim_new_address(cluster->net, node);
	memset(cfg.disk_id, (int)node, 16);
	cfg.journal.node_id = cfg.id;
	cfg.joined = node > cluster->cfg.bootstrap_nodes;
	env.fsm = cluster->cfg.next_version && !sn->old_version ? next_version_fsm() :
								  &services_fsm;
	env.fsm_arg = quipu_services;
	env.disk = sn->disk;
	env.kv = &kv_mem;
	env.net = cluster->cfg.nodes > 1 ? net_sim_start(cluster->net, node) : NULL;
	env.shard_threads = sim_shard_threads_start(sn);
	env.clock = &sn->clock;
	env.rand = &sn->rand;
	env.fatal = on_fatal;
	env.fatal_arg = sn;
	env.peer_disks = cluster->cfg.verify_peer_disks ? &sn->peer_disks : NULL;
	connect_bucket(sn, &cfg, &env);
	cluster->starts++;
	sim_trace(&cluster->sim, "start %u", node);
	cfg.meta.node_id = cfg.id;
	memcpy(cfg.meta.cluster_id, cfg.cluster_id, 16);
	for (i = 0; i < cfg.n_bootstrap_nodes; i++)
		cfg.meta.bootstrap_nodes |= 1ull << cfg.bootstrap_nodes[i];
	cfg.meta.shards = cfg.shards;
	rv = nodemeta_open(sn->disk, &cfg.meta, &sn->rand, &created, &e);
	if (!rv && cluster->cfg.verify_peer_disks)
		rv = open_peer_disks(sn, &cfg, env.net, &e);
	if (!rv)
		rv = node_open(&sn->node, &cfg, &env, &e);
	if (rv || sn->frozen || sn->exited) {
		sn->bad_journal_headers = rv && strstr(e.msg, "journal file headers");
		if (!sn->frozen && !sn->expect_exit)
			sim_cluster_fail(cluster, "cannot start node %u: %s", node, e.msg);
		if (rv)
			sn->node = NULL;
		sim_cluster_crash(cluster, node, SIM_CRASH_POWER);
		return false;
	}
	quipu_services_start(sn->node);
	router_init(&sn->route, node_client(sn->node), &sn->clock, &sn->rand);
	sn->env = (struct session_env){
		.shards = node_client(sn->node),
		.router = &sn->route,
		.clock = node_clock(sn->node),
		.rand = &sn->rand,
		.verify = verify,
		.hello_timeout_ms = 5000,
		.heartbeat_s = cluster->cfg.heartbeat_s,
		.window_max = cluster->cfg.window_max,
		.cluster_epoch = node_epoch(sn->node),
	};
	sim_loop_start(sn);
	if (cluster->started)
		cluster->started(cluster->arg, node);
	node_arm(sn);
	return true;
}

void sim_cluster_crash(struct sim_cluster *cluster, unsigned node, enum sim_crash_kind kind)
{
	struct sim_node *sn = &cluster->nodes[node];
	bool reset = kind == SIM_CRASH_KILL || rand_below(&cluster->sim.rand, 2);

	sim_trace(&cluster->sim, "crash %u %s", node, kind == SIM_CRASH_POWER ? "power" : "kill");
	sn->holds_jobs = true;
	sim_cluster_undo_journal_flip(cluster, node);
	if (kind == SIM_CRASH_POWER || sn->frozen) {
		disk_sim_crash(sn->disk_sim);
		cluster->crashes++;
	} else {
		disk_sim_kill(sn->disk_sim);
		cluster->kills++;
	}
	if (cluster->cfg.nodes > 1)
		net_sim_stop(cluster->net, node, reset);
	if (sn->node) {
		conns_node_down(sn, reset);
		if (sn->role)
			sn->role->close(sn->role);
		sn->role = NULL;
		if (sn->env.shards) {
			router_release(&sn->route);
			sim_loop_stop(sn);
			buf_release(&sn->env.scratch);
			sn->env.shards = NULL;
		}
		node_close(sn->node);
		sn->node = NULL;
	}
	sn->generation++;
	if (cluster->down)
		cluster->down(cluster->arg, node);
}

static void on_drained(void *arg)
{
	struct sim_node *sn = arg;

	conns_drain(sn);
	node_stop(sn->node, on_stopped, sn);
}

void sim_cluster_stop(struct sim_cluster *cluster, unsigned node)
{
	struct sim_node *sn = &cluster->nodes[node];

	if (!sn->node || sn->stopping)
		return;
	sim_trace(&cluster->sim, "stop %u", node);
	sn->stopping = true;
	node_drain(sn->node, on_drained, sn);
	node_arm(sn);
}

void sim_cluster_crash_at(struct sim_cluster *cluster, unsigned node, uint64_t n)
{
	disk_sim_crash_at(cluster->nodes[node].disk_sim, n, on_frozen, &cluster->nodes[node]);
}

void sim_cluster_fail_disk_at(struct sim_cluster *cluster, unsigned node, uint64_t n)
{
	cluster->nodes[node].expect_exit = true;
	disk_sim_fail_at(cluster->nodes[node].disk_sim, n, ERR_IO);
}

void sim_cluster_disk_full(struct sim_cluster *cluster, unsigned node, uint64_t spare)
{
	struct disk_sim_stats st;

	disk_sim_stats(cluster->nodes[node].disk_sim, &st);
	cluster->nodes[node].full = cluster->nodes[node].expect_exit = true;
	disk_sim_set_total(cluster->nodes[node].disk_sim, st.used_bytes + spare);
}

void sim_cluster_corrupt(struct sim_cluster *cluster, unsigned node, const char *prefix)
{
	const char *path = disk_sim_corrupt_random(cluster->nodes[node].disk_sim, prefix);
	bool journal = path && !strncmp(path, "journal/", 8);

	sim_trace(&cluster->sim, "corruption on node %u: %s", node, path ? path : "none");
	cluster->nodes[node].corrupt = cluster->nodes[node].expect_exit = true;
	cluster->nodes[node].corrupt_journal |= journal;
	cluster->nodes[node].corrupt_meta |= path && !journal && strncmp(path, "shards/", 7);
}

bool sim_cluster_wipe(struct sim_cluster *cluster, unsigned node)
{
	struct sim_node *sn = &cluster->nodes[node];
	unsigned i;

	AN(cluster->cfg.verify_peer_disks);
	if (sn->wiped)
		return false;
	for (i = 1; i <= cluster->cfg.nodes; i++)
		if (i != node && (!cluster->nodes[i].node || cluster->nodes[i].frozen ||
				  !cluster->nodes[i].peer_disks.peers[node].seen))
			return false;
	sn->wiped = sn->corrupt = sn->expect_exit = cluster->wiped = true;
	if (sn->node)
		sim_cluster_crash(cluster, node, SIM_CRASH_POWER);
	sim_trace(&cluster->sim, "wipe %u", node);
	/* Keep the old disk allocated, because pending events still refer to it. */
	sn->old_disk = sn->disk_sim;
	sn->disk_sim = disk_sim_new(&cluster->sim, (int)node,
				    derive_seed(cluster->cfg.seed, 'w', node), &cluster->cfg.disk);
	return true;
}

void sim_cluster_snapshot(struct sim_cluster *cluster, unsigned node)
{
	struct sim_node *sn = &cluster->nodes[node];

	AN(!sn->snapshot && !sn->old_disk);
	if (sn->node)
		sim_cluster_crash(cluster, node, SIM_CRASH_KILL);
	sn->snapshot = disk_sim_copy(sn->disk_sim);
}

void sim_cluster_revert(struct sim_cluster *cluster, unsigned node)
{
	struct sim_node *sn = &cluster->nodes[node];

	sim_trace(&cluster->sim, "revert %u", node);
	sn->reverted = sn->corrupt = sn->corrupt_journal = sn->expect_exit = true;
	if (sn->node)
		sim_cluster_crash(cluster, node, SIM_CRASH_KILL);
	sn->old_disk = sn->disk_sim;
	sn->disk_sim = sn->snapshot;
	sn->snapshot = NULL;
}

/* Checks that no peer accepts a connection from a node whose disk was wiped. */
static void check_wiped_nodes_isolated(struct sim_cluster *cluster)
{
	unsigned a, b;

	for (a = 1; cluster->wiped && a <= cluster->cfg.nodes; a++)
		for (b = 1;
		     cluster->nodes[a].wiped && cluster->nodes[a].node && b <= cluster->cfg.nodes;
		     b++)
			if (b != a && net_sim_is_up(cluster->net, a, b))
				sim_cluster_fail(
					cluster,
					"node %u is connected to node %u, whose disk was wiped", b,
					a);
}

void sim_cluster_disk_free(struct sim_cluster *cluster, unsigned node)
{
	cluster->nodes[node].full = false;
	disk_sim_set_total(cluster->nodes[node].disk_sim, 1ull << 40);
}

static void poll_until_idle(struct sim_node *sn)
{
	struct sim_cluster *cluster = sn->cluster;

	if (!sn->node)
		return;
	while (!sn->exited && !sn->frozen) {
		node_poll(sn->node);
		if (sn->role && !sn->exited && !sn->frozen && sn->role->poll(sn->role))
			continue;
		if (!conns_sweep(sn))
			break;
	}
	if (sn->frozen) {
		sim_cluster_crash(cluster, sn->id, SIM_CRASH_POWER);
	} else if (sn->exited) {
		cluster->fatal_exits++;
		sim_cluster_crash(cluster, sn->id, SIM_CRASH_KILL);
	} else if (sn->stopped) {
		sim_cluster_crash(cluster, sn->id, SIM_CRASH_KILL);
	} else {
		sim_loop_flush(sn);
		node_arm(sn);
		sn->holds_jobs = true; /* inspecting the state must not shorten the jobs */
		if (cluster->polled)
			cluster->polled(cluster->arg, sn->id);
		sn->holds_jobs = false;
	}
}

bool sim_cluster_step(struct sim_cluster *cluster)
{
	int owner;

	if (!sim_step(&cluster->sim, &owner))
		return false;
	if (owner > 0)
		poll_until_idle(&cluster->nodes[owner]);
	check_wiped_nodes_isolated(cluster);
	return true;
}

void sim_cluster_poll(struct sim_cluster *cluster, unsigned node)
{
	poll_until_idle(&cluster->nodes[node]);
}

void sim_cluster_release(struct sim_cluster *cluster)
{
	unsigned i;

	cluster->down = cluster->polled = NULL;
	for (i = 1; i <= cluster->cfg.nodes; i++)
		if (cluster->nodes[i].node)
			sim_cluster_crash(cluster, i, SIM_CRASH_KILL);
	conns_release(cluster);
	bucket_sim_release(&cluster->bucket);
	/* Drain the event queue, because pending events free their own arguments. */
	while (sim_cluster_step(cluster))
		;
	for (i = 1; i <= cluster->cfg.nodes; i++) {
		disk_sim_free(cluster->nodes[i].disk_sim);
		if (cluster->nodes[i].snapshot)
			disk_sim_free(cluster->nodes[i].snapshot);
		if (cluster->nodes[i].old_disk)
			disk_sim_free(cluster->nodes[i].old_disk);
	}
	net_sim_free(cluster->net);
	sim_release(&cluster->sim);
}
