/* Fixture that starts a simulated cluster of three nodes (tests/lib/sim_cluster.h) and runs it
 * until a condition holds. */
#ifndef QUIPU_TESTS_LIB_THREE_NODES_H
#define QUIPU_TESTS_LIB_THREE_NODES_H

#include "base/alloc.h"
#include "base/server/logf.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define S 1000000ull /* one second, in microseconds */

static struct sim_cluster *cluster;
static struct sim_loop_config loop_config; /* of the next cluster */

static inline void no_log(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static inline void start_three_nodes(uint64_t seed, unsigned shards, bool auto_placement)
{
	struct sim_cluster_config cfg = { .seed = seed,
					  .nodes = 3,
					  .loop = loop_config,
					  .net = { .delay_min_us = 200, .delay_max_us = 2000 } };
	unsigned i;

	log_set_sink(no_log, NULL);
	sim_cluster_config_small(&cfg);
	cfg.node.shards = shards;
	cfg.node.election_ms = 300;
	cfg.node.heartbeat_ms = 60;
	cfg.node.placement.automatic = auto_placement;
	cluster = xcalloc(1, sizeof *cluster);
	sim_cluster_init(cluster, &cfg);
	for (i = 1; i <= 3; i++)
		assert_true(sim_cluster_start(cluster, i));
}

static inline int teardown(void **state)
{
	(void)state;
	sim_cluster_release(cluster);
	free(cluster);
	cluster = NULL;
	return 0;
}

/* Runs until cond() holds or `us` simulated microseconds have passed. Returns cond(). */
static inline bool run_until(bool (*cond)(void), uint64_t us)
{
	uint64_t end = cluster->sim.now_us + us;

	while (!cond() && cluster->sim.now_us < end && !cluster->failure[0])
		if (!sim_cluster_step(cluster))
			break;
	if (cluster->failure[0])
		fail_msg("%s", cluster->failure);
	return cond();
}

#endif
