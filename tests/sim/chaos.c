/* Adds client faults and membership changes to the server faults of tests/lib/sim_faults.h, and
 * schedules linearizable reads. */
#include "base/alloc.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "tests/sim/run.h"

#include <stdlib.h>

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

static void inject_other(struct sim_faults *faults, enum fault f)
{
	struct run *r = container_of(faults, struct run, faults);

	if (f == FAULT_CONN)
		conn_break(r);
	else if (f == FAULT_DEVICE)
		device_crash(random_device(r));
	else if (f == FAULT_CONN_ALL)
		conn_break_all(r);
	else if (f == FAULT_READER)
		reader_slow(r);
	else
		members_change(r);
}

/* ---- reads ------------------------------------------------------------------------------- */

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

/* ---- phases ------------------------------------------------------------------------------ */

void chaos_init(struct run *r)
{
	r->faults = (struct sim_faults){ .cluster = &r->cluster,
					 .rand = &r->rand,
					 .weight = r->p.weight,
					 .mean_us = r->p.fault_mean_us,
					 .long_outages = r->p.far_behind,
					 .inject_other = inject_other };
}

void chaos_start(struct run *r)
{
	sim_faults_start(&r->faults);
	schedule(r, 0, random_below(r, r->p.read_max_us), on_read);
}

void chaos_node_down(struct run *r, unsigned node)
{
	for (uint32_t i = 0; i < RUN_SHARDS_MAX; i++) {
		r->applied[node][i] = UINT64_MAX;
		/* The entries that a reverted disk has lost still count toward past commits. */
		if (r->cluster.nodes[node].reverted && r->stored[node][i] > r->retired[node][i])
			r->retired[node][i] = r->stored[node][i];
	}
	r->coverage.seen[COVER_REVERTED] += r->cluster.nodes[node].reverted &&
					    r->cluster.nodes[node].snapshot;
	r->changing[node] = false;
	sim_faults_node_down(&r->faults, node);
}

void chaos_heal(struct run *r)
{
	r->quiet = r->faults.healed = true;
	if (r->p.weight[FAULT_MEMBER])
		members_restore(r);
	sim_faults_heal(&r->faults);
}
