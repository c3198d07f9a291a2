/* Creates this node's replicas, and retires (closes and deletes) those that have been removed from
 * their Raft group. The file replicas.meta records which replicas exist.
 *
 * The REPLICA_CREATE message contains a shard number (u32, little-endian). */
#ifndef QUIPU_CONSENSUS_REPLICA_REPLICA_H
#define QUIPU_CONSENSUS_REPLICA_REPLICA_H

#include "base/err.h"

#include <stdint.h>

struct cmd_shard;
struct node;
struct shard;

/* Reads replicas.meta and determines which replicas exist. Call before the shards are opened.
 * Returns 0, ERR_CORRUPT if the file is needed but missing, or an error from reading it. */
int replica_manager_load(struct node *n, struct err *e);

/* Synchronously saves the faults that were found while the shards were opened. On a full disk it
 * returns 0 and retries in the background. */
int replica_manager_flush(struct node *n, struct err *e);

/* Returns true if this data directory has never had a replica of the shard. */
bool replica_never_existed(const struct shard *s);

/* Starts creating one of the initial replicas of an added shard. Does nothing if a replica has
 * existed before, or if none can be created now; replica_never_existed() then stays true. */
void replica_bootstrap(struct shard *s, const struct cmd_shard *added);

/* Returns the number of voters with which the shard was created, or 0 if this node was not one of
 * them. Stores up to SHARD_VOTERS_MAX node IDs in `out`, unless it is NULL. */
unsigned replica_initial_voters(const struct shard *s, uint64_t *out);

/* Asks `peer` to create an empty replica of `shard`. There is no response; the caller retries. */
void replica_request_creation(struct node *n, uint32_t shard, uint64_t peer);

/* Records that the replica may have lost votes or entries and must be replaced. Does nothing if
 * the replica is the only one of its shard. */
void replica_mark_state_lost(struct shard *s);

/* Stops a replica that has other replicas, and records its state as lost. Does nothing
 * otherwise. */
void replica_give_up(struct shard *s, const struct err *cause);

/* The same for a replica whose disk went back in time. The second function undoes it, unless the
 * replica is being replaced or is still busy. */
void replica_give_up_reverted(struct shard *s, const struct err *cause);
void replica_reinstate(struct shard *s);

/* Arranges for the replica's files to move to CONFLICTS_DIR after it has been given up. The second
 * function returns true until they have. */
void replica_keep_files(struct shard *s);
bool replica_keeps_files(const struct shard *s);

/* Prevents initial replicas of the added shards below `count` that this data directory does not
 * have yet. A reverted directory has forgotten that it had them. */
void replica_forbid_bootstrap(struct node *n, uint32_t count);

/* Returns true if replicas.meta has all changes so far. */
bool replica_states_are_durable(const struct node *n);

/* Returns true once a loss of state is durable in replicas.meta, and may therefore be reported. */
bool replica_loss_is_durable(const struct shard *s);

/* Returns true if the replica's current directory was found corrupt. This is saved, so that a
 * restart does not serve the corrupt data again. */
bool replica_is_marked_corrupt(const struct shard *s);

/* Returns true if the replica may have lost Raft state, even if that is not saved yet. */
bool replica_state_lost(const struct shard *s);

/* Returns true while an empty replica is being created. */
bool replica_is_creating(const struct shard *s);

/* Returns true from replica_bootstrap() until the replica is open. */
bool replica_is_bootstrapping(const struct shard *s);

/* Returns true while the replica is being shut down and deleted. */
bool replica_is_retiring(const struct shard *s);

/* Schedules a rewrite of replicas.meta from memory. */
void replica_manager_rewrite(struct node *n);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct replica_manager *replica_manager_create(struct node *n);

#endif
