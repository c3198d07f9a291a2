/* Initializes a new cluster. The first leader of the metadata shard (shard 0) proposes the table
 * that maps hash slots to shards, the bootstrap nodes and the initial feature level. */
#include "base/alloc.h"
#include "consensus/client/rpc.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/metadata/bootstrap.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <stdio.h>
#include <stdlib.h>

struct bootstrap {
	struct node *node;
	struct buf nodes; /* a LIST of bootstrap_node */
	struct shard_call call;
	bool proposing;
};

static void on_proposed(struct shard_call *c, int status, const struct fsm_result *r)
{
	struct bootstrap *state = c->arg;

	(void)status; /* The next tick retries while the slot table is missing. */
	(void)r;
	state->proposing = false;
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct bootstrap *state = arg;
	struct node *n = state->node;
	struct shard *s = node_shard(n, 0);
	struct system_cmd cmd = { .type = SYSTEM_CMD_META_INIT,
				  .shards = node_initial_shard_count(n),
				  .nodes = buf_bytes(&state->nodes) };
	struct raft_group_info raft;

	if (!shard_is_healthy(s) || slot_table_epoch(n) || state->proposing ||
	    s->role != RAFT_GROUP_LEADER || shard_has_proposals(s))
		return;
	/* An unapplied entry may already create the cluster. A second one, with a level
	 * chosen while an older node is down, would stop that node. */
	raft_group_info(s->group, &raft);
	if (raft.applied_index < raft.last_index)
		return;
	cmd.level = feature_initial_level(n, now_ms);
	if (!cmd.level)
		return;
	state->proposing = true;
	state->call = (struct shard_call){ .cb = on_proposed, .arg = state };
	node_propose_system(n, 0, &cmd, &state->call);
}

static void on_close(void *arg)
{
	struct bootstrap *state = arg;

	buf_release(&state->nodes);
	free(state);
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.close = on_close,
};

void bootstrap_start(struct node *n)
{
	const struct node_config *config = node_config(n);
	struct bootstrap *state = xcalloc(1, sizeof *state);

	state->node = n;
	for (unsigned i = 0; i < config->n_bootstrap_nodes; i++) {
		struct bootstrap_node node = { .id = (uint16_t)config->bootstrap_nodes[i] };

		if (config->addresses[i])
			snprintf(node.address, sizeof node.address, "%s", config->addresses[i]);
		bootstrap_node_put(&state->nodes, &node);
	}
	node_register(n, &handlers, state);
}
