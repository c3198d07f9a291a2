/* Injects node, disk, network and client faults at random intervals, and schedules linearizable
 * reads. A lasting fault ends after a random delay, or when the fault phase ends. */
#include "base/alloc.h"
#include "consensus/node_admin.h"
#include "consensus/node_core.h"
#include "tests/sim/run.h"

#include <stdlib.h>

#define FAULT_MAX_US 3000000	/* maximum duration of a temporary fault */
#define HEALED_CONN_MAX_US 2000 /* maximum client latency after the fault phase */

static const char *const names[FAULTS] = {
	"power",      "power-at",  "power-all", "kill",	      "stop",
	"disk-error", "disk-slow", "split",	"isolate",    "one-way",
	"bridge",     "transfer",  "conn",	"device",     "conn-all",
	"disk-full",  "clock",	   "corrupt",	"power-some", "slow-reader",
	"clock-step", "wipe",	   "member",	"bit-flip",   "clock-leap",
};

const char *fault_name(enum fault f)
{
	return names[f];
}

bool fault_needs_peers(enum fault f)
{
	return (f >= FAULT_SPLIT && f <= FAULT_TRANSFER) || f == FAULT_CORRUPT ||
	       f == FAULT_POWER_SOME || f == FAULT_WIPE || f == FAULT_MEMBER;
}

struct job {
	struct run *run;
	unsigned node;
};

static void schedule(struct run *r, unsigned node, uint64_t us, void (*fn)(void *))
{
	struct job *j = xmalloc(sizeof *j);

	*j = (struct job){ r, node };
	sim_after(&r->cluster.sim, -1, us, fn, j);
}

static uint64_t random_below(struct run *r, uint64_t n)
{
	return rand_below(&r->rand, n);
}

static unsigned random_node(struct run *r)
{
	return 1 + (unsigned)random_below(r, r->cluster.cfg.nodes);
}

/* ---- nodes ------------------------------------------------------------------------ */

static void on_restart(void *arg)
{
	struct job j = *(struct job *)arg;

	free(arg);
	if (j.run->over || sim_cluster_is_up(&j.run->cluster, j.node))
		return;
	j.run->restarts++;
	if (random_below(j.run, 2))
		j.run->cluster.nodes[j.node].feature_max = 0; /* upgrade the node */
	sim_cluster_start(&j.run->cluster, j.node);
	/* Sometimes cut the power again during recovery. */
	if (!j.run->quiet && sim_cluster_is_up(&j.run->cluster, j.node) &&
	    j.run->p.weight[FAULT_POWER_AT] && !random_below(j.run, 8))
		sim_cluster_crash_at(&j.run->cluster, j.node, 1 + random_below(j.run, 20));
}

void chaos_node_down(void *arg, unsigned node)
{
	struct run *r = arg;
	uint32_t i;

	for (i = 0; i < RUN_SHARDS_MAX; i++)
		r->applied[node][i] = UINT64_MAX;
	r->changing[node] = false;
	if (r->over)
		return;
	schedule(r, node,
		 r->cluster.nodes[node].corrupt	       ? 1000000 :
		 r->quiet			       ? 1000 :
		 r->p.far_behind && random_below(r, 2) ? random_below(r, 10000000) :
		 random_below(r, 4)		       ? random_below(r, 300000) :
							 random_below(r, 5000000),
		 on_restart);
}

static void power_all(struct run *r)
{
	unsigned i;

	for (i = 1; i <= r->cluster.cfg.nodes; i++)
		if (sim_cluster_is_up(&r->cluster, i))
			sim_cluster_crash(&r->cluster, i, SIM_CRASH_POWER);
}

/* Cuts the power of the largest minority: consecutive nodes from a random start. */
static void power_some(struct run *r)
{
	unsigned n = r->cluster.cfg.nodes, first = random_node(r), i;

	for (i = 0; i < (n - 1) / 2; i++)
		if (sim_cluster_is_up(&r->cluster, 1 + (first + i) % n))
			sim_cluster_crash(&r->cluster, 1 + (first + i) % n, SIM_CRASH_POWER);
}

static void on_disk_slow_end(void *arg)
{
	struct job j = *(struct job *)arg;

	free(arg);
	disk_sim_stall(j.run->cluster.nodes[j.node].disk_sim, 0);
}

static void disk_slow(struct run *r, unsigned node)
{
	disk_sim_stall(r->cluster.nodes[node].disk_sim, 5000 + random_below(r, 300000));
	schedule(r, node, random_below(r, FAULT_MAX_US), on_disk_slow_end);
}

static void on_disk_full_end(void *arg)
{
	struct job j = *(struct job *)arg;

	free(arg);
	sim_cluster_disk_free(&j.run->cluster, j.node);
}

static void disk_full(struct run *r, unsigned node)
{
	sim_cluster_disk_full(&r->cluster, node, random_below(r, 300000));
	schedule(r, node, random_below(r, FAULT_MAX_US), on_disk_full_end);
}

static void transfer_leadership(struct run *r)
{
	unsigned i;
	uint32_t shard;

	for (i = 1; i <= r->cluster.cfg.nodes; i++) {
		struct node *n = r->cluster.nodes[i].node;

		if (!n || r->cluster.nodes[i].stopping)
			continue;
		shard = (uint32_t)random_below(r, node_shard_count(n));
		if (node_shard(n, shard)->role != RAFT_GROUP_LEADER)
			continue;
		node_transfer(n, shard, net_sim_id(r->cluster.net, random_node(r)));
		sim_cluster_poll(&r->cluster, i);
		return;
	}
}

/* ---- network -------------------------------------------------------------------------- */

static void on_heal(void *arg)
{
	struct job j = *(struct job *)arg;

	free(arg);
	net_sim_heal_all(j.run->cluster.net);
}

static void cut_both(struct run *r, unsigned a, unsigned b)
{
	net_sim_cut(r->cluster.net, a, b, true);
	net_sim_cut(r->cluster.net, b, a, true);
}

/* Partitions the nodes in `mask` from the others. Node `shared`, unless 0, reaches both sides. */
static void partition(struct run *r, unsigned mask, unsigned shared)
{
	unsigned a, b, n = r->cluster.cfg.nodes;

	for (a = 1; a <= n; a++)
		for (b = a + 1; b <= n; b++)
			if (a != shared && b != shared && (mask >> a & 1) != (mask >> b & 1))
				cut_both(r, a, b);
	schedule(r, 0, random_below(r, FAULT_MAX_US), on_heal);
}

static void isolate(struct run *r)
{
	unsigned node = random_node(r), i;

	for (i = 1; i <= r->cluster.cfg.nodes; i++) {
		struct node *n = r->cluster.nodes[i].node;

		if (n && node_shard(n, 0)->role == RAFT_GROUP_LEADER)
			node = i;
	}
	partition(r, 1u << node, 0);
}

static void one_way(struct run *r)
{
	unsigned a = random_node(r), b = random_node(r);

	if (a == b)
		b = a % r->cluster.cfg.nodes + 1;
	net_sim_cut(r->cluster.net, a, b, true);
	schedule(r, 0, random_below(r, FAULT_MAX_US), on_heal);
}

/* ---- clients ---------------------------------------------------------------------------- */

static struct device *random_device(struct run *r)
{
	unsigned i = (unsigned)random_below(r, r->p.accounts);

	while (!r->p.devices[i]) /* only the last account can have no devices */
		i--;
	return r->devices[i][random_below(r, r->p.devices[i])];
}

static void conn_break(struct run *r)
{
	struct device *d = random_device(r);

	if (d->conn)
		sim_conn_break(&r->cluster, d->conn);
}

static void reader_slow(struct run *r)
{
	struct device *d = random_device(r);

	if (d->conn)
		sim_conn_delay(&r->cluster, d->conn, random_below(r, FAULT_MAX_US));
}

static void conn_break_all(struct run *r)
{
	unsigned i, k;

	for (i = 0; i < r->p.accounts; i++)
		for (k = 0; k < r->p.devices[i]; k++)
			if (r->devices[i][k]->conn)
				sim_conn_break(&r->cluster, r->devices[i][k]->conn);
}

/* ---- schedule ------------------------------------------------------------------------------ */

/* A node that starts without a clock file or a majority has to trust its wall clock. */
static bool keeps_clock_file(struct run *r, struct sim_node *sn)
{
	struct disk_file *f;
	struct err e;

	if (sn->id == r->cluster.cfg.nodes &&
	    (r->p.weight[FAULT_CORRUPT] || r->p.weight[FAULT_WIPE]))
		return false;
	if (!sn->node || sn->frozen || sn->disk->ops->open(sn->disk, "clock", DISK_READ, &f, &e))
		return false;
	sn->disk->ops->close(f);
	return true;
}

/* Any number of clocks may be wrong, but the offsets differ by node so that wrong clocks
 * never form a majority. */
static void leap_clock(struct run *r, unsigned node)
{
	static const int64_t days[] = { 10, 40, 400, 7300 };
	struct sim_node *sn = &r->cluster.nodes[node];
	int64_t ms = (days[random_below(r, 4)] + node) * 86400000;

	if ((sn->wall_leap_ms && random_below(r, 3)) || !keeps_clock_file(r, sn))
		ms = 0;
	sn->wall_leap_ms = random_below(r, 2) ? ms : -ms;
	sim_trace(&r->cluster.sim, "node %u: wall clock is off by %d days", node,
		  (int)(sn->wall_leap_ms / 86400000));
}

static void inject_fault(struct run *r, enum fault f)
{
	unsigned node = random_node(r);
	struct sim_cluster *w = &r->cluster;
	bool up = sim_cluster_is_up(w, node);

	sim_trace(&w->sim, "fault %s %u", names[f], node);
	r->faults++;
	r->coverage.faults[f]++;
	switch (f) {
	case FAULT_POWER:
		if (up)
			sim_cluster_crash(w, node, SIM_CRASH_POWER);
		break;
	case FAULT_POWER_AT:
		if (up)
			sim_cluster_crash_at(w, node, 1 + random_below(r, 60));
		break;
	case FAULT_POWER_ALL:
		power_all(r);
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
			sim_cluster_fail_disk_at(w, node, 1 + random_below(r, 60));
		break;
	case FAULT_DISK_SLOW:
		disk_slow(r, node);
		break;
	case FAULT_SPLIT:
		partition(r, (unsigned)random_below(r, 1u << w->cfg.nodes) << 1, 0);
		break;
	case FAULT_ISOLATE:
		isolate(r);
		break;
	case FAULT_ONE_WAY:
		one_way(r);
		break;
	case FAULT_BRIDGE:
		partition(r, (unsigned)random_below(r, 1u << w->cfg.nodes) << 1, node);
		break;
	case FAULT_TRANSFER:
		transfer_leadership(r);
		break;
	case FAULT_CONN:
		conn_break(r);
		break;
	case FAULT_DEVICE:
		device_crash(random_device(r));
		break;
	case FAULT_CONN_ALL:
		conn_break_all(r);
		break;
	case FAULT_DISK_FULL:
		disk_full(r, node);
		break;
	case FAULT_CLOCK:
		w->nodes[node].wall_off_ms = (int64_t)random_below(r, 7200000) - 3600000;
		if (w->nodes[node].wall_off_ms > r->wall_off_max_ms)
			r->wall_off_max_ms = w->nodes[node].wall_off_ms;
		break;
	case FAULT_CORRUPT:
		/* Favor the shard files, which make up most of a real disk. */
		sim_cluster_corrupt(w, w->cfg.nodes,
				    random_below(r, 4) ? "shards/" :
				    random_below(r, 4) ? "journal/" :
							 "");
		break;
	case FAULT_POWER_SOME:
		power_some(r);
		break;
	case FAULT_MEMBER:
		members_change(r);
		break;
	case FAULT_READER:
		reader_slow(r);
		break;
	case FAULT_STEP:
		w->nodes[node].wall_off_ms = 0;
		break;
	case FAULT_WIPE:
		r->coverage.seen[COVER_WIPED] += sim_cluster_wipe(w, w->cfg.nodes);
		break;
	case FAULT_BIT_FLIP:
		r->coverage.seen[COVER_BIT_FLIP] += sim_cluster_flip_bit(w, node);
		break;
	case FAULT_CLOCK_LEAP:
		leap_clock(r, node);
		break;
	case FAULTS:
		break;
	}
}

static void on_fault(void *arg)
{
	struct job j = *(struct job *)arg;
	struct run *r = j.run;
	unsigned total = 0, f;
	uint64_t x;

	free(arg);
	if (r->quiet)
		return;
	for (f = 0; f < FAULTS; f++)
		total += r->p.weight[f];
	if (!total)
		return;
	x = random_below(r, total);
	for (f = 0; x >= r->p.weight[f]; f++)
		x -= r->p.weight[f];
	inject_fault(r, (enum fault)f);
	schedule(r, 0, random_below(r, 2 * r->p.fault_mean_us), on_fault);
}

bool chaos_is_leader(const struct run *r, unsigned node, uint32_t shard)
{
	const struct node *n = r->cluster.nodes[node].node;

	return n && shard < node_shard_count(n) && shard_is_healthy(node_shard(n, shard)) &&
	       node_shard(n, shard)->role == RAFT_GROUP_LEADER;
}

static void on_read(void *arg)
{
	struct job j = *(struct job *)arg;

	free(arg);
	if (j.run->over)
		return;
	check_read(j.run, random_node(j.run), (unsigned)random_below(j.run, j.run->p.accounts));
	schedule(j.run, 0, random_below(j.run, j.run->p.read_max_us), on_read);
}

/* Reads one account through every node. A deposed leader must not return stale data. Here
 * job.node holds the account index. */
static void on_read_leaders(void *arg)
{
	struct job j = *(struct job *)arg;
	struct run *r = j.run;
	unsigned i, first;

	free(arg);
	if (r->over)
		return;
	first = random_node(r);
	for (i = 0; i < r->cluster.cfg.nodes; i++)
		check_read(r, 1 + (first + i) % r->cluster.cfg.nodes, j.node);
}

void chaos_two_leaders(struct run *r, uint32_t shard)
{
	unsigned i = (unsigned)random_below(r, r->p.accounts);
	const struct sim_node *sn = &r->cluster.nodes[1];

	if (r->over || r->cluster.sim.now_us < r->read_leaders_us)
		return;
	for (; sn < &r->cluster.nodes[SIM_NODES_MAX] && !sn->node; sn++)
		;
	if (!sn->node || node_shard_of(sn->node, r->ids[i]) != shard)
		return;
	r->coverage.seen[COVER_TWO_LEADERS]++;
	r->read_leaders_us = r->cluster.sim.now_us + 1000;
	schedule(r, i, 0, on_read_leaders);
}

void chaos_start(struct run *r)
{
	schedule(r, 0, random_below(r, 2 * r->p.fault_mean_us), on_fault);
	schedule(r, 0, random_below(r, r->p.read_max_us), on_read);
}

/* Ends the fault phase: removes all temporary faults and upgrades the remaining old nodes. */
void chaos_heal(struct run *r)
{
	unsigned i;

	r->quiet = true;
	if (r->p.weight[FAULT_MEMBER])
		members_restore(r);
	net_sim_heal_all(r->cluster.net);
	r->cluster.cfg.conn_refused_permille = 0;
	/* With small windows and high latency, draining the backlog would dominate the run. */
	if (r->cluster.cfg.conn_max_us > HEALED_CONN_MAX_US)
		r->cluster.cfg.conn_max_us = HEALED_CONN_MAX_US;
	for (i = 1; i <= r->cluster.cfg.nodes; i++) {
		struct sim_node *sn = &r->cluster.nodes[i];

		sn->wall_leap_ms = 0;
		disk_sim_stall(sn->disk_sim, 0);
		disk_sim_configure(sn->disk_sim, &disk_sim_fast);
		sim_cluster_disk_free(&r->cluster, i);
		disk_sim_crash_at(sn->disk_sim, 0, NULL, NULL);
		/* An error that was already returned may still make the node exit. */
		disk_sim_fail_at(sn->disk_sim, 0, 0);
		if (!sn->feature_max)
			continue;
		sn->feature_max = 0; /* takes effect at the restart */
		if (sn->node)
			sim_cluster_crash(&r->cluster, i, SIM_CRASH_KILL);
	}
}
