/* Detects a data directory that went back in time, as when a volume snapshot is restored. Its node
 * has then forgotten votes and acknowledged entries (docs/decisions/0081-reverted-disks.md).
 *
 * Each node remembers how far the journals of its peers have got, and ignores the Raft messages of
 * a peer until that peer's history has been found to contain this point. Peer messages,
 * little-endian, after the type byte:
 *
 *   DISK_HISTORY   disk ID (16 bytes), position u64, struct disk_history. Sent on each connection
 *                  until its DISK_VERDICT arrives.
 *   DISK_POSITION  position u64. It accompanies the acknowledgements of the batch.
 *   DISK_VERDICT   node u16, its generation u64, the generation that it needs u64, shard count u32.
 *                  Equal generations accept the history. A reversion is sent to all nodes. */
#ifndef QUIPU_CONSENSUS_REPLICA_REVERSION_H
#define QUIPU_CONSENSUS_REPLICA_REVERSION_H

#include "base/cluster/node_set.h"
#include "base/err.h"

#include <stdint.h>

struct entry;
struct node;
struct raft_group_boot;
struct shard;

/* The last reversion of this node's disk since the process started. */
struct reversion_status {
	uint64_t found_by; /* a node ID, or 0 if there was none */
	uint64_t found_ms; /* monotonic */
	unsigned kept;	   /* replicas that had already rejoined their shards */
};
struct reversion_status reversion_status(const struct node *n);

/* Loads progress.meta and records this start. Call it after the journal has been opened. Returns 0,
 * ERR_VERSION or a disk error. */
int reversion_open(struct node *n, struct err *e);

/* Sets the last entry of the shard that is known to be committed. */
void reversion_fill_boot(const struct node *n, uint32_t shard, struct raft_group_boot *boot);

/* Records that the shard may lack acknowledged entries that are now in the log of this healthy
 * replica. The second function returns true if `e` may be one of them, even after a restart. */
void reversion_suspect_log(struct shard *s);
bool reversion_suspects(const struct node *n, const struct entry *e);

/* Ends that suspicion when the replica is deleted, so that its successor does not inherit it. */
void reversion_forget_log(struct shard *s);

/* Returns the voters of a healthy replica's latest configuration that are not trusted. */
struct node_set reversion_unchecked_voters(const struct shard *s);

/* Sends the history to a newly connected node. It must precede all Raft messages. */
void reversion_peer_up(struct node *n, uint64_t peer);

/* Returns true if the Raft messages of `peer` may be handled. */
bool reversion_trusts(const struct node *n, uint64_t peer);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct reversion *reversion_create(struct node *n);

#endif
