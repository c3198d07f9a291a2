/* Background scrubbing, which finds corruption in data that is rarely read.
 *
 * The scrubber verifies one replica at a time (log/store/scrub.h), in rate-limited slices on
 * the helper thread. It yields to checkpoints and snapshot transfers. Each replica is scrubbed
 * once per interval. The first pass starts at a random time, so that a restart does not make
 * all of them due at once. scrub_node.h covers the files that belong to no shard.
 *
 * A corrupt replica becomes faulty and is repaired from a peer. If it is the only replica, it
 * stays in service. */
#ifndef QUIPU_CONSENSUS_REPLICA_SCRUB_H
#define QUIPU_CONSENSUS_REPLICA_SCRUB_H

#include "base/err.h"

#include <stdint.h>

struct node;
struct shard;

/* Returns true while the helper thread reads the shard's store, which must then stay open. */
bool scrub_busy(const struct shard *s);

/* Abandons the shard's pass before its store closes. scrub_busy() must be false. */
void scrub_cancel(struct shard *s);

/* Cancels the scrub in progress. node_close() calls this before it closes the stores. */
void scrub_close(struct node *n);

/* Requests a scrub because a peer received a corrupt snapshot from this replica. */
void scrub_mark_suspect(struct shard *s);

/* Returns true until that scrub has finished. A suspect replica offers no snapshots. */
bool scrub_is_suspect(const struct shard *s);

/* Schedules a scrub of the local replica. Returns 0, ERR_NOT_FOUND if there
 * is no local replica, or ERR_INVALID if it is already faulty. */
int node_scrub(struct node *n, uint32_t shard, struct err *e);
struct node_scrub_info {
	bool requested; /* a requested pass has not finished yet */
	bool running;
	uint64_t bytes;			 /* read by the running pass, or else by the last one */
	uint64_t ms;			 /* duration of the running pass */
	uint64_t records, total_records; /* records verified and in total; 0 while unavailable */
	uint64_t ended_s;		 /* Unix time at which the last pass ended, or 0 */
	bool corrupt;			 /* the last pass found corruption */
};
void node_scrub_info(struct node *n, uint32_t shard, struct node_scrub_info *out);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct scrubber *scrubber_create(struct node *n);

#endif
