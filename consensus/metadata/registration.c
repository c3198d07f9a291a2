/* Writes and reads the node table of the metadata shard. See registration.h. */
#include "base/alloc.h"
#include "consensus/client/rpc.h"
#include "consensus/cluster/node_table.h"
#include "consensus/metadata/registration.h"
#include "consensus/runtime/subsystem.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define RETRY_MS 1000 /* between two attempts to change the same version of this node's row */

struct registration {
	struct node *n;
	char *own_address, *own_rack;		/* see struct node_config */
	struct shard_call query;		/* reads the table */
	struct shard_call registration;		/* writes this node's row */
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
	state->registering = true;
	state->registration = (struct shard_call){ .cb = on_registered, .arg = state };
	node_propose_system(state->n, 0,
			    &(struct system_cmd){ SYSTEM_CMD_NODE_SET, .node = { NODE_SET, m } },
			    &state->registration);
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
	register_self(state, now_ms);
	refresh_if_due(state);
}

static void on_close(void *arg)
{
	struct registration *state = arg;

	free(state->own_address);
	free(state->own_rack);
	free(state);
}

void registration_start(struct node *n)
{
	static const struct subsystem_ops ops = { .tick = on_tick, .close = on_close };
	struct registration *state = xcalloc(1, sizeof *state);

	state->n = n;
	if (node_config(n)->address)
		state->own_address = xstrdup(node_config(n)->address);
	if (node_config(n)->rack)
		state->own_rack = xstrdup(node_config(n)->rack);
	node_register(n, &ops, state);
}
