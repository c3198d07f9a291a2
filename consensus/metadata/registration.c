/* Writes and reads the node table of the metadata shard. See registration.h. */
#include "base/alloc.h"
#include "consensus/client/rpc.h"
#include "consensus/cluster/node_table.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/metadata/registration.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define RETRY_MS 1000 /* between two attempts to change the same version of this node's row */

struct registration {
	struct node *n;
	/* Addresses of the bootstrap nodes. NULL disables their registration. */
	char *address[RAFT_GROUP_VOTERS_MAX];
	char *own_address, *own_rack;	/* see struct node_config */
	struct shard_call query;	/* reads the table */
	struct shard_call registration; /* writes the row of a bootstrap node or of this node */
	uint64_t proposed_version, proposed_ms; /* of the last attempt to change this node's row */
	bool querying, registering;
};

static void on_registered(struct shard_call *call, int status, const struct fsm_result *r)
{
	struct registration *state = call->arg;

	(void)status; /* The next tick retries if necessary. */
	(void)r;
	state->registering = false;
	node_table_refresh(state->n);
}

static void propose_row(struct registration *state, enum node_op op, const struct node_row *m)
{
	struct system_cmd c = { .type = SYSTEM_CMD_NODE_SET, .node = { op, *m } };

	state->registering = true;
	state->registration = (struct shard_call){ .cb = on_registered, .arg = state };
	node_propose_system(state->n, 0, &c, &state->registration);
}

static void register_bootstrap_nodes(struct registration *state)
{
	struct node *n = state->n;
	struct shard *s = node_shard(n, 0);
	struct node_row m = { .state = NODE_STATE_ACTIVE };
	uint64_t registered;
	unsigned i;

	if (state->registering || !s->store || s->faulty || s->role != RAFT_GROUP_LEADER ||
	    !state->address[0] || !slot_table_epoch(n))
		return;
	fsm_node_table_epoch(shard_fsm(s), &registered);
	for (i = 0; i < node_config(n)->n_bootstrap_nodes; i++)
		if (!(registered >> node_config(n)->bootstrap_nodes[i] & 1))
			break;
	if (i == node_config(n)->n_bootstrap_nodes)
		return;
	m.id = (uint16_t)node_config(n)->bootstrap_nodes[i];
	if (state->address[i])
		snprintf(m.address, sizeof m.address, "%s", state->address[i]);
	propose_row(state, NODE_BOOTSTRAP, &m);
}

/* Records this node's address and rack, and its disk ID if the row has none. Only an operator may
 * replace a disk ID, and until then the row describes another disk. */
static void register_self(struct registration *state, uint64_t now_ms)
{
	const struct node_row *stored = &node_table_get(state->n)->rows[node_id(state->n)];
	const uint8_t *disk_id = node_config(state->n)->disk_id;
	struct node_row m = *stored;

	if (state->registering || m.state == NODE_STATE_NONE ||
	    (node_row_has_disk(&m) && memcmp(m.disk_id, disk_id, 16)) ||
	    (m.version == state->proposed_version && now_ms < state->proposed_ms + RETRY_MS))
		return;
	memcpy(m.disk_id, disk_id, 16);
	if (state->own_address)
		snprintf(m.address, sizeof m.address, "%s", state->own_address);
	if (state->own_rack)
		snprintf(m.rack, sizeof m.rack, "%s", state->own_rack);
	if (node_row_same_identity(&m, stored))
		return;
	state->proposed_version = m.version;
	state->proposed_ms = now_ms;
	propose_row(state, NODE_SET, &m);
}

static void on_query_done(struct shard_call *call, int status, const struct fsm_result *r)
{
	struct registration *state = call->arg;

	state->querying = false;
	node_table_on_query_result(state->n, status, r);
}

static void refresh_if_due(struct registration *state)
{
	static const uint8_t query[] = { SYSTEM_QUERY_NODES };

	if (state->querying || !node_table_refresh_is_due(state->n))
		return;
	state->querying = true;
	state->query = (struct shard_call){ .cb = on_query_done, .arg = state };
	shard_client_query(node_client(state->n), 0, query, sizeof query, &state->query);
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct registration *state = arg;

	if (node_is_draining(state->n))
		return;
	register_bootstrap_nodes(state);
	register_self(state, now_ms);
	refresh_if_due(state);
}

static void on_close(void *arg)
{
	struct registration *state = arg;

	for (unsigned i = 0; i < RAFT_GROUP_VOTERS_MAX; i++)
		free(state->address[i]);
	free(state->own_address);
	free(state->own_rack);
	free(state);
}

void registration_start(struct node *n)
{
	static const struct subsystem_ops ops = { .tick = on_tick, .close = on_close };
	struct registration *state = xcalloc(1, sizeof *state);

	state->n = n;
	for (unsigned i = 0; i < node_config(n)->n_bootstrap_nodes; i++)
		if (node_config(n)->addresses[i])
			state->address[i] = xstrdup(node_config(n)->addresses[i]);
	if (node_config(n)->address)
		state->own_address = xstrdup(node_config(n)->address);
	if (node_config(n)->rack)
		state->own_rack = xstrdup(node_config(n)->rack);
	node_register(n, &ops, state);
}
