/* Finds replicas with committed records that their leader lacks. That happens only if a reverted
 * disk has helped to elect the leader (reversion.h). Such a replica is replaced, and its files are
 * kept in conflicts/ until an operator deletes them.
 *
 * A reverted node can also cause a term to be used twice, and Raft cannot tell such histories
 * apart. After any sign of a reversion, a replica therefore ignores the Raft messages of another
 * one until it has found that one's history to be a prefix of its own, or the reverse. Incompatible
 * replicas thus neither vote for each other nor mix their entries. A replica gives up once it
 * conflicts with a leader that a majority supports. If neither history has a majority, a replica
 * that was given up because of the reversion returns and decides. Peer messages, little-endian,
 * after the type byte:
 *
 *   PREFIX_REQUEST   shard u32, position
 *   PREFIX_RESPONSE  shard u32, conflict u8, the sender is such a leader u8, position
 *   DISPUTE          shard u32; it has had two histories and no leader for some time
 *   position         current term, index and term of the last applied entry, and number of records
 *                    (u64 each), Merkle root (32 bytes) */
#ifndef QUIPU_CONSENSUS_REPLICA_CONFLICT_H
#define QUIPU_CONSENSUS_REPLICA_CONFLICT_H

#include <stdint.h>

#define CONFLICTS_DIR "conflicts"
#define CONFLICTS_TEMPORARY "conflicts.tmp" /* a file for that directory, while it is written */

struct node;
struct shard;

/* Starts the comparison for all local replicas. */
void conflict_check_all(struct node *n);

/* Repeats it for one replica of a peer. */
void conflict_suspect(struct shard *s, uint64_t peer);

/* Returns true if `s` may accept Raft messages and snapshots from node `peer`. If not, it asks for
 * a comparison. */
bool conflict_is_compatible(struct shard *s, uint64_t peer);

/* Returns true if a shard has recently had no leader, and replicas with different histories. */
bool conflict_is_undecided(const struct node *n);

/* Stops a healthy replica that has a conflict, and arranges for its files to be kept. */
void conflict_found(struct shard *s);

/* Returns true if the node holds the files of a replica with a conflict, or discarded entries
 * (discarded.h). Reads the disk. */
bool conflict_files_exist(struct node *n);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct conflict_checker *conflict_checker_create(struct node *n);

#endif
