/* Schedules the checkpoints of a node's replicas, one at a time. A checkpoint makes the applied
 * state durable and advances shard.durable_index. Times are monotonic. */
#ifndef QUIPU_CONSENSUS_REPLICA_CHECKPOINT_H
#define QUIPU_CONSENSUS_REPLICA_CHECKPOINT_H

#include "consensus/shard/shard.h"

/* Report that the replica's store was opened, and that the replica was removed. */
void checkpoint_on_open(struct shard *s);
void checkpoint_on_retire(struct shard *s);

/* Counts the journal bytes of an applied entry toward the next checkpoint. */
void checkpoint_count_applied(struct shard *s, uint32_t bytes);

/* Requests a checkpoint as soon as the entry at `index` has been applied. */
void checkpoint_request(struct shard *s, uint64_t index);

/* Requests a checkpoint of the entries that a healthy replica has applied so far, for a shutdown.
 * The second function returns true until that is complete. */
void checkpoint_request_final(struct shard *s);
bool checkpoint_final_is_pending(const struct shard *s);

/* Returns true while the journal writes the record of the replica's latest checkpoint. */
bool checkpoint_is_recording(const struct shard *s);

/* Returns true while any shard writes a checkpoint. */
bool node_checkpoint_running(const struct node *n);

/* Returns true from the end of a checkpoint until checkpoint_start_due(), which need not wait for
 * the next periodic tick then. */
bool checkpoint_just_ended(const struct node *n);

/* Starts the most urgent of the checkpoints that are due, unless one is running. */
void checkpoint_start_due(struct node *n, uint64_t now_ms);

/* Lets the journal discard the entries that are checkpointed and that no lagging replica needs.
 * Followers also retain such entries, because they may become the leader. */
void checkpoint_release_entries(struct node *n, uint64_t now_ms);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct checkpointer *checkpointer_create(struct node *n);

#endif
