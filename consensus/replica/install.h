/* Snapshot transfer, for a replica that needs entries which the leader's journal no longer
 * holds. log/snapshot/snapshot.h defines the snapshot format.
 *
 *   1. The leader exports a snapshot and offers its manifest.
 *   2. The follower creates a new shard directory, with the next generation number in its name,
 *      and requests the files in chunks. The leader sends them at a limited rate.
 *   3. The follower verifies and syncs the files, quiesces its Raft group, and writes an
 *      INSTALL record to the journal, which atomically switches the shard to the new directory.
 *   4. The follower reopens the replica on the new directory and reports its match index.
 *
 * The follower keeps voting during the download. libraft never sees an InstallSnapshot message:
 * to it, an installation is a restart (docs/decisions/0003). A download resumes after a lost
 * connection, and downloaded segments are reused after a crash or for a newer snapshot. */
#ifndef QUIPU_CONSENSUS_REPLICA_INSTALL_H
#define QUIPU_CONSENSUS_REPLICA_INSTALL_H

#include "consensus/shard/shard.h"

#define SNAPSHOT_CHUNK_SIZE (256u << 10)	  /* bytes per message */
#define SNAPSHOT_WINDOW (8 * SNAPSHOT_CHUNK_SIZE) /* requested bytes in flight per installation */
#define SNAPSHOT_INSTALLS_MAX 4			  /* concurrent installations per node */
#define SNAPSHOT_REQUESTS_MAX 32		  /* requests in flight per installation */

/* Peer messages, little-endian, after the type byte:
 *   SNAPSHOT_OFFER    manifest
 *   SNAPSHOT_GET      shard u32, manifest ID u64, file u32, length u32, offset u64
 *   SNAPSHOT_DATA     shard u32, manifest ID u64, file u32, offset u64, data; no data means that
 *                     a repeated request is still queued
 *   SNAPSHOT_GONE     shard u32, manifest ID u64; the sender has discarded the snapshot
 *   SNAPSHOT_CORRUPT  shard u32, manifest ID u64; the files do not match the manifest */

struct node;

/* Resumes the downloads from a peer that has reconnected. */
void install_peer_up(struct node *n, uint64_t peer);

/* Returns true while the shard's directory is being replaced or deleted. No checkpoint may
 * start or be recorded then. */
bool install_blocks_checkpoint(const struct shard *s);

/* Returns the name of the installation's current state, or NULL if none is running. */
const char *install_state(const struct shard *s);

/* Returns how many bytes of the snapshot being installed are on disk, including reused ones, or 0
 * if no installation is running. */
uint64_t install_bytes_present(const struct shard *s);

/* Frees the shard's snapshot state in node_close(). No helper thread job may be running. */
void install_close(struct shard *s);

/* Aborts the transfers to and from a retiring replica. Returns true once all have ended. */
bool install_abort_transfers(struct shard *s);

/* Deletes the files of all generations below `generation`, on the helper thread. */
void install_cleanup(struct shard *s, uint32_t generation);

/* Returns true if the node has no files of the shard other than those of its healthy replica and
 * those in CONFLICTS_DIR. Otherwise it starts to delete earlier generations, an unfinished transfer
 * and the shard's quarantine, unless an installation is running. */
bool install_clear_leftovers(struct node *n, uint32_t shard);

/* Returns true while the shard installs a snapshot. */
bool install_running(const struct shard *s);

/* Returns true while the shard's old directories are being cleared. */
bool install_cleanup_running(const struct shard *s);

/* Returns the monotonic time before which the shard ignores offers, after a failed installation. */
uint64_t install_retry_ms(const struct shard *s);

/* Forgets that an earlier installation was corrupt. Call when the replica is removed. */
void install_reset(struct shard *s);

/* Returns the number of snapshots installed since the node was opened, excluding repairs. */
uint64_t install_completed_count(const struct node *n);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct installer *installer_create(struct node *n);

#endif
