/* Who leads what, and who should.
 *
 * A node with a replica hears of the leader from its group.  For the others, and for
 * replicas that are damaged, empty or behind, leaders tell every peer: when they begin
 * and when a link is new.  Who asks the wrong node is told the right one, and where
 * nobody told, peers are asked in turn. */
#include "consensus/leader_cache.h"
#include "base/alloc.h"
#include "base/logf.h"
#include "base/slot.h"
#include "consensus/node_core.h"

#include <stdlib.h>

#define LEADS_ROW 20 /* bytes */

struct leader_entry {
	uint64_t leader, term; /* from the latest announcement or hint */
	uint64_t guess;	       /* peer to try while no leader is known */
};

struct leader_cache {
	bool announcement_due[NET_NODE_MAX]; /* the last announcement could not be sent */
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

/* The group's own word, unless others tell of a later term.  Where the group knows of
 * no leader in the term of the news, the news are of one that it has lost. */
uint64_t lead_known(const struct shard *s, uint64_t *term)
{
	bool own = shard_works(s) && s->leader && s->term >= entry_of(s)->term;

	*term = own ? s->term : entry_of(s)->term;
	return own ? s->leader : entry_of(s)->leader;
}

/* The next one that is up, after the one asked last; it stays until it says no. */
static uint64_t guess(struct node *n, struct shard *s)
{
	unsigned i;

	for (i = 0; i < NET_NODE_MAX; i++) {
		uint64_t peer = (entry_of(s)->guess + i) % NET_NODE_MAX;

		if (!node_can_send(n, peer))
			continue;
		entry_of(s)->guess = peer;
		return peer;
	}
	return 0;
}

uint64_t lead_of(struct node *n, struct shard *s)
{
	uint64_t term, peer = lead_known(s, &term);

	if (node_can_send(n, peer))
		return peer;
	/* A sound replica hears of the next leader soon. */
	return shard_works(s) ? 0 : guess(n, s);
}

void lead_was_wrong(struct node *n, uint32_t shard, uint64_t peer, int status)
{
	struct shard *s = node_shard(n, shard);

	if (status != ERR_NOT_LEADER && status != ERR_UNAVAILABLE)
		return;
	if (entry_of(s)->guess == peer)
		entry_of(s)->guess = (peer + 1) % NET_NODE_MAX;
	if (entry_of(s)->leader == peer)
		entry_of(s)->leader = 0;
}

static void heard(struct node *n, uint32_t shard, uint64_t leader, uint64_t term)
{
	struct shard *s = node_shard(n, shard);

	if (term < entry_of(s)->term || leader >= NET_NODE_MAX || !term)
		return;
	if (entry_of(s)->leader != leader || entry_of(s)->term != term)
		node_request_poll(n);
	entry_of(s)->leader = leader;
	entry_of(s)->term = term;
}

static void row(struct buf *b, uint32_t shard, uint64_t leader, uint64_t term)
{
	buf_u32(b, shard);
	buf_u64(b, leader);
	buf_u64(b, term);
}

static void tell_all(struct node *n, uint64_t peer)
{
	uint32_t i;
	struct buf *msg = node_message_begin(n, MSG_LEADERS);

	for (i = 0; i < node_shards(n); i++)
		if (shard_works(node_shard(n, i)) && node_shard(n, i)->role == GROUP_LEADER)
			row(msg, i, node_id(n), node_shard(n, i)->term);
	state_of(n)->announcement_due[peer] = msg->len > 1 && node_message_send(n, peer);
}

void lead_begun(struct shard *s)
{
	struct node *n = s->node;
	uint64_t peer;
	struct buf *msg;

	if (!node_env(n)->net)
		return;
	msg = node_message_begin(n, MSG_LEADERS);
	row(msg, s->id, node_id(n), s->term);
	for (peer = 1; peer < NET_NODE_MAX; peer++)
		if (node_peer(n, peer)->connected_ms && node_message_send(n, peer))
			state_of(n)->announcement_due[peer] = true;
}

void lead_redirect(struct node *n, const struct shard *s, uint64_t peer)
{
	uint64_t term, leader = lead_known(s, &term);
	struct buf *msg;

	if (!leader || leader == peer || leader == node_id(n))
		return;
	msg = node_message_begin(n, MSG_LEADERS);
	row(msg, s->id, leader, term);
	node_message_send(n, peer); /* or it finds the way by itself */
}

static void on_leaders(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;

	(void)peer;
	while (cursor_left(c) >= LEADS_ROW) {
		uint32_t shard = cursor_u32(c);
		uint64_t leader = cursor_u64(c), term = cursor_u64(c);

		if (shard < node_shards(n))
			heard(n, shard, leader, term);
	}
}

static void on_peer_up(void *arg, uint64_t peer)
{
	struct node *n = arg;

	tell_all(n, peer);
}

/* It leads on, perhaps, but there is no way to it. */
static void on_peer_down(void *arg, uint64_t peer)
{
	struct node *n = arg;
	uint32_t i;

	state_of(n)->announcement_due[peer] = false;
	for (i = 0; i < node_shards(n); i++)
		if (entry_of(node_shard(n, i))->leader == peer)
			entry_of(node_shard(n, i))->leader = 0;
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	uint64_t peer;

	(void)now_ms;
	for (peer = 1; peer < NET_NODE_MAX; peer++)
		if (state_of(n)->announcement_due[peer] && node_peer(n, peer)->connected_ms)
			tell_all(n, peer);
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
	.close = on_close,
};

struct leader_cache *leader_cache_create(struct node *n)
{
	struct leader_cache *state =
		xcalloc(1, sizeof *state + node_shards(n) * sizeof state->shards[0]);

	node_register(n, &handlers, n);
	node_register_message(n, MSG_LEADERS, on_leaders, n);
	return state;
}
