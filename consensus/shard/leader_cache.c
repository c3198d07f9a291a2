/* Caches and announces the leaders of shards, so that every node can route requests to them. */
#include "base/alloc.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/leader_cache.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <stdlib.h>
#include <string.h>

#define ENTRY_SIZE 20 /* bytes */

struct leader_entry {
	uint64_t leader, term; /* from the latest announcement or hint */
	uint64_t guess;	       /* peer to try while no leader is known */
};

struct leader_cache {
	bool announcement_due[PEER_ID_LIMIT]; /* the last announcement could not be sent */
	struct leader_entry shards[];
};

static struct leader_cache *state_of(const struct node *n)
{
	return node_modules(n)->leader_cache;
}

static struct leader_entry *entry_of(const struct shard *s)
{
	return &state_of(s->node)->shards[s->id];
}

/* Prefers the leader known to the local Raft group, unless a peer has announced a later term. */
uint64_t leader_cache_get(const struct shard *s, uint64_t *term)
{
	bool use_raft = shard_is_healthy(s) && s->leader && s->term >= entry_of(s)->term;

	*term = use_raft ? s->term : entry_of(s)->term;
	return use_raft ? s->leader : entry_of(s)->leader;
}

uint64_t leader_cache_lookup(const struct node *n, uint32_t shard, uint64_t *term)
{
	return leader_cache_get(node_shard(n, shard), term);
}

/* Returns a connected peer to try. The guess stays the same until that peer rejects a request. */
static uint64_t guess_leader(struct node *n, struct shard *s)
{
	unsigned i;

	for (i = 0; i < NODE_ID_LIMIT; i++) {
		uint64_t peer = (entry_of(s)->guess + i) % NODE_ID_LIMIT;

		if (!node_can_send(n, peer))
			continue;
		entry_of(s)->guess = peer;
		return peer;
	}
	return 0;
}

uint64_t leader_cache_route(struct node *n, struct shard *s)
{
	uint64_t term, peer = leader_cache_get(s, &term);

	if (node_can_send(n, peer))
		return peer;
	/* A healthy replica will soon learn the new leader from Raft. */
	return shard_is_healthy(s) ? 0 : guess_leader(n, s);
}

void leader_cache_on_status(struct node *n, uint32_t shard, uint64_t peer, int status)
{
	struct shard *s = node_shard(n, shard);

	if (status != ERR_NOT_LEADER && status != ERR_UNAVAILABLE)
		return;
	if (entry_of(s)->guess == peer)
		entry_of(s)->guess = (peer + 1) % NODE_ID_LIMIT;
	if (entry_of(s)->leader == peer)
		entry_of(s)->leader = 0;
}

static void update_entry(struct node *n, uint32_t shard, uint64_t leader, uint64_t term)
{
	/* The leader of a shard may be announced before the shard count. */
	struct leader_entry *entry = &state_of(n)->shards[shard];

	if (term < entry->term || leader >= NODE_ID_LIMIT || !term)
		return;
	if (entry->leader != leader || entry->term != term)
		node_request_poll(n);
	entry->leader = leader;
	entry->term = term;
}

static void encode_entry(struct buf *b, uint32_t shard, uint64_t leader, uint64_t term)
{
	buf_u32(b, shard);
	buf_u64(b, leader);
	buf_u64(b, term);
}

static void announce_led_shards(struct node *n, uint64_t peer)
{
	uint32_t i;
	struct buf *msg = node_message_begin(n, MSG_LEADERS);

	for (i = 0; i < node_shard_count(n); i++)
		if (shard_is_healthy(node_shard(n, i)) &&
		    node_shard(n, i)->role == RAFT_GROUP_LEADER)
			encode_entry(msg, i, node_id(n), node_shard(n, i)->term);
	state_of(n)->announcement_due[peer] = msg->len > 1 && node_message_send(n, peer);
}

void leader_cache_announce(struct shard *s)
{
	struct node *n = s->node;
	uint64_t peer;
	struct buf *msg;

	if (!node_env(n)->net)
		return;
	msg = node_message_begin(n, MSG_LEADERS);
	encode_entry(msg, s->id, node_id(n), s->term);
	for (peer = 1; peer < PEER_ID_LIMIT; peer++)
		if (node_peer(n, peer)->connected_ms && node_message_send(n, peer))
			state_of(n)->announcement_due[peer] = true;
}

void leader_cache_redirect(struct node *n, const struct shard *s, uint64_t peer)
{
	uint64_t term, leader = leader_cache_get(s, &term);
	struct buf *msg;

	if (!leader || leader == peer ||
	    (leader == node_id(n) && (!node_leads(n, s->id) || node_is_stopping(n))))
		return;
	msg = node_message_begin(n, MSG_LEADERS);
	encode_entry(msg, s->id, leader, term);
	node_message_send(n, peer); /* If the hint is lost, the peer tries other nodes. */
}

static void on_leaders(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;

	(void)peer;
	while (cursor_left(c) >= ENTRY_SIZE) {
		uint32_t shard = cursor_u32(c);
		uint64_t leader = cursor_u64(c), term = cursor_u64(c);

		if (shard < SHARDS_MAX)
			update_entry(n, shard, leader, term);
	}
}

static void on_peer_up(void *arg, uint64_t peer)
{
	struct node *n = arg;

	announce_led_shards(n, peer);
}

/* The peer may still lead its shards, but requests cannot reach it. */
static void on_peer_down(void *arg, uint64_t peer)
{
	struct node *n = arg;
	uint32_t i;

	state_of(n)->announcement_due[peer] = false;
	for (i = 0; i < node_shard_count(n); i++)
		if (entry_of(node_shard(n, i))->leader == peer)
			entry_of(node_shard(n, i))->leader = 0;
	/* A worker may outlive its cluster, and the terms of a new one start again from 1. */
	if (node_is_worker(n) && !node_has_connection(n))
		memset(state_of(n)->shards, 0, SHARDS_MAX * sizeof state_of(n)->shards[0]);
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	uint64_t peer;

	(void)now_ms;
	for (peer = 1; peer < PEER_ID_LIMIT; peer++)
		if (state_of(n)->announcement_due[peer] && node_peer(n, peer)->connected_ms)
			announce_led_shards(n, peer);
}

void leader_cache_remember(const struct shard *s)
{
	if (s->leader && s->term >= entry_of(s)->term) {
		entry_of(s)->leader = s->leader;
		entry_of(s)->term = s->term;
	}
}

void leader_cache_reset_guess(const struct shard *s)
{
	entry_of(s)->guess = 0;
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.peer_up = on_peer_up,
	.peer_down = on_peer_down,
	.worker_up = on_peer_up,
	.close = on_close,
};

struct leader_cache *leader_cache_create(struct node *n)
{
	struct leader_cache *state = xcalloc(1,
					     sizeof *state + SHARDS_MAX * sizeof state->shards[0]);

	node_register(n, &handlers, n);
	node_register_message(n, MSG_LEADERS, on_leaders, n);
	return state;
}
