/* Loads the slot table, which maps each of the 16,384 hash slots to a shard. A node reads it from
 * its replica of the metadata shard (shard 0), or fetches it from a peer. */
#include "base/alloc.h"
#include "base/cluster/slot.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <inttypes.h>
#include <stdlib.h>

#define REQUEST_INTERVAL_MS 500

struct slot_table {
	uint16_t shards[SLOT_COUNT];
	uint32_t epoch;
	uint32_t announced; /* the highest epoch that a peer has announced */
	uint64_t next_request_ms;
	uint64_t last_peer; /* recipient of the last request */
	bool outdated;	    /* a shard has rejected a route, or a peer has a newer table */
};

static struct slot_table *state_of(const struct node *n)
{
	return node_modules(n)->slot_table;
}

uint32_t slot_table_lookup(const struct node *n, uint32_t slot)
{
	return state_of(n)->shards[slot];
}

uint32_t slot_table_epoch(const struct node *n)
{
	return state_of(n)->epoch;
}

/* Epoch 1 is not announced, because a peer without a table requests one by itself. */
static void announce_epoch(struct node *n, uint64_t peer)
{
	if (state_of(n)->epoch < 2 || node_is_worker(n) || !node_peer(n, peer)->connected_ms)
		return;
	buf_u32(node_message_begin(n, MSG_SLOT_TABLE_EPOCH), state_of(n)->epoch);
	node_message_send(n, peer);
}

/* Replaces the table if `epoch` is newer. `owners` has a u16 shard for each slot. */
static void adopt_table(struct node *n, uint32_t epoch, const uint8_t *owners)
{
	struct slot_table *table = state_of(n);
	uint32_t highest = 0;

	if (epoch <= table->epoch)
		return;
	for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
		if (get_u16(owners + 2 * slot) > highest)
			highest = get_u16(owners + 2 * slot);
	if (highest >= SHARDS_MAX)
		return;
	node_extend_shards(n, highest + 1);
	for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
		table->shards[slot] = get_u16(owners + 2 * slot);
	table->epoch = epoch;
	for (uint64_t peer = 1; peer < PEER_ID_LIMIT; peer++)
		announce_epoch(n, peer);
	node_request_poll(n);
}

void slot_table_refresh(struct node *n)
{
	state_of(n)->outdated = true;
}

int slot_table_load(struct node *n, struct err *e)
{
	const uint8_t *row = row_get(shard_store(node_shard(n, 0)), SYSTEM_TABLE_META, "slots", 5,
				     NULL);

	if (!row)
		return 0;
	/* The row has the same layout as the body of a SLOT_TABLE_RESPONSE. */
	if (get_u32(row + 4) != node_initial_shard_count(n))
		return err_set(e, ERR_CONFIG,
			       "the cluster was created with %u shards, but shards.count is "
			       "%u",
			       get_u32(row + 4), node_initial_shard_count(n));
	adopt_table(n, get_u32(row), row + 8);
	return 0;
}

uint32_t node_shard_of(const struct node *n, uint64_t id)
{
	return slot_table_lookup(n, slot_of_key(id));
}

void node_load_metadata(struct node *n)
{
	struct err e = { 0 };

	if (slot_table_load(n, &e))
		node_fatal(n, &e);
	else
		feature_load(n);
}

/* Requests a missing or outdated table from the peers in turn. A local replica of the metadata
 * shard is no substitute: one that was never added to its group stays empty. */
static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	unsigned i;

	if ((state_of(n)->epoch && !state_of(n)->outdated) || !node_env(n)->net ||
	    now_ms < state_of(n)->next_request_ms)
		return;
	for (i = 1; i <= NODE_ID_LIMIT; i++) {
		uint64_t peer = (state_of(n)->last_peer + i) % NODE_ID_LIMIT;

		if (!node_can_send(n, peer))
			continue;
		node_message_begin(n, MSG_SLOT_TABLE_REQUEST);
		if (node_message_send(n, peer))
			continue;
		state_of(n)->last_peer = peer;
		state_of(n)->outdated = state_of(n)->announced > state_of(n)->epoch;
		state_of(n)->next_request_ms = now_ms + REQUEST_INTERVAL_MS;
		return;
	}
}

static void on_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	unsigned i;
	struct buf *msg;

	(void)c;
	if (!state_of(n)->epoch)
		return;
	feature_update_peer(n, peer); /* the table can make the peer ready */
	msg = node_message_begin(n, MSG_SLOT_TABLE_RESPONSE);
	buf_u32(msg, state_of(n)->epoch);
	buf_u32(msg, node_initial_shard_count(n));
	for (i = 0; i < SLOT_COUNT; i++)
		buf_u16(msg, state_of(n)->shards[i]);
	node_message_send(n, peer);
}

static void on_response(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint32_t epoch = cursor_u32(c), shards = cursor_u32(c);

	if (c->bad || cursor_left(c) != 2 * SLOT_COUNT || !shards || shards > SHARDS_MAX)
		return;
	if (node_is_worker(n) && !state_of(n)->epoch)
		node_set_initial_shard_count(n, shards);
	if (shards != node_initial_shard_count(n)) {
		struct err e = { 0 };

		err_set(&e, ERR_CONFIG, "node %" PRIu64 " has %u shards, but this process has %u",
			peer, shards, node_initial_shard_count(n));
		node_fatal(n, &e);
		return;
	}
	adopt_table(n, epoch, c->p);
}

static void on_epoch(void *arg, uint64_t peer, struct cursor *c)
{
	struct slot_table *table = state_of(arg);
	uint32_t epoch = cursor_u32(c);

	if (!cursor_done(c) || epoch <= table->epoch || epoch <= table->announced)
		return;
	table->announced = epoch;
	table->outdated = true; /* in case this request is lost */
	node_message_begin(arg, MSG_SLOT_TABLE_REQUEST);
	node_message_send(arg, peer);
}

static void on_peer_up(void *arg, uint64_t peer)
{
	struct node *n = arg;

	state_of(n)->next_request_ms = 0;
	announce_epoch(n, peer);
	if (!node_is_worker(n))
		return;
	/* Ask even if the table is known, to notice a cluster that was created again. */
	node_message_begin(n, MSG_SLOT_TABLE_REQUEST);
	node_message_send(n, peer);
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.peer_up = on_peer_up,
	.close = on_close,
};

struct slot_table *slot_table_create(struct node *n)
{
	struct slot_table *state = xcalloc(1, sizeof *state);

	for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
		state->shards[slot] = (uint16_t)slot_initial_shard(slot,
								   node_initial_shard_count(n));
	node_register(n, &handlers, n);
	node_register_worker_message(n, MSG_SLOT_TABLE_REQUEST, WORKER_ROLES, on_request, n);
	node_register_message(n, MSG_SLOT_TABLE_RESPONSE, on_response, n);
	node_register_message(n, MSG_SLOT_TABLE_EPOCH, on_epoch, n);
	return state;
}
