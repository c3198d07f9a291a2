/* Preserves discarded Raft entries that may have been acknowledged.
 *
 * Raft lets a leader overwrite the entries that a replica does not know to be committed. That is
 * safe because every leader has all committed entries. A leader that was elected with the vote of a
 * reverted disk (reversion.h) may lack some, and then overwrites acknowledged commands.
 *
 * Raft proceeds as usual, but the discarded commands stay in memory until the disks of all the
 * shard's voters have been checked. If one had gone back in time, they are written to CONFLICTS_DIR
 * as journal records (docs/reference/disk-format.md).
 *
 * Call every function from the node's event loop. */
#ifndef QUIPU_CONSENSUS_REPLICA_DISCARDED_H
#define QUIPU_CONSENSUS_REPLICA_DISCARDED_H

#include <stdint.h>

#define DISCARDED_SUFFIX ".entries"

struct node;
struct shard;

/* Reports that a leader is about to replace a healthy replica's entries from `index` on. */
void discarded_add(struct shard *s, uint64_t index);

/* Saves the suspect unapplied entries (reversion_suspects()) of a healthy replica that is about to
 * be deleted. Its other unapplied entries are not held for unchecked voters: it is normal for a
 * removed replica to have unapplied entries that the shard has committed. */
void discarded_save_suspects(struct shard *s);

/* Reports the result of checking the disk of node `peer` on a new connection. */
void discarded_peer_checked(struct node *n, uint64_t peer, bool reverted);

/* Returns true while entries wait to be written, as on a full disk. */
bool discarded_is_saving(const struct node *n);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct discarded_entries *discarded_entries_create(struct node *n);

#endif
