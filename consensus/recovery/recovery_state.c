/* Follows up on an unsafe recovery, in which an operator has forced Raft groups to continue after
 * the permanent loss of their majority. The node reports the recovery until an operator
 * acknowledges it. The node that took over the metadata shard (shard 0) also marks the lost nodes
 * as gone in the node table, the cluster's list of nodes. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "consensus/client/rpc.h"
#include "consensus/cluster/node_table.h"
#include "consensus/recovery/recovery_state.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"

#include <inttypes.h>
#include <stdlib.h>

#define RETRY_MS 500 /* interval between attempts */

struct recovery_state {
	struct recovery_marker marker;
	struct shard_call call;
	bool proposing;
	uint64_t retry_ms;
};

static struct recovery_state *state_of(const struct node *n)
{
	return node_modules(n)->recovery_state;
}

int recovery_state_load(struct node *n, struct err *e)
{
	const struct recovery_marker *r = &node_config(n)->recovered;
	char dead[128];

	if (r->phase == RECOVERY_STARTED)
		return err_set(e, ERR_CONFIG,
			       "cannot start: quipuctl unsafe-recover was interrupted on "
			       "this data directory; run it again");
	state_of(n)->marker = *r;
	if (r->phase == RECOVERY_DONE)
		log_event(LOG_WARN, "unsafe_recovered", "epoch=%u dead=%s shards=%u discarded=%u",
			  r->epoch, node_set_format(r->dead, dead, sizeof dead),
			  shard_bitmap_count(r->kept), shard_bitmap_count(r->discarded));
	return 0;
}

static void on_proposed(struct shard_call *c, int status, const struct fsm_result *r)
{
	struct node *n = c->arg;

	(void)status; /* A later tick retries until the table shows the change. */
	(void)r;
	state_of(n)->proposing = false;
	node_table_refresh(n);
}

static void propose_node_gone(struct node *n, const struct node_row *m)
{
	struct node_row gone = *m;
	struct system_cmd cmd;

	gone.state = NODE_STATE_GONE;
	gone.successor = 0;
	cmd = (struct system_cmd){ .type = SYSTEM_CMD_NODE_SET, .node = { NODE_SET, gone } };
	state_of(n)->proposing = true;
	state_of(n)->call = (struct shard_call){ .cb = on_proposed, .arg = n };
	node_propose_system(n, 0, &cmd, &state_of(n)->call);
}

/* Records that node `id` has been handled. It must not be marked again, because the ID may
 * rejoin with a new disk. */
static void record_node_gone(struct node *n, unsigned id)
{
	struct err e = { 0 };

	node_set_add(&state_of(n)->marker.marked, id);
	log_event(LOG_INFO, "node_abandoned", "peer=%u", id);
	if (recovery_marker_save(node_env(n)->disk, &state_of(n)->marker, &e))
		node_fatal(n, &e);
}

/* Only the survivor that took over the metadata shard updates the node table. */
static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	const struct node_table *t = node_table_get(n);
	struct recovery_marker *r = &state_of(n)->marker;
	struct node_set remaining = node_set_difference(r->dead, r->marked);
	unsigned id = node_set_next(&remaining, 0);

	if (!r->phase || !id || !shard_bitmap_test(r->kept, 0) || state_of(n)->proposing ||
	    now_ms < state_of(n)->retry_ms || node_is_stopping(n) ||
	    !shard_is_healthy(node_shard(n, 0)) || node_shard(n, 0)->role != RAFT_GROUP_LEADER ||
	    !t->epoch)
		return;
	state_of(n)->retry_ms = now_ms + RETRY_MS;
	if (t->rows[id].state == NODE_STATE_NONE || t->rows[id].state == NODE_STATE_GONE)
		record_node_gone(n, id);
	else
		propose_node_gone(n, &t->rows[id]);
}

const struct recovery_marker *node_recovery_marker(const struct node *n)
{
	return &state_of(n)->marker;
}

int node_acknowledge_recovery(struct node *n, struct err *e)
{
	struct recovery_marker r = state_of(n)->marker;
	int rv;

	if (r.phase != RECOVERY_DONE)
		return err_set(e, ERR_NOT_FOUND,
			       r.phase ? "the unsafe recovery has already been acknowledged" :
					 "this node has no unsafe recovery to acknowledge");
	r.phase = RECOVERY_ACKNOWLEDGED;
	rv = recovery_marker_save(node_env(n)->disk, &r, e);
	if (!rv)
		state_of(n)->marker = r;
	return rv;
}

int recovery_state_save(struct node *n, struct err *e)
{
	struct recovery_marker *marker = &state_of(n)->marker;

	return marker->phase ? recovery_marker_save(node_env(n)->disk, marker, e) : 0;
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.close = on_close,
};

struct recovery_state *recovery_state_create(struct node *n)
{
	struct recovery_state *state = xcalloc(1, sizeof *state);

	node_register(n, &handlers, n);
	return state;
}
