/* Chooses the voters of added shards, spreads the shard count, and starts the new replicas. */
#include "base/alloc.h"
#include "consensus/client/shard_client.h"
#include "consensus/placement/reconcile.h"
#include "consensus/placement/shard_table.h"
#include "consensus/replica/replica.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <stdlib.h>
#include <string.h>

struct shard_table {
	bool announcement_due; /* a peer has not received the current count */

	/* The search for shards of which this node is an initial voter. */
	uint32_t checked;   /* the shards below this number need no further query */
	uint32_t query_end; /* the shard count when the query was sent */
	struct shard_call voters_call;
	bool querying;
};

static struct shard_table *state_of(const struct node *n)
{
	return node_modules(n)->shard_table;
}

/* ---- Choosing the voters ----------------------------------------------------------------- */

static bool is_available(const struct node *n, uint64_t id)
{
	if (id == node_id(n))
		return disk_monitor_level(n) < PRESSURE_REFUSE;
	return node_can_send(n, id) && disk_monitor_peer_level(n, id) < PRESSURE_REFUSE;
}

/* Rates node `id` as the next voter. Lower is better, and UINT32_MAX excludes the node. */
static uint32_t voter_cost(const struct node *n, const struct cmd_shard *c, uint16_t id)
{
	const struct node_row *rows = node_table_get(n)->rows;
	uint32_t cost = is_available(n, id) ? 0 : SHARD_VOTERS_MAX;

	for (unsigned i = 0; i < c->n_voters; i++) {
		if (c->voters[i].node == id)
			return UINT32_MAX;
		cost += rows[id].rack[0] && !strcmp(rows[id].rack, rows[c->voters[i].node].rack);
	}
	return cost;
}

/* Among equally good candidates, consecutive shards choose consecutive nodes. */
static void choose_voters(const struct node *n, struct cmd_shard *c, const uint16_t *candidates,
			  unsigned count, unsigned factor)
{
	for (; c->n_voters < factor; c->n_voters++) {
		uint16_t best = 0;

		for (unsigned i = 0; i < count; i++) {
			uint16_t id = candidates[(c->shard * factor + i) % count];

			if (!best || voter_cost(n, c, id) < voter_cost(n, c, best))
				best = id;
		}
		c->voters[c->n_voters].node = best;
		memcpy(c->voters[c->n_voters].disk_id, node_table_get(n)->rows[best].disk_id, 16);
	}
}

/* Until the controller manages placement, every bootstrap node has a replica of every shard. */
static unsigned replication_factor(const struct node *n)
{
	const struct node_table *t = node_table_get(n);

	if (!reconcile_is_managed(t, node_config(n)->placement.replicas) && !node_config(n)->joined)
		return node_config(n)->n_bootstrap_nodes;
	return reconcile_factor(t, node_config(n)->placement.replicas);
}

uint32_t shard_table_replicas_per_node(const struct node *n, uint32_t shards)
{
	unsigned factor = replication_factor(n), nodes = 0;

	for (uint16_t id = 1; id < NODE_ID_LIMIT; id++)
		nodes += node_table_get(n)->rows[id].state == NODE_STATE_ACTIVE;
	return nodes > factor ? (shards * factor + nodes - 1) / nodes : shards;
}

int shard_table_plan(const struct node *n, uint32_t shard, struct system_cmd *out, struct err *e)
{
	const struct node_row *rows = node_table_get(n)->rows;
	unsigned factor = replication_factor(n), count = 0, available = 0;
	uint16_t candidates[NODE_ID_LIMIT];

	if (shard >= SHARDS_MAX)
		return err_set(e, ERR_FULL, "cannot add shard %u: the limit is %u shards", shard,
			       SHARDS_MAX);
	for (uint16_t id = 1; id < NODE_ID_LIMIT; id++) {
		if (rows[id].state != NODE_STATE_ACTIVE || !node_row_has_disk(&rows[id]))
			continue;
		candidates[count++] = id;
		available += is_available(n, id);
	}
	if (count < factor || available <= factor / 2)
		return err_set(e, ERR_UNAVAILABLE,
			       "cannot add shard %u with %u replicas: %u nodes are active, and %u "
			       "of them are connected and have free disk space",
			       shard, factor, count, available);
	*out = (struct system_cmd){ .type = SYSTEM_CMD_SHARD_ADD, .added.shard = shard };
	choose_voters(n, &out->added, candidates, count, factor);
	return 0;
}

/* ---- The shard count --------------------------------------------------------------------- */

static void announce_count(void *arg, uint64_t peer)
{
	struct node *n = arg;

	if (node_is_worker(n) || node_shard_count(n) == node_initial_shard_count(n))
		return;
	buf_u32(node_message_begin(n, MSG_SHARD_COUNT), node_shard_count(n));
	if (node_message_send(n, peer))
		state_of(n)->announcement_due = true;
}

static void broadcast_count(struct node *n)
{
	state_of(n)->announcement_due = false;
	for (uint64_t peer = 1; peer < PEER_ID_LIMIT; peer++)
		if (node_peer(n, peer)->connected_ms)
			announce_count(n, peer);
}

static void on_shard_added(void *arg, uint32_t shard)
{
	(void)shard;
	state_of(arg)->announcement_due = true;
	node_request_tick(arg);
}

static void on_count(void *arg, uint64_t peer, struct cursor *c)
{
	uint32_t count = cursor_u32(c);

	if (!cursor_done(c) || count > SHARDS_MAX)
		node_log_malformed(peer, MSG_SHARD_COUNT);
	else
		node_extend_shards(arg, count);
}

/* ---- Creating the initial replicas ------------------------------------------------------- */

bool shard_table_is_unchecked(const struct node *n, uint32_t shard)
{
	return shard >= state_of(n)->checked && replica_never_existed(node_shard(n, shard));
}

static void on_voters(struct shard_call *call, int status, const struct fsm_result *r)
{
	struct node *n = call->arg;
	struct shard_table *t = state_of(n);
	struct system_cmd c;

	t->querying = false;
	if (status)
		return; /* The next tick retries. */
	if (r->status == FSM_NOT_FOUND) {
		t->checked = t->query_end;
		return;
	}
	if (r->status || system_cmd_decode(&c, r->data, r->len, NULL) ||
	    c.type != SYSTEM_CMD_SHARD_ADD || c.added.shard < t->checked)
		return;
	node_extend_shards(n, c.added.shard + 1);
	t->checked = c.added.shard;
	if (!node_is_halted(n))
		replica_bootstrap(node_shard(n, c.added.shard), &c.added);
}

/* Each tick finds at most one shard, because opening a replica blocks the event loop. */
static void query_voters(struct node *n)
{
	struct shard_table *t = state_of(n);
	uint8_t query[SHARD_QUERY_SIZE] = { SYSTEM_QUERY_ADDED_SHARD };

	while (t->checked < node_shard_count(n) && !shard_table_is_unchecked(n, t->checked))
		t->checked++;
	if (t->checked == node_shard_count(n))
		return;
	put_u32(query + 1, t->checked);
	put_u16(query + 5, (uint16_t)node_id(n));
	memcpy(query + 7, node_config(n)->disk_id, 16);
	t->querying = true;
	t->query_end = node_shard_count(n);
	t->voters_call = (struct shard_call){ .cb = on_voters, .arg = n };
	shard_client_query(node_client(n), 0, query, sizeof query, &t->voters_call);
}

/* ---- Lifecycle --------------------------------------------------------------------------- */

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	struct shard_table *t = state_of(n);

	(void)now_ms;
	if (node_is_worker(n) || node_is_stopping(n))
		return;
	if (!node_is_halted(n) && node_local_fsm(n, 0))
		node_extend_shards(n, fsm_shard_count(node_local_fsm(n, 0)));
	if (node_is_halted(n))
		return;
	if (t->announcement_due)
		broadcast_count(n);
	if (!t->querying)
		query_voters(n);
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.peer_up = announce_count,
	.worker_up = announce_count,
	.shard_added = on_shard_added,
	.close = on_close,
};

struct shard_table *shard_table_create(struct node *n)
{
	struct shard_table *state = xcalloc(1, sizeof *state);

	state->checked = node_initial_shard_count(n);
	node_register(n, &handlers, n);
	node_register_message(n, MSG_SHARD_COUNT, on_count, n);
	return state;
}
