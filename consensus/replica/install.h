/* Bringing up a replica that is behind the journals of all others, by a snapshot
 * (log-engine 9; bytes in log/store/snapshot.h).  Internal to consensus/.
 *
 *   leader                            follower
 *   lagging peer seen
 *   export (helper thread)
 *   OFFER manifest         ------->   wanted?  make the folder of incarnation n+1
 *                          <-------   GET file, place        (a window of them)
 *   DATA, at its rate      ------->   written as they come
 *                                     checked, synced        (helper thread)
 *                                     group deaf, INSTALL in the journal
 *                                     group and store closed, opened on n+1
 *                          <-------   append result: all below is matched
 *
 * The follower goes on as what it is until the INSTALL record: it votes, and its
 * journal stays true.  The core of raft is never told to install (decision 0003): a
 * replica that has installed is one that was started anew.  A broken link goes on
 * where it was; after a crash segments that lie there are not fetched again, and a
 * newer manifest uses those of the one before. */
#ifndef QUIPU_CONSENSUS_REPLICA_INSTALL_H
#define QUIPU_CONSENSUS_REPLICA_INSTALL_H

#include "consensus/shard/shard.h"

#define SNAP_CHUNK (256u << 10)	     /* bytes of one message */
#define SNAP_WINDOW (8 * SNAP_CHUNK) /* asked for and not here, per install */
#define SNAP_INSTALLS_MAX 4	     /* of one node at a time */
#define SNAP_ASKS_MAX 32	     /* questions without an answer, per install */

/* Types of messages between nodes; after it, little endian:
 *   OFFER  manifest
 *   GET    shard u32, manifest u64, file u32, length u32, place u64
 *   DATA   shard u32, manifest u64, file u32, place u64, bytes
 *   GONE   shard u32, manifest u64
 *   BAD    shard u32, manifest u64: what came is not what the manifest says */

struct node;

void snap_on_up(struct node *n, uint64_t peer);
/* The shard is about to change its folder: no checkpoint, no mark. */
bool install_holds(const struct shard *s);
/* What it is doing, for people; NULL: nothing. */
const char *install_state(const struct shard *s);
/* After a simulated crash or an orderly stop: no work is running. */
void snap_close(struct shard *s);
/* The replica goes.  true: nothing of both sides is left. */
bool snap_gone(struct shard *s);
/* What folders of earlier incarnations hold is removed, on the helper thread. */
void snap_clean(struct shard *s, uint32_t incarnation);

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
