/* Group fan-out: a consumer (consensus/client/consumer.h) that copies each record of a group to the
 * inboxes of its members. It also notifies an account's groups when the account loses a device.
 *
 * For each record, the leader proposes commands to the recipients' shards. It commits its offset
 * once all commands up to that offset are applied. A new leader resumes there, and the receiving
 * shards discard the duplicates.
 *
 * Commands to one shard are pipelined. Each names its predecessor, so the receiver rejects a
 * command that would leave a gap. After a failure, the unacknowledged commands are resent in
 * order.
 *
 * When the slot table changes, the undelivered records are read and routed again. When a group or
 * account moves, its former shard delivers the records that it has appended, and the new shard
 * waits for that before it delivers later ones (decision 50). */
#ifndef QUIPU_SERVICES_CHAT_FANOUT_H
#define QUIPU_SERVICES_CHAT_FANOUT_H

#include <stdint.h>

/* Limits of the work that one source shard has read and not yet delivered. A large group spreads
 * over many shards, each of which needs enough copies to fill its batches. */
#define FANOUT_BYTES_MAX (32u << 20) /* of all resulting copies */
#define FANOUT_MEMORY_MAX (8u << 20) /* of the records, which are held in memory once */
#define FANOUT_JOBS_MAX 4096
/* Limits of the commands in flight from one source shard to one target shard. */
#define FANOUT_WINDOW_BYTES (512u << 10)
#define FANOUT_WINDOW_JOBS 64

struct node;

/* Starts the fan-out for the shards that `node` leads. It runs until node_close(). */
void fanout_start(struct node *node);

#endif
