/* Exports snapshots and serves their files to peers. install.h describes the protocol. */
#ifndef QUIPU_CONSENSUS_REPLICA_SNAPSHOT_SENDER_H
#define QUIPU_CONSENSUS_REPLICA_SNAPSHOT_SENDER_H

#include <stdbool.h>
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

/* Returns true if chunk requests are queued. */
bool snapshot_sender_has_requests(const struct node *n);

/* Returns true if the node has neither exported snapshots nor queued requests. */
bool snapshot_sender_idle(const struct node *n);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct snapshot_sender *snapshot_sender_create(struct node *n);

#endif
