/* The node, disk, network and clock faults of the cluster simulator (tests/lib/sim_faults.h), and
 * failures of the media store. The faults that need an operator's repair are left out. */
#include "tests/system/world.h"

#define SLOW_READER_MAX_US (3 * SECONDS)

static unsigned weight[FAULTS];

static void inject_client_fault(struct sim_faults *faults, enum fault f)
{
	struct device *one = random_device(NULL);

	FOR_DEVICES(d) {
		if (!d->conn || (f != FAULT_CONN_ALL && d != one))
			continue;
		if (f == FAULT_READER)
			sim_conn_delay(faults->cluster, d->conn, random_below(SLOW_READER_MAX_US));
		else
			sim_conn_break(faults->cluster, d->conn);
	}
}

static void configure(void)
{
	unsigned kinds = (unsigned)PICK(3, 6, 10); /* in 10 */

	world.config.nodes = (unsigned)PICK(1, 3, 3);
	for (enum fault f = 0; f < FAULTS; f++)
		if (random_below(10) < kinds && (world.config.nodes > 1 || !fault_needs_peers(f)))
			weight[f] = 1 + (unsigned)random_below(10);
	weight[FAULT_CORRUPT] = weight[FAULT_WIPE] = weight[FAULT_MEMBER] = weight[FAULT_REVERT] =
		0;
	weight[FAULT_DEVICE] = 0; /* see crashes.c */
	/* A single node has only its own clock, which decides when tokens and links expire. */
	if (world.config.nodes == 1)
		weight[FAULT_CLOCK] = weight[FAULT_CLOCK_LEAP] = 0;
	world.faults.weight = weight;
	world.faults.mean_us = PICK(1, 3, 8) * SECONDS;
	world.faults.inject_other = inject_client_fault;
}

static void step(void)
{
	static bool started;

	if (!started)
		sim_faults_start(&world.faults);
	started = true;
	world.cluster.cfg.conn_refused_permille = (unsigned)PICK(0, 0, 200);
	world.media.fail_permille = world.media.lost_permille = (unsigned)PICK(0, 0, 200);
}

/* Without a majority that agrees on the time, one gateway rejects the tokens of another until an
 * operator corrects the clocks. A single wrong clock stays. */
static void calm(void)
{
	struct sim_node *nodes = world.cluster.nodes;
	unsigned wrong = 0;

	for (unsigned i = 1; i <= world.config.nodes; i++)
		wrong += nodes[i].wall_off_ms != 0;
	for (unsigned i = 1; wrong > 1 && i <= world.config.nodes; i++)
		nodes[i].wall_off_ms = 0;
}

/* Wrong clocks on most nodes can end the hold of a group early; see docs/operations/backup.md. */
static void on_restore(uint64_t backup_us)
{
	(void)backup_us;
	weight[FAULT_CLOCK] = weight[FAULT_CLOCK_LEAP] = 0;
}

const struct workload server_faults_workload = {
	.name = "server_faults",
	.percent = 50,
	.configure = configure,
	.step = step,
	.pause_us = SECONDS,
	.calm = calm,
	.on_restore = on_restore,
};
