/* Caches and announces the leaders of shards, so that every node can route requests to them. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "consensus/health/link_health.h"
#include "consensus/health/node_health.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/leader_cache.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <stdlib.h>
#include <string.h>

#define ENTRY_SIZE 20 /* bytes */
#define OUTAGE_ELECTIONS 5
#define OUTAGE_MIN_MS 5000

struct leader_entry {
	uint64_t leader, term; /* from the latest announcement or hint */
	uint64_t guess;	       /* peer to try while no leader is known */
	uint64_t outage_ms;    /* since when requests have found no leader, or 0 */
};

struct leader_cache {
	uint64_t changes;		      /* of leaders */
	uint64_t link_version;		      /* at the last check for unreachable leaders */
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

/* ---- Routes ------------------------------------------------------------------------------ */

/* Returns the state of the worse link of a route. A degraded proxy counts as a lossy link. */
static enum link_state route_state(const struct node *n, struct route r)
{
	enum link_state first = link_get(n, node_id(n), r.peer), second;

	if (r.peer == r.leader)
		return first;
	second = link_get(n, r.peer, r.leader);
	if (second == LINK_GOOD && health_cause_of(n, r.peer) != HEALTH_OK)
		second = LINK_LOSSY;
	return first > second ? first : second;
}

/* Returns the best route to another node, or zeros. Shards spread over equally good proxies. */
static struct route route_to(const struct shard *s, uint64_t leader)
{
	const struct node *n = s->node;
	struct route best = { (uint16_t)leader, (uint16_t)leader };
	enum link_state best_state;
	uint32_t best_rank = 0;

	if (!leader || leader == node_id(n))
		return (struct route){ 0 };
	best_state = route_state(n, best);
	if (best_state == LINK_GOOD)
		return best;
	FOREACH_NODE(id, node_connected_nodes(n)) {
		struct route r = { id, (uint16_t)leader };
		enum link_state state = route_state(n, r);
		uint32_t rank = (id + s->id) * 0x9e3779b9u;

		if (state > best_state ||
		    (state == best_state && (best.peer == leader || rank < best_rank)))
			continue;
		best = r;
		best_state = state;
		best_rank = rank;
	}
	return best_state == LINK_DOWN ? (struct route){ 0 } : best;
}

static struct route known_route(const struct shard *s)
{
	uint64_t term;

	return route_to(s, leader_cache_get(s, &term));
}

/* Returns a connected peer to try, which is not a silent one if there is a choice. The guess stays
 * the same until that peer rejects a request. */
static uint64_t guess_leader(struct shard *s)
{
	const struct node *n = s->node;
	uint64_t best = 0;

	for (unsigned i = 0; i < NODE_ID_LIMIT; i++) {
		uint64_t peer = (entry_of(s)->guess + i) % NODE_ID_LIMIT;

		if (!node_can_send(n, peer))
			continue;
		best = peer;
		if (link_get(n, node_id(n), peer) != LINK_SILENT)
			break;
	}
	return entry_of(s)->guess = best;
}

/* A healthy replica soon learns a new leader from Raft, but only if it is connected to it. */
static bool learns_leader_from_raft(const struct shard *s)
{
	const struct raft_group_conf *conf;

	if (!shard_is_healthy(s))
		return false;
	conf = raft_group_conf(s->group);
	for (unsigned i = 0; i < conf->n; i++)
		if (link_get(s->node, node_id(s->node), conf->members[i].id) != LINK_GOOD)
			return false;
	return true;
}

struct route leader_cache_route(struct shard *s)
{
	struct route r = known_route(s);

	if (!r.peer && !learns_leader_from_raft(s))
		r.peer = r.leader = (uint16_t)guess_leader(s);
	return r;
}

uint64_t leader_cache_route_directly(struct shard *s)
{
	uint64_t leader = leader_cache_route(s).leader;

	return node_can_send(s->node, leader) ? leader : 0;
}

bool leader_cache_is_reachable(const struct shard *s)
{
	return node_leads(s->node, s->id) || known_route(s).peer;
}

bool leader_cache_should_abandon(const struct shard *s, struct route current)
{
	enum link_state state = route_state(s->node, current);
	struct route best;

	if (state == LINK_GOOD)
		return false;
	if (node_leads(s->node, s->id))
		return true;
	best = known_route(s);
	return best.peer && route_state(s->node, best) < state;
}

uint64_t leader_cache_version(const struct node *n)
{
	return state_of(n)->changes + link_version(n);
}

int leader_cache_track_outage(const struct shard *s, int status)
{
	struct leader_entry *entry = entry_of(s);
	uint64_t now_ms;

	if (status != ERR_NOT_LEADER && status != ERR_UNAVAILABLE) {
		entry->outage_ms = 0;
		return status;
	}
	now_ms = node_now_ms(s->node);
	if (!entry->outage_ms)
		entry->outage_ms = now_ms;
	return now_ms - entry->outage_ms <
			       max_u64(OUTAGE_MIN_MS,
				       OUTAGE_ELECTIONS * node_config(s->node)->election_ms) ?
		       status :
		       ERR_NO_LEADER;
}

/* ---- Announcements and hints ------------------------------------------------------------- */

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
	if (entry->leader == leader && entry->term == term)
		return;
	node_request_poll(n);
	state_of(n)->changes++;
	entry->outage_ms = 0;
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

	state_of(n)->changes++;
	entry_of(s)->outage_ms = 0;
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

	if (leader == peer || !leader_cache_is_reachable(s) ||
	    (leader == node_id(n) && node_is_stopping(n)))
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

/* Forgets the leaders that were reached through a proxy which has lost its own link to them. */
static void forget_unreachable_leaders(struct node *n)
{
	state_of(n)->link_version = link_version(n);
	for (uint32_t i = 0; i < node_shard_count(n); i++) {
		struct shard *s = node_shard(n, i);

		if (entry_of(s)->leader != node_id(n) && !route_to(s, entry_of(s)->leader).peer)
			entry_of(s)->leader = 0;
	}
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	uint64_t peer;

	(void)now_ms;
	if (state_of(n)->link_version != link_version(n))
		forget_unreachable_leaders(n);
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
