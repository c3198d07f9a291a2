/* Finds replicas with committed records that their leader lacks. That happens only if a reverted
 * disk has helped to elect the leader (reversion.h). Such a replica is replaced, and its files are
 * kept in conflicts/ until an operator deletes them.
 *
 * Raft notices a conflict only between entries of different terms, and a reverted node can cause a
 * term to be used twice. After a reversion, each follower therefore also asks its leader whether
 * its records are a prefix of the leader's. Peer messages, little-endian, after the type byte:
 *
 *   PREFIX_REQUEST   shard u32, term u64, applied index u64, records u64, Merkle root (32 bytes)
 *   PREFIX_RESPONSE  shard u32, conflict u8. A leader that cannot tell yet does not respond. */
#ifndef QUIPU_CONSENSUS_REPLICA_CONFLICT_H
#define QUIPU_CONSENSUS_REPLICA_CONFLICT_H

#include <stdbool.h>

#define CONFLICTS_DIR "conflicts"

struct node;
struct shard;

/* Starts the comparison for all local replicas. */
void conflict_check_all(struct node *n);

/* Returns true until it has ended for `s`. No snapshot may replace the replica meanwhile. */
bool conflict_check_is_pending(const struct shard *s);

/* Stops a healthy replica that has a conflict, and arranges for its files to be kept. */
void conflict_found(struct shard *s);

/* Returns true if the node holds the files of a replica with a conflict. Reads the disk. */
bool conflict_files_exist(struct node *n);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct conflict_checker *conflict_checker_create(struct node *n);

#endif
