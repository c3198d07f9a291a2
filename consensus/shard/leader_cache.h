/* Tracks the leader of every shard, so that requests can be routed to it.
 *
 * A healthy replica learns its leader from Raft. For all other cases, a leader announces itself to
 * every peer when it is elected and when a peer connects, and a node that receives a misdirected
 * request responds with a hint. If no leader is known, the peers are tried in turn. A leader
 * to which the link is down or poor is reached through another node.
 *
 * The LEADERS message repeats (shard u32, leader u64, term u64), little-endian. */
#ifndef QUIPU_CONSENSUS_SHARD_LEADER_CACHE_H
#define QUIPU_CONSENSUS_SHARD_LEADER_CACHE_H

#include <stdint.h>

struct node;
struct shard;

/* The path of a request. The two IDs differ if `peer` is a proxy (consensus/client/proxy.h). */
struct route {
	uint16_t peer;	 /* a connected node, or 0 if there is none */
	uint16_t leader; /* the presumed leader */
};

/* Returns the path that a request for `s` should take. */
struct route leader_cache_route(struct shard *s);

/* Returns the node for a request that cannot use a proxy, or 0 if there is none. */
uint64_t leader_cache_route_directly(struct shard *s);

/* Returns true if the leader of `s` is known, and is this node or can be reached. */
bool leader_cache_is_reachable(const struct shard *s);

/* Returns true if `current` has a poor link, and the shard's leader can be reached otherwise. */
bool leader_cache_should_abandon(const struct shard *s, struct route current);

/* Returns a number that increases whenever a route may have changed. */
uint64_t leader_cache_version(const struct node *n);

/* Records how a request for `s` ended. Returns `status`, or ERR_NO_LEADER if all requests have
 * failed to reach a leader for five election timeouts, and at least five seconds. */
int leader_cache_track_outage(const struct shard *s, int status);

/* Returns the last known leader, reachable or not, or 0. Stores its term in *term. */
uint64_t leader_cache_get(const struct shard *s, uint64_t *term);

/* The same by the number of a shard, which must exist. */
uint64_t leader_cache_lookup(const struct node *n, uint32_t shard, uint64_t *term);

/* Reports the status of a request to the presumed leader `peer`. ERR_NOT_LEADER and
 * ERR_UNAVAILABLE evict it. */
void leader_cache_on_status(struct node *n, uint32_t shard, uint64_t peer, int status);

/* Sends a leader hint to a peer whose request was misdirected, or had an old term. */
void leader_cache_redirect(struct node *n, const struct shard *s, uint64_t peer);

/* Announces that this node has become the leader of `s`. */
void leader_cache_announce(struct shard *s);

/* Caches the leader known to the local replica, before that replica is removed. */
void leader_cache_remember(const struct shard *s);

/* Restarts the search for an unknown leader at the first peer. */
void leader_cache_reset_guess(const struct shard *s);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct leader_cache *leader_cache_create(struct node *n);

#endif
