/* Keeps a node's cluster time (cluster_time.h) and Lamport ceiling in step with its peers,
 * and stores both in the file `clock` (docs/reference/disk-format.md).
 *
 * A client sends the highest Lamport timestamp that it has seen with each message. The Lamport
 * ceiling limits that value, so that a client cannot exhaust a shard's clock. The ceiling never
 * falls, rises by LAMPORT_PER_MS each millisecond, and is raised to the ceiling of every peer. A
 * timestamp from any shard therefore becomes valid in all shards within one polling round
 * (docs/decisions/0030-lamport-ceiling.md).
 *
 * Peer messages, after the type byte, as little-endian u64 values:
 *   TIME_REQUEST   the requester's monotonic time, ms
 *   TIME_RESPONSE  that value; system time and confirmed cluster time (or 0) in Unix ms;
 *                  Lamport ceiling
 *
 * Call all functions from the node's event loop. */
#ifndef QUIPU_CONSENSUS_CLUSTER_TIME_SYNC_H
#define QUIPU_CONSENSUS_CLUSTER_TIME_SYNC_H

#include "base/clock.h"
#include "base/cursor.h"
#include "base/err.h"

#define TIME_POLL_MS 1000

struct node;

struct node_time_info {
	uint64_t system_ms, cluster_ms, expiry_ms; /* Unix time; see cluster_time.h */
	int64_t skew_ms;			   /* system time minus reference time */
	bool has_peers, has_majority;		   /* most nodes recently agreed on the time */
	const char *suspension; /* why expiry is suspended (static string), or NULL */
};

/* Returns the clock that reads cluster time. It is valid until node_close(). */
struct clock *node_clock(struct node *n);

void node_time_info(struct node *n, struct node_time_info *out);

/* Accepts the system clock as correct on behalf of the operator, which resumes expiry.
 * Returns 0, or ERR_INVALID if a majority of the nodes agrees on a different time. */
int node_time_accept(struct node *n, struct err *e);

/* Returns a cutoff in Unix ms: a local file with an earlier modification time is older than
 * age_ms. Returns 0 if the system clock was wrong at any time in the last age_ms. */
uint64_t node_file_cutoff_ms(struct node *n, uint64_t age_ms);

/* The remaining functions are internal to consensus/. */

/* Restores the saved state. Call when the shards are open. */
void time_sync_load(struct node *n);
/* Call when a peer has announced its feature level. Polls the peers at once if no majority
 * agrees on the time yet. */
void time_sync_peer_ready(struct node *n);
/* Returns the current Lamport ceiling, at most LAMPORT_CEILING_MAX. */
uint64_t time_sync_lamport_ceiling(struct node *n);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct time_sync *time_sync_create(struct node *n);

#endif
