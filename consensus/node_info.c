/* Collects the status of the node and its shards for operators. */
#include "base/cluster/slot.h"
#include "consensus/client/rpc.h"
#include "consensus/client/subscription_client.h"
#include "consensus/cluster/node_table.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/node.h"
#include "consensus/node_info.h"
#include "consensus/replica/repair.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/leader_cache.h"
#include "consensus/shard/schedule.h"
#include "consensus/shard/shard_loop.h"

#include <stdio.h>
#include <string.h>

/* Fills in a bitmap of the shards that serve clients. One that has just been added does not. */
static void find_serving_shards(const struct node *n, uint8_t serving[SHARD_BITMAP_BYTES])
{
	bool grown = node_shard_count(n) > node_initial_shard_count(n);

	memset(serving, grown ? 0 : 0xff, SHARD_BITMAP_BYTES);
	shard_bitmap_set(serving, 0);
	for (uint32_t slot = 0; grown && slot < SLOT_COUNT; slot++)
		shard_bitmap_set(serving, slot_table_lookup(n, slot));
}

bool node_can_serve(const struct node *n)
{
	for (uint32_t i = 0; slot_table_epoch(n) && i < node_shard_count(n); i++)
		if (leader_cache_is_reachable(node_shard(n, i)))
			return true;
	return false;
}

bool node_ready(const struct node *n)
{
	uint8_t serving[SHARD_BITMAP_BYTES];

	find_serving_shards(n, serving);
	for (uint32_t i = 0; i < node_shard_count(n); i++) {
		uint64_t term;

		if (node_shard(n, i)->faulty ||
		    (shard_bitmap_test(serving, i) && !leader_cache_get(node_shard(n, i), &term)))
			return false;
	}
	return slot_table_epoch(n) != 0;
}

void node_shard_info(struct node *n, uint32_t shard, struct node_shard_info *out)
{
	struct shard *s = node_shard(n, shard);
	uint64_t term, leader;

	memset(out, 0, sizeof *out);
	out->shard = shard;
	out->present = !s->absent;
	out->faulty = s->faulty;
	out->state_lost = s->fault == FAULT_LOG;
	out->diverged = s->fault == FAULT_DIVERGED;
	snprintf(out->repair, sizeof out->repair, "%s", repair_state(s));
	memcpy(out->reason, s->fault_reason, sizeof out->reason);
	if (s->group)
		raft_group_info(s->group, &out->raft);
	leader = leader_cache_get(s, &term);
	if (!shard_is_healthy(s) || !out->raft.leader)
		out->raft.leader = leader;
	if (s->absent)
		out->raft.term = term;
	if (s->store) {
		const struct store_meta *m = store_meta(shard_store(s));

		store_stats(shard_store(s), &out->store);
		out->records = m->next_offset;
		out->clock = m->clock;
		out->digest = m->digest;
		store_root(shard_store(s), out->root);
	}
	out->durable_index = s->durable_index;
	out->subs = s->subscribers;
}

static void add_node(const struct node *n, struct node_info *out, uint64_t id)
{
	unsigned i = out->n_nodes++;

	out->nodes[i] = id;
	out->node_up[i] = id == node_id(n) || node_peer(n, id)->connected_ms;
	out->node_pressure[i] = id == node_id(n) ? disk_monitor_level(n) :
						   disk_monitor_peer_level(n, id);
}

void node_info(struct node *n, struct node_info *out)
{
	const struct node_set members = node_table_members(n);
	uint64_t id;
	uint32_t i;

	memset(out, 0, sizeof *out);
	out->id = node_id(n);
	out->shards = node_shard_count(n);
	for (id = 1; id < NODE_ID_LIMIT; id++)
		if (id == node_id(n) || node_peer(n, id)->connected_ms ||
		    node_set_has(&members, id))
			add_node(n, out, id);
	for (i = 0; i < node_shard_count(n); i++) {
		out->present += !node_shard(n, i)->absent;
		out->led += node_shard(n, i)->role == RAFT_GROUP_LEADER;
		out->faulty += node_shard(n, i)->faulty;
		if (node_shard(n, i)->store)
			out->dirty_bytes += store_dirty_bytes(shard_store(node_shard(n, i)));
	}
	out->calls = shard_client_in_flight(node_client(n));
	out->subs = subscription_client_count(n);
	out->disk_pressure = disk_monitor_level(n);
	out->disk_free = disk_monitor_usage(n)->free_bytes;
	out->disk_total = disk_monitor_usage(n)->total_bytes;
	journal_stats(node_journal(n), &out->journal);
	out->cache_bytes = shard_loops_cache_usage(shard_set_loops(n));
}
