/* Repairs a replica whose store is corrupt but whose journal is intact.
 *
 * The replica closes and asks its peers in turn for a snapshot. Any healthy replica may offer
 * one, and the transfer proceeds as in install.h. The corrupt files are moved to quarantine/.
 * The REPAIR_REQUEST message contains the shard (u32) and the lowest acceptable index (u64),
 * little-endian. That index is the journal's checkpoint index, since earlier entries may be
 * gone.
 *
 * Raft safety holds because the term, vote and entries are in the journal. The replica neither
 * votes nor acknowledges entries during the repair, and it keeps those acknowledged earlier. If
 * the snapshot ends inside the log, the log is retained (a REPAIR record). The log is discarded
 * (an INSTALL record) only if the snapshot covers all of it, or conflicts with it so that the
 * remainder can never commit.
 *
 * A replica with a corrupt journal may have lost votes or entries. It is replaced instead of
 * repaired (docs/decisions/0018). */
#ifndef QUIPU_CONSENSUS_REPLICA_REPAIR_H
#define QUIPU_CONSENSUS_REPLICA_REPAIR_H

#include "base/cluster/node_set.h"
#include "log/disk.h"

#include <stdint.h>

#define REPAIR_RETRY_MS 1000	    /* interval between requests to successive peers */
#define REPAIR_REQUEST_TTL_MS 10000 /* lifetime of a received request */
#define REPAIR_QUARANTINE_MAX 4	    /* shard directories kept in quarantine per node */

struct node;
struct shard;
struct cursor;
struct snap_manifest;
struct journal_req;

/* Advances the repair of a faulty replica: closes it, then requests a snapshot. Call
 * periodically. */
void repair_tick(struct shard *s, uint64_t now_ms);

/* Returns true if the faulty replica is closed and the snapshot is recent enough to repair it. */
bool repair_accepts_snapshot(const struct shard *s, const struct snap_manifest *m);

/* Fills in the journal request that activates directory `generation`. The caller sets the
 * callback. */
void repair_record(const struct shard *s, const struct snap_manifest *m, uint32_t generation,
		   struct journal_req *r);

/* Closes the Raft group and the store of a faulty replica once they are idle. Returns true if they
 * are closed. */
bool repair_try_close(struct shard *s);

/* Moves the files of a shard directory to quarantine/ID-SHARD-GENERATION-NAME, deletes the oldest
 * sets beyond REPAIR_QUARANTINE_MAX, and stores the new ID in *n. With is_conflict, it moves them
 * to CONFLICTS_DIR instead, and deletes nothing. Blocks, so call it on the helper thread. Returns 0
 * or a disk error. */
int repair_quarantine(struct disk *d, uint32_t shard, uint32_t generation, bool is_conflict,
		      unsigned *n, struct err *e);

/* Deletes the shard's files from quarantine/. Blocks, and returns 0 or a disk error. */
int repair_clear_quarantine(struct disk *d, uint32_t shard, struct err *e);

/* Returns the name of the current repair phase, or "" if the replica needs no repair. */
const char *repair_state(const struct shard *s);

/* Returns the peers that wait for a snapshot of this healthy replica.
 * The set is empty while a checkpoint is needed first. */
struct node_set repair_waiting_peers(struct shard *s, uint64_t now_ms);

/* Returns true if a waiting peer needs a newer checkpoint than the replica has. */
bool repair_needs_checkpoint(const struct shard *s);

/* Returns the lowest snapshot index that satisfies all waiting peers. */
uint64_t repair_min_index(const struct shard *s);

/* Removes `peer` from the waiting peers. */
void repair_on_offer_sent(struct shard *s, uint64_t peer);

/* Treats the local replica as corrupt and rebuilds it from a peer. Returns:
 *   0              the repair has started or was already running
 *   ERR_BUSY       the replica is giving up leadership or is otherwise busy; retry soon
 *   ERR_NOT_FOUND  there is no local replica
 *   ERR_INVALID    no peer is reachable, or the journal is corrupt */
int node_repair(struct node *n, uint32_t shard, struct err *e);

/* Declares a diverged local replica authoritative and restarts it (replica/consistency.h).
 * Returns 0, ERR_NOT_FOUND if there is no local replica, or ERR_INVALID if it has not diverged. */
int node_trust_replica(struct node *n, uint32_t shard, struct err *e);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct repairer *repairer_create(struct node *n);

#endif
