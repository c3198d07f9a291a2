/* Builds the data directory of a bootstrap node from a backup.
 *
 * The restored cluster keeps its records, state and name, so existing proofs remain valid. It
 * gets new nodes and a new cluster epoch, by which clients and nodes of the old cluster detect
 * the restore. The caller proceeds as follows:
 *
 *   1. For each shard, copy the files of its manifest into the directory of generation 1,
 *      with the rows under the name RESTORE_ROWS, and call restore_shard().
 *   2. Submit each shard's restore_requests() to the journal.
 *   3. Write node.meta last. The server rejects a directory that has data but no node.meta.
 *
 * All bootstrap nodes must be restored from the same backup with the same restore_config,
 * because they start with identical replicas and empty logs. */
#ifndef QUIPU_CONSENSUS_RECOVERY_RESTORE_H
#define QUIPU_CONSENSUS_RECOVERY_RESTORE_H

#include "base/clock.h"
#include "log/journal/journal.h"
#include "log/kv/kv.h"
#include "log/snapshot/snapshot.h"

#define RESTORE_ROWS "rows.in"
#define RESTORE_GENERATION 1u

struct restore_config {
	const uint64_t *bootstrap_nodes; /* node IDs, at least one */
	unsigned n_bootstrap_nodes;
	uint32_t epoch; /* must exceed the backup's cluster epoch */
	uint32_t backup_epoch;
	bool has_node_table; /* the caller has reset it; otherwise the nodes create a new one */
	uint64_t backup_ms;  /* see struct restore_row */
};

/* Returns the cluster epoch that follows `old`: the Unix time in seconds, but at least old + 1. It
 * thus also exceeds the epochs of earlier restores, of which an old backup has no record. */
uint32_t restore_epoch(uint32_t old, uint64_t wall_ms);

/* Rewrites the shard's rows for the new cluster, then verifies and syncs all files, so that
 * store_open() can open them. Updates `m` to match. Blocks. Returns 0, ERR_CORRUPT if the files
 * do not match the manifest, or a disk error. */
int restore_shard(struct disk *disk, const struct kv_ops *kv, void *kv_arg,
		  const struct restore_config *config, struct snap_manifest *m, struct err *e);

/* Fills in the journal requests that activate a restored shard. Submit `vote` first, and keep
 * both requests valid until their callbacks have run. */
void restore_requests(const struct snap_manifest *m, struct journal_req *vote,
		      struct journal_req *install);

#endif
