/* Server faults of the simulated cluster. See sim_faults.h. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "consensus/node_info.h"
#include "consensus/placement/membership_change.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "log/meta/progress_meta.h"
#include "log/mirrored_file.h"
#include "tests/lib/sim_faults.h"

#include <stdlib.h>

#define GRAY_MAX_US 6000000
#define HEALED_CONN_MAX_US 2000 /* maximum client latency after the fault phase */

static const char *const names[FAULTS] = {
	"power",    "power-at",	 "power-all", "kill",	 "stop",       "disk-error",  "disk-slow",
	"split",    "isolate",	 "one-way",   "bridge",	 "transfer",   "conn",	      "device",
	"conn-all", "disk-full", "clock",     "corrupt", "power-some", "slow-reader", "clock-step",
	"wipe",	    "member",	 "bit-flip",  "address", "clock-leap", "gray",	      "revert",
};

const char *fault_name(enum fault f)
{
	return names[f];
}

bool fault_needs_peers(enum fault f)
{
	return (f >= FAULT_SPLIT && f <= FAULT_TRANSFER) || f == FAULT_CORRUPT ||
	       f == FAULT_POWER_SOME || f == FAULT_WIPE || f == FAULT_MEMBER ||
	       f == FAULT_ADDRESS || f == FAULT_GRAY || f == FAULT_REVERT;
}

struct job {
	struct sim_faults *faults;
	unsigned node;
};

static void schedule(struct sim_faults *faults, unsigned node, uint64_t us, void (*fn)(void *))
{
	struct job *j = xmalloc(sizeof *j);

	*j = (struct job){ faults, node };
	sim_after(&faults->cluster->sim, -1, us, fn, j);
}

static uint64_t random_below(struct sim_faults *faults, uint64_t n)
{
	return rand_below(faults->rand, n);
}

static unsigned random_node(struct sim_faults *faults)
{
	return 1 + (unsigned)random_below(faults, faults->cluster->cfg.nodes);
}

/* ---- nodes ------------------------------------------------------------------------ */

static void on_restart(void *arg)
{
	struct job j = *(struct job *)arg;

	free(arg);
	if (j.faults->over || sim_cluster_is_up(j.faults->cluster, j.node))
		return;
	j.faults->restarts++;
	if (random_below(j.faults, 2))
		j.faults->cluster->nodes[j.node].old_version = false; /* upgrade the node */
	sim_cluster_start(j.faults->cluster, j.node);
	/* Sometimes cut the power again during recovery. */
	if (!j.faults->healed && sim_cluster_is_up(j.faults->cluster, j.node) && j.faults->weight &&
	    j.faults->weight[FAULT_POWER_AT] && !random_below(j.faults, 8))
		sim_cluster_crash_at(j.faults->cluster, j.node, 1 + random_below(j.faults, 20));
}

void sim_faults_node_down(struct sim_faults *faults, unsigned node)
{
	if (faults->over)
		return;
	schedule(faults, node,
		 faults->cluster->nodes[node].corrupt		 ? 1000000 :
		 faults->healed					 ? 1000 :
		 faults->long_outages && random_below(faults, 2) ? random_below(faults, 10000000) :
		 random_below(faults, 4)			 ? random_below(faults, 300000) :
								   random_below(faults, 5000000),
		 on_restart);
}

static void power_all(struct sim_faults *faults)
{
	unsigned i;

	for (i = 1; i <= faults->cluster->cfg.nodes; i++)
		if (sim_cluster_is_up(faults->cluster, i))
			sim_cluster_crash(faults->cluster, i, SIM_CRASH_POWER);
}

/* Cuts the power of the largest minority: consecutive nodes from a random start. */
static void power_some(struct sim_faults *faults)
{
	unsigned n = faults->cluster->cfg.nodes, first = random_node(faults), i;

	for (i = 0; i < (n - 1) / 2; i++)
		if (sim_cluster_is_up(faults->cluster, 1 + (first + i) % n))
			sim_cluster_crash(faults->cluster, 1 + (first + i) % n, SIM_CRASH_POWER);
}

static void on_disk_slow_end(void *arg)
{
	struct job j = *(struct job *)arg;

	free(arg);
	disk_sim_stall(j.faults->cluster->nodes[j.node].disk_sim, 0);
}

static void disk_slow(struct sim_faults *faults, unsigned node)
{
	disk_sim_stall(faults->cluster->nodes[node].disk_sim, 5000 + random_below(faults, 300000));
	schedule(faults, node, random_below(faults, FAULT_MAX_US), on_disk_slow_end);
}

static void on_disk_full_end(void *arg)
{
	struct job j = *(struct job *)arg;

	free(arg);
	sim_cluster_disk_free(j.faults->cluster, j.node);
}

static void disk_full(struct sim_faults *faults, unsigned node)
{
	sim_cluster_disk_full(faults->cluster, node, random_below(faults, 300000));
	schedule(faults, node, random_below(faults, FAULT_MAX_US), on_disk_full_end);
}

static void transfer_leadership(struct sim_faults *faults)
{
	unsigned i;
	uint32_t shard;

	for (i = 1; i <= faults->cluster->cfg.nodes; i++) {
		struct node *n = faults->cluster->nodes[i].node;

		if (!n || faults->cluster->nodes[i].stopping)
			continue;
		shard = (uint32_t)random_below(faults, node_shard_count(n));
		if (node_shard(n, shard)->role != RAFT_GROUP_LEADER)
			continue;
		node_transfer(n, shard, net_sim_id(faults->cluster->net, random_node(faults)));
		sim_cluster_poll(faults->cluster, i);
		return;
	}
}

/* ---- network -------------------------------------------------------------------------- */

static void on_heal(void *arg)
{
	struct job j = *(struct job *)arg;

	free(arg);
	net_sim_heal_all(j.faults->cluster->net);
}

static void cut_both(struct sim_faults *faults, unsigned a, unsigned b)
{
	net_sim_cut(faults->cluster->net, a, b, true);
	net_sim_cut(faults->cluster->net, b, a, true);
}

/* Partitions the nodes in `mask` from the others. Node `shared`, unless 0, reaches both sides. */
static void partition(struct sim_faults *faults, unsigned mask, unsigned shared)
{
	unsigned a, b, n = faults->cluster->cfg.nodes;

	for (a = 1; a <= n; a++)
		for (b = a + 1; b <= n; b++)
			if (a != shared && b != shared && (mask >> a & 1) != (mask >> b & 1))
				cut_both(faults, a, b);
	schedule(faults, 0, random_below(faults, FAULT_MAX_US), on_heal);
}

static void isolate(struct sim_faults *faults)
{
	unsigned node = random_node(faults), i;

	for (i = 1; i <= faults->cluster->cfg.nodes; i++) {
		struct node *n = faults->cluster->nodes[i].node;

		if (n && node_shard(n, 0)->role == RAFT_GROUP_LEADER)
			node = i;
	}
	partition(faults, 1u << node, 0);
}

static void one_way(struct sim_faults *faults)
{
	unsigned a = random_node(faults), b = random_node(faults);

	if (a == b)
		b = a % faults->cluster->cfg.nodes + 1;
	net_sim_cut(faults->cluster->net, a, b, true);
	schedule(faults, 0, random_below(faults, FAULT_MAX_US), on_heal);
}

/* The configurations keep only the address of node 1 up to date, so the other nodes must find each
 * other through it, even without a quorum. A node that has no row in the node table stays. */
static void change_addresses(struct sim_faults *faults)
{
	struct sim_cluster *cluster = faults->cluster;
	bool all = !random_below(faults, 3);

	for (unsigned i = 1; i <= cluster->cfg.bootstrap_nodes; i++) {
		if (!all && random_below(faults, 2))
			continue;
		if (sim_cluster_is_up(cluster, i))
			sim_cluster_crash(cluster, i, SIM_CRASH_KILL);
		net_sim_move(cluster->net, i);
	}
	for (unsigned i = 2; i <= cluster->cfg.nodes; i++)
		net_sim_configure(cluster->net, i, 1);
}

/* ---- gray failures ------------------------------------------------------------------------ */

struct gray {
	struct sim_cluster *cluster;
	enum gray_fault fault;
	unsigned node;
	uint64_t end_us;
	unsigned steps; /* of continue_gray() */
};

static void set_gray(const struct gray *g, bool on)
{
	struct sim_cluster *w = g->cluster;
	unsigned next = g->node % w->cfg.nodes + 1;

	if (g->fault == GRAY_WRITES_SLOW)
		disk_sim_stall(w->nodes[g->node].disk_sim, on ? 15000 : 0);
	if (g->fault == GRAY_READS_SLOW)
		disk_sim_stall_reads(w->nodes[g->node].disk_sim, on ? 15000 : 0);
	if (g->fault == GRAY_WRITES_STALL && on && g->steps % 30 == 0)
		disk_sim_hang_writes(w->nodes[g->node].disk_sim, 1000000);
	for (unsigned peer = 1; peer <= w->cfg.nodes; peer++) {
		if (g->fault == GRAY_NODE_LOSSY || (g->fault == GRAY_LINK_LOSSY && peer == next))
			net_sim_set_loss(w->net, g->node, peer, on ? 100 : 0);
		if (g->fault == GRAY_NODE_DELAYED)
			net_sim_set_delay(w->net, g->node, peer, on ? 100000 : 0);
		if (g->fault == GRAY_NODE_FLAPS && peer != g->node) {
			net_sim_cut(w->net, g->node, peer, on && g->steps % 100 < 30);
			net_sim_cut(w->net, peer, g->node, on && g->steps % 100 < 30);
		}
	}
	if (g->fault == GRAY_LINK_CUT || g->fault == GRAY_LINK_ONE_WAY)
		net_sim_cut(w->net, g->node, next, on);
	if (g->fault == GRAY_LINK_CUT)
		net_sim_cut(w->net, next, g->node, on);
}

/* Runs every 100 ms, which is the period of a CPU quota. */
static void continue_gray(void *arg)
{
	struct gray *g = arg;
	bool on = g->cluster->sim.now_us < g->end_us;

	set_gray(g, on);
	g->steps++;
	if (!on) {
		free(g);
		return;
	}
	if (g->fault == GRAY_CPU_STARVED)
		sim_pause(&g->cluster->sim, (int)g->node, 95000);
	sim_after(&g->cluster->sim, -1, 100000, continue_gray, g);
}

void sim_gray_fault(struct sim_cluster *cluster, enum gray_fault fault, unsigned node, uint64_t us)
{
	struct gray *g = xmalloc(sizeof *g);

	sim_trace(&cluster->sim, "gray fault %d on node %u", (int)fault, node);
	if (fault == GRAY_WRITES_HANG)
		disk_sim_hang_writes(cluster->nodes[node].disk_sim, us);
	if (fault == GRAY_HELPER_STUCK)
		disk_sim_hang_work(cluster->nodes[node].disk_sim, us);
	if (fault == GRAY_LOOP_STUCK)
		sim_pause(&cluster->sim, (int)node, us);
	*g = (struct gray){ cluster, fault, node, cluster->sim.now_us + us, 0 };
	continue_gray(g);
}

/* ---- schedule ------------------------------------------------------------------------------ */

/* A node that starts without a clock file or a majority has to trust its wall clock. */
static bool keeps_clock_file(struct sim_faults *faults, struct sim_node *sn)
{
	struct disk_file *f;
	struct err e;

	if (sn->id == faults->cluster->cfg.nodes &&
	    (faults->weight[FAULT_CORRUPT] || faults->weight[FAULT_WIPE]))
		return false;
	if (!sn->node || sn->frozen || sn->disk->ops->open(sn->disk, "clock", DISK_READ, &f, &e))
		return false;
	sn->disk->ops->close(f);
	return true;
}

/* Any number of clocks may be wrong, but the offsets differ by node so that wrong clocks
 * never form a majority. */
static void leap_clock(struct sim_faults *faults, unsigned node)
{
	static const int64_t days[] = { 10, 40, 400, 7300 };
	struct sim_node *sn = &faults->cluster->nodes[node];
	int64_t ms = (days[random_below(faults, 4)] + node) * 86400000;

	if ((sn->wall_leap_ms && random_below(faults, 3)) || !keeps_clock_file(faults, sn))
		ms = 0;
	sn->wall_leap_ms = random_below(faults, 2) ? ms : -ms;
	sim_trace(&faults->cluster->sim, "node %u: wall clock is off by %d days", node,
		  (int)(sn->wall_leap_ms / 86400000));
}

/* Returns the start of node `of` that `sn` has durably recorded. A save writes the second copy
 * after the first is durable. */
static uint64_t recorded_start(struct sim_node *sn, uint64_t of)
{
	static struct mirrored_file file;
	static struct progress_meta meta;

	if (!sn->node || sn->frozen ||
	    mirrored_read(&file, &progress_meta_format, sn->disk, NULL) || file.status[1] ||
	    progress_meta_decode(&meta, file.bytes[1], get_u32(file.bytes[1] + 12), NULL))
		return 0;
	return of == sn->id ? meta.history.starts : meta.peers[of].start;
}

/* Guarantee 1 holds only if every peer would notice the reversion. */
static void snapshot_or_revert(struct sim_faults *faults)
{
	struct sim_cluster *w = faults->cluster;
	struct sim_node *last = &w->nodes[w->cfg.nodes];

	if (!last->node || last->old_disk)
		return;
	if (!last->snapshot) {
		faults->snapshot_start = recorded_start(last, last->id);
		if (faults->snapshot_start)
			sim_cluster_snapshot(w, last->id);
		return;
	}
	for (unsigned i = 1; i < last->id; i++)
		if (recorded_start(&w->nodes[i], last->id) <= faults->snapshot_start)
			return;
	sim_cluster_revert(w, last->id);
}

static void inject_fault(struct sim_faults *faults, enum fault f)
{
	unsigned node = random_node(faults);
	struct sim_cluster *w = faults->cluster;
	bool up = sim_cluster_is_up(w, node);

	sim_trace(&w->sim, "fault %s %u", names[f], node);
	faults->injected[f]++;
	switch (f) {
	case FAULT_POWER:
		if (up)
			sim_cluster_crash(w, node, SIM_CRASH_POWER);
		break;
	case FAULT_POWER_AT:
		if (up)
			sim_cluster_crash_at(w, node, 1 + random_below(faults, 60));
		break;
	case FAULT_POWER_ALL:
		power_all(faults);
		break;
	case FAULT_KILL:
		if (up)
			sim_cluster_crash(w, node, SIM_CRASH_KILL);
		break;
	case FAULT_STOP:
		sim_cluster_stop(w, node);
		break;
	case FAULT_DISK_ERROR:
		if (up)
			sim_cluster_fail_disk_at(w, node, 1 + random_below(faults, 60));
		break;
	case FAULT_DISK_SLOW:
		disk_slow(faults, node);
		break;
	case FAULT_SPLIT:
		partition(faults, (unsigned)random_below(faults, 1u << w->cfg.nodes) << 1, 0);
		break;
	case FAULT_ISOLATE:
		isolate(faults);
		break;
	case FAULT_ONE_WAY:
		one_way(faults);
		break;
	case FAULT_BRIDGE:
		partition(faults, (unsigned)random_below(faults, 1u << w->cfg.nodes) << 1, node);
		break;
	case FAULT_TRANSFER:
		transfer_leadership(faults);
		break;
	case FAULT_DISK_FULL:
		disk_full(faults, node);
		break;
	case FAULT_CLOCK:
		w->nodes[node].wall_off_ms = (int64_t)random_below(faults, 7200000) - 3600000;
		if (w->nodes[node].wall_off_ms > faults->wall_off_max_ms)
			faults->wall_off_max_ms = w->nodes[node].wall_off_ms;
		break;
	case FAULT_CORRUPT:
		/* Favor the shard files, which make up most of a real disk. */
		sim_cluster_corrupt(w, w->cfg.nodes,
				    random_below(faults, 4) ? "shards/" :
				    random_below(faults, 4) ? "journal/" :
							      "");
		break;
	case FAULT_POWER_SOME:
		power_some(faults);
		break;
	case FAULT_STEP:
		w->nodes[node].wall_off_ms = 0;
		break;
	case FAULT_WIPE:
		faults->wipes += sim_cluster_wipe(w, w->cfg.nodes);
		break;
	case FAULT_BIT_FLIP:
		faults->bit_flips += sim_cluster_flip_bit(w, node);
		break;
	case FAULT_ADDRESS:
		change_addresses(faults);
		break;
	case FAULT_REVERT:
		snapshot_or_revert(faults);
		break;
	case FAULT_GRAY:
		sim_gray_fault(w, (enum gray_fault)random_below(faults, GRAY_FAULTS), node,
			       GRAY_MAX_US - random_below(faults, FAULT_MAX_US));
		break;
	case FAULT_CLOCK_LEAP:
		leap_clock(faults, node);
		break;
	default:
		faults->inject_other(faults, f);
		break;
	}
}

static void on_fault(void *arg)
{
	struct job j = *(struct job *)arg;
	struct sim_faults *faults = j.faults;
	unsigned total = 0, f;
	uint64_t x;

	free(arg);
	if (faults->healed)
		return;
	for (f = 0; f < FAULTS; f++)
		total += faults->weight[f];
	if (!total)
		return;
	x = random_below(faults, total);
	for (f = 0; x >= faults->weight[f]; f++)
		x -= faults->weight[f];
	inject_fault(faults, (enum fault)f);
	schedule(faults, 0, random_below(faults, 2 * faults->mean_us), on_fault);
}

void sim_faults_start(struct sim_faults *faults)
{
	schedule(faults, 0, random_below(faults, 2 * faults->mean_us), on_fault);
}

void sim_faults_heal(struct sim_faults *faults)
{
	unsigned i;

	faults->healed = true;
	net_sim_heal_all(faults->cluster->net);
	faults->cluster->cfg.conn_refused_permille = 0;
	/* With small windows and high latency, draining the backlog would dominate the run. */
	if (faults->cluster->cfg.conn_max_us > HEALED_CONN_MAX_US)
		faults->cluster->cfg.conn_max_us = HEALED_CONN_MAX_US;
	for (i = 1; i <= faults->cluster->cfg.nodes; i++) {
		struct sim_node *sn = &faults->cluster->nodes[i];

		sn->wall_leap_ms = 0;
		disk_sim_stall(sn->disk_sim, 0);
		disk_sim_configure(sn->disk_sim, &disk_sim_fast);
		sim_cluster_disk_free(faults->cluster, i);
		disk_sim_crash_at(sn->disk_sim, 0, NULL, NULL);
		/* An error that was already returned may still make the node exit. */
		disk_sim_fail_at(sn->disk_sim, 0, 0);
		if (!sn->old_version)
			continue;
		sn->old_version = false; /* takes effect at the restart */
		if (sn->node)
			sim_cluster_crash(faults->cluster, i, SIM_CRASH_KILL);
	}
}
