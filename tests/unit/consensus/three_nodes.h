/* Three simulated nodes that run, for stories about what they say of each other. */
#ifndef QUIPU_TESTS_UNIT_CONSENSUS_THREE_NODES_H
#define QUIPU_TESTS_UNIT_CONSENSUS_THREE_NODES_H

#include "base/alloc.h"
#include "base/logf.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define S 1000000ull

static struct world *w;

static inline void no_log(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static inline void three_start(uint64_t seed, unsigned shards, bool automatic)
{
	struct world_config cfg = { .seed = seed,
				    .nodes = 3,
				    .net = { .delay_min_us = 200, .delay_max_us = 2000 } };
	unsigned i;

	log_set_sink(no_log, NULL);
	world_config_small(&cfg);
	cfg.node.shards = shards;
	cfg.node.election_ms = 300;
	cfg.node.heartbeat_ms = 60;
	cfg.node.placement.automatic = automatic;
	w = xcalloc(1, sizeof *w);
	world_init(w, &cfg);
	for (i = 1; i <= 3; i++)
		assert_true(world_start(w, i));
}

static inline int teardown(void **state)
{
	(void)state;
	world_release(w);
	free(w);
	w = NULL;
	return 0;
}

/* The condition holds within so many simulated microseconds. */
static inline bool until(bool (*cond)(void), uint64_t us)
{
	uint64_t end = w->sim.now_us + us;

	while (!cond() && w->sim.now_us < end && !w->failure[0])
		if (!world_step(w))
			break;
	if (w->failure[0])
		fail_msg("%s", w->failure);
	return cond();
}

#endif
