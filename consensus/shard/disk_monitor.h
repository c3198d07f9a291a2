/* Monitors the free space of the data directory, and exchanges pressure levels with the peers.
 *
 * A leader admits commands according to the median level of the shard's voters, so one full disk
 * does not block writes while a majority has space. A follower with a full disk stops appending and
 * catches up later. The DISK_PRESSURE message contains the sender's level as one byte. */
#ifndef QUIPU_CONSENSUS_SHARD_DISK_MONITOR_H
#define QUIPU_CONSENSUS_SHARD_DISK_MONITOR_H

#include "consensus/runtime/disk_pressure.h"

#include <stdint.h>

struct node;
struct shard;

struct disk_usage {
	enum disk_pressure level;
	uint64_t free_bytes, total_bytes;
};

/* Returns the result of the last poll of the local disk. */
const struct disk_usage *disk_monitor_usage(const struct node *n);

/* Return the pressure level of this node, of a peer, and of a majority of a shard's voters. */
enum disk_pressure disk_monitor_level(const struct node *n);
enum disk_pressure disk_monitor_peer_level(const struct node *n, uint64_t peer);
enum disk_pressure disk_monitor_shard_level(const struct shard *s);

/* Decides whether the leader of `s` accepts a command. Returns 0, ERR_NOSPACE if a majority of the
 * voters is too full, or ERR_BUSY if only the leader is; leadership will then move. */
int disk_monitor_admit(const struct shard *s, bool needs_space);

/* Accounts for written bytes, and polls early if the disk may be approaching the next level. */
void disk_monitor_count_write(struct node *n, uint64_t bytes);

/* Polls the disk if a poll is due. */
void disk_monitor_tick(struct node *n, uint64_t now_ms);

/* Sends the local level to a newly connected peer. */
void disk_monitor_peer_up(struct node *n, uint64_t peer);

/* Recomputes the level of each shard, for example after a peer has disconnected. */
void disk_monitor_update_shards(struct node *n);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct disk_monitor *disk_monitor_create(struct node *n);

#endif
