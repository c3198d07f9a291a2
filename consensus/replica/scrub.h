/* Damage that nobody reads is looked for: one shard of this node at a time is read in
 * whole (log/store/scrub.h), in slices on the helper thread, at most `rate` bytes a second.
 * Slices wait while a checkpoint runs, and while the shard takes or ships a snapshot.
 * Internal to consensus/.
 *
 * The node's own files, the journal and those that are kept twice, have their turn among
 * the shards.  What is damaged there is written anew, and no replica stops for it.
 *
 * What is found in a shard makes the replica faulty, as if apply had met it, and it is repaired
 * from a peer; a lone replica stays, for nobody could do better.  Each shard has its turn
 * once in a period, the first time at a place in it that is drawn at each start, so that a
 * restart does not begin all of them at once. */
#ifndef QUIPU_CONSENSUS_REPLICA_SCRUB_H
#define QUIPU_CONSENSUS_REPLICA_SCRUB_H

#include <stdbool.h>
#include <stdint.h>

struct node;
struct shard;

struct scrub_config {
	uint64_t every_ms; /* 0: only when asked */
	uint64_t rate;	   /* bytes a second; 0: as fast as slices go */
};

/* It is being read: the store has to stay open. */
bool scrub_busy(const struct shard *s);
/* The store is about to be closed, and it is not busy. */
void scrub_gone(struct shard *s);
void scrub_close(struct node *n);

/* Requests a scrub because a peer received a corrupt snapshot from this replica. */
void scrub_mark_suspect(struct shard *s);

/* Returns true until that scrub has finished. A suspect replica offers no snapshots. */
bool scrub_is_suspect(const struct shard *s);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct scrubber *scrubber_create(struct node *n);

#endif
