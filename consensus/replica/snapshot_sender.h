/* Exports snapshots and serves their files to peers. install.h describes the protocol. */
#ifndef QUIPU_CONSENSUS_REPLICA_SNAPSHOT_SENDER_H
#define QUIPU_CONSENSUS_REPLICA_SNAPSHOT_SENDER_H

#include "base/err.h"

#include <stdint.h>

struct node;
struct shard;

#define SNAPSHOT_EXPORTS_MAX 8	/* exported snapshots per node */
#define SNAPSHOT_QUEUE_MAX 1024 /* queued chunk requests per node */

/* Exports, offers or discards the snapshot of a healthy replica, as its peers require. */
void snapshot_sender_tick(struct shard *s, uint64_t now_ms);

/* Discards the shard's exported snapshot, if any. A running export is discarded when it ends. */
void snapshot_sender_discard(struct shard *s);

/* Returns true while an export or the scrubber reads the shard's store on the helper thread. */
bool snapshot_sender_busy(const struct shard *s);

/* Returns true if the shard has an exported snapshot, or an export is running. */
bool snapshot_sender_has_export(const struct shard *s);

/* Returns true if `peer` was offered a snapshot, or requested a chunk, in the last few seconds. */
bool snapshot_sender_is_serving(const struct node *n, uint64_t peer, uint64_t now_ms);

/* Returns how many chunks of the shard's snapshots the node has sent since it was opened. */
uint64_t snapshot_sender_chunks(const struct node *n, uint32_t shard);

/* Returns true if chunk requests are queued. */
bool snapshot_sender_has_requests(const struct node *n);

/* Returns true if the node has neither exported snapshots nor queued requests. */
bool snapshot_sender_idle(const struct node *n);

struct snap_manifest;
struct node_backup_info {
	uint32_t generation; /* of the shard directory that holds the files */
	/* The pointers are valid until control returns to the event loop. */
	const struct snap_manifest *manifest;
	const uint8_t *bytes; /* the encoded manifest */
	size_t len;
};
/* Exports a snapshot of the local replica that includes log index `index`, so that the caller
 * can copy its files. They stay in place until node_backup_end(), until 30 seconds after the last
 * call of this function or of node_backup_pinned(), or until a replica needs a newer snapshot.
 *
 * Returns 0, ERR_AGAIN while the snapshot is being prepared, ERR_NOT_FOUND if there is no healthy
 * local replica, ERR_NOSPACE, ERR_UNAVAILABLE during shutdown, or the error of an export that
 * failed within the last second. */
int node_backup(struct node *n, uint32_t shard, uint64_t index, struct node_backup_info *out,
		struct err *e);
void node_backup_end(struct node *n, uint32_t shard);

/* Describes the shard's snapshot if it has the manifest ID `id` and is pinned by node_backup(). */
bool node_backup_pinned(struct node *n, uint32_t shard, uint64_t id, struct node_backup_info *out);

/* Charges a read of `bytes` to the rate limit that all backups of this node share. Returns false,
 * and charges nothing, if the caller must wait. */
bool node_backup_admit(struct node *n, uint32_t bytes);

struct entry;
/* Reads a committed entry from the journal, blocking on the disk. The caller owns the reference in
 * *out. Returns 0, ERR_AGAIN if the local replica has yet to apply the entry, ERR_NOT_FOUND if
 * there is no healthy replica or the journal no longer has the entry, or a read error. */
int node_backup_entry(struct node *n, uint32_t shard, uint64_t index, struct entry **out,
		      struct err *e);

/* Keeps recent entries available to node_backup_entry(); see journal_keep_recent(). */
void node_backup_keep_entries(struct node *n);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct snapshot_sender *snapshot_sender_create(struct node *n);

#endif
