/* The leader of the metadata shard proposes the highest feature level that all nodes and workers
 * support. */
#include "base/alloc.h"
#include "consensus/client/rpc.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/metadata/level_raiser.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard_set.h"

#include <stdlib.h>

struct level_raiser {
	struct node *node;
	struct shard_call call;
	bool proposing;
};

static void on_proposed(struct shard_call *c, int status, const struct fsm_result *r)
{
	(void)status; /* The next tick retries if the level has not risen. */
	(void)r;
	container_of(c, struct level_raiser, call)->proposing = false;
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct level_raiser *state = arg;
	struct node *n = state->node;
	struct system_cmd cmd = { .type = SYSTEM_CMD_FEATURE };
	struct node_set lacking;

	(void)now_ms;
	if (state->proposing || feature_level(n) == feature_supported(n) ||
	    !node_config(n)->feature_auto || node_is_stopping(n) || !node_leads(n, 0) ||
	    !slot_table_epoch(n))
		return;
	cmd.level = feature_common_level(n, &lacking);
	if (cmd.level <= feature_level(n))
		return;
	state->proposing = true;
	state->call = (struct shard_call){ .cb = on_proposed };
	node_propose_system(n, 0, &cmd, &state->call);
}

void level_raiser_start(struct node *n)
{
	static const struct subsystem_ops ops = { .tick = on_tick, .close = free };
	struct level_raiser *state = xcalloc(1, sizeof *state);

	state->node = n;
	node_register(n, &ops, state);
}
