/* Opens, polls and closes the local replica of a shard. This connects its Raft group to the
 * state machine, and passes the outcome of each entry to the callers, subscribers and
 * subsystems. */
#ifndef QUIPU_CONSENSUS_REPLICA_RUNNER_H
#define QUIPU_CONSENSUS_REPLICA_RUNNER_H

#include "consensus/shard/shard.h"

/* Opens a replica that is not absent. Corruption marks the replica faulty and is not an error. */
int shard_open(struct shard *s, struct err *e);

/* Frees the shard's resources without running callbacks. */
void shard_close(struct shard *s);

/* Closes the Raft group and the store. The replica must not be leader or have I/O in progress. */
void shard_close_replica(struct shard *s);

/* Clears any fault and reopens the replica from its current directory. Each snapshot install or
 * repair creates a directory with a new generation number, and the journal stores which
 * generation is current (log/journal/journal.h). */
void shard_reopen(struct shard *s);

/* Closes a replica that was removed from its Raft group, and marks the shard absent. */
void shard_retire_replica(struct shard *s);

/* Opens a new, empty replica of an absent shard and asks to join its Raft group. */
void shard_create_replica(struct shard *s);

/* Runs one round of submitting, applying, queries and delivery. Returns true if it did any
 * work. */
bool shard_poll(struct shard *s);

/* Completes the job of the shard's loop, and runs the pending callbacks of the Raft group, which
 * must be open. Must not be called from such a callback. */
void shard_run_callbacks(struct shard *s);

#endif
