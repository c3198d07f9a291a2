/* Loads the slot table, which maps each of the 16,384 hash slots to a shard. A node reads it from
 * its replica of the metadata shard (shard 0), or fetches it from a peer if it has none. */
#include "consensus/cluster/slot_table.h"
#include "base/alloc.h"
#include "base/slot.h"
#include "consensus/node_core.h"

#include <inttypes.h>
#include <stdlib.h>

#define REQUEST_INTERVAL_MS 500

struct slot_table {
	uint16_t shards[SLOT_COUNT];
	uint32_t epoch;
	uint64_t next_request_ms;
	uint64_t last_peer; /* recipient of the last request */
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

int slot_table_load(struct node *n, struct err *e)
{
	uint32_t len, i;
	const uint8_t *row = row_get(node_shard(n, 0)->store, SYSTEM_TABLE_META, "slots", 5, &len);

	if (!row)
		return 0;
	/* The row has the same layout as the body of a SLOT_TABLE_RESPONSE. */
	if (get_u32(row + 4) != node_shard_count(n))
		return err_set(e, ERR_CONFIG,
			       "the cluster was created with %u shards, but shards.count is "
			       "%u",
			       get_u32(row + 4), node_shard_count(n));
	state_of(n)->epoch = get_u32(row);
	for (i = 0; i < SLOT_COUNT; i++)
		state_of(n)->shards[i] = get_u16(row + 8 + 2 * i);
	return 0;
}

/* A node without a healthy metadata shard requests the table from its peers in turn. */
static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	unsigned i;

	if (state_of(n)->epoch || shard_is_healthy(node_shard(n, 0)) || !node_env(n)->net ||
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
	msg = node_message_begin(n, MSG_SLOT_TABLE_RESPONSE);
	buf_u32(msg, state_of(n)->epoch);
	buf_u32(msg, node_shard_count(n));
	for (i = 0; i < SLOT_COUNT; i++)
		buf_u16(msg, state_of(n)->shards[i]);
	node_message_send(n, peer);
}

static void on_response(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint32_t epoch = cursor_u32(c), shards = cursor_u32(c), i;
	struct cursor lookahead = *c;

	if (c->bad || cursor_left(c) != 2 * SLOT_COUNT || !shards || shards > SHARDS_MAX)
		return;
	if (node_is_worker(n) && !state_of(n)->epoch)
		node_set_shard_count(n, shards);
	if (shards != node_shard_count(n)) {
		struct err e = { 0 };

		err_set(&e, ERR_CONFIG, "node %" PRIu64 " has %u shards, but this process has %u",
			peer, shards, node_shard_count(n));
		node_fatal(n, &e);
		return;
	}
	if (epoch <= state_of(n)->epoch)
		return;
	for (i = 0; i < SLOT_COUNT; i++)
		if (cursor_u16(&lookahead) >= node_shard_count(n))
			return;
	for (i = 0; i < SLOT_COUNT; i++)
		state_of(n)->shards[i] = cursor_u16(c);
	state_of(n)->epoch = epoch;
	node_request_poll(n);
}

static void on_peer_up(void *arg, uint64_t peer)
{
	struct node *n = arg;

	state_of(n)->next_request_ms = 0;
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
		state->shards[slot] = (uint16_t)slot_initial_shard(slot, node_shard_count(n));
	node_register(n, &handlers, n);
	node_register_worker_message(n, MSG_SLOT_TABLE_REQUEST, on_request, n);
	node_register_message(n, MSG_SLOT_TABLE_RESPONSE, on_response, n);
	return state;
}
