/* Pins the disk ID of each peer, which is the random ID of its data directory. A node that lost its
 * disk has also lost its Raft votes and entries, so it must not return under its old identity.
 *
 * A peer's disk ID is recorded before its first connection is accepted. Any other disk is
 * rejected until an operator approves a replacement, which must join with empty replicas. If a
 * peer rejects the disk of a bootstrap node (one of the cluster's original nodes), that node
 * rejects all peers from then on, so that two wiped nodes cannot form a quorum.
 *
 * The state is mirrored in the files `peers.meta` and `peers.meta.2`. Writes are rare and
 * synchronous. The functions are not thread-safe. */
#ifndef QUIPU_CONSENSUS_TRANSPORT_PEER_DISKS_H
#define QUIPU_CONSENSUS_TRANSPORT_PEER_DISKS_H

#include "consensus/transport/peer.h"
#include "log/disk.h"
#include "log/meta/node_meta.h"

#define PEER_DISKS_ROWS_OFFSET 64u /* byte offset of the first row */
#define PEER_DISKS_ROW_SIZE 32u
/* The file grows by this many rows at a time, so that most saves need no new disk space. */
#define PEER_DISKS_ROWS_STEP 64u
#define PEER_DISKS_SIZE(rows) (PEER_DISKS_ROWS_OFFSET + PEER_DISKS_ROW_SIZE * (rows) + 8)
#define PEER_DISKS_SIZE_MAX PEER_DISKS_SIZE(NODE_ID_LIMIT)

struct peer_disk {
	uint8_t disk_id[16];
	bool seen;	  /* disk_id and joined are valid */
	bool joined;	  /* the disk joined after the cluster was created */
	bool replaceable; /* the next disk that joins replaces this one */
	uint64_t serial;  /* of the last call to peer_disks_approve() */
};

struct peer_disks {
	struct disk *disk;
	uint64_t self;		  /* this node's ID */
	uint64_t bootstrap_nodes; /* one bit per node ID, or 0 on a node that joined */
	uint8_t cluster_id[16];
	uint64_t seq;	      /* incremented by each save */
	uint64_t rejected_by; /* a peer that rejected this node's disk, or 0 */
	struct peer_disk peers[NODE_ID_LIMIT];
};

/* Loads the file and repairs a corrupt copy. Creates the file if the directory has no data yet.
 * Returns 0, ERR_CORRUPT if both copies are unusable, ERR_CONFIG if they belong
 * to another node, or a disk error. */
int peer_disks_open(struct peer_disks *disks, struct disk *disk, const struct nodemeta *m,
		    struct err *e);

/* Checks whether peer `id` may connect with this disk. Returns 0, ERR_PERM if not, or
 * ERR_FAULTY if this node's own disk was rejected. */
int peer_disks_check(const struct peer_disks *disks, uint64_t id, const uint8_t disk_id[16],
		     bool joined, struct err *e);

/* Checks the disk as peer_disks_check() does, and records it durably if it is new. */
int peer_disks_admit(struct peer_disks *disks, uint64_t id, const uint8_t disk_id[16], bool joined,
		     struct err *e);

/* Records that peer `by` rejected this node's disk. Returns true if this node must now reject
 * all peers. */
bool peer_disks_on_rejected(struct peer_disks *disks, uint64_t by);

/* Approves a replacement disk for node `id`, or the next disk that joins if disk_id is NULL.
 * Serials start at 1, and an approval whose serial is not the highest so far is ignored.
 * Returns 0, ERR_INVALID or a disk error. */
int peer_disks_approve(struct peer_disks *disks, uint64_t id, const uint8_t disk_id[16],
		       uint64_t serial, struct err *e);

/* Records a disk ID from the cluster's node table, unless one is already known. Returns 0 or a
 * disk error. */
int peer_disks_learn(struct peer_disks *disks, uint64_t id, const uint8_t disk_id[16], bool joined,
		     struct err *e);

/* Returns the admission callbacks for the transport. */
struct peer_admission peer_disks_admission(struct peer_disks *disks);

extern const struct mirrored_format peer_disks_file;
/* Rewrites both copies from memory. */
int peer_disks_save(struct peer_disks *disks, struct err *e);

/* Returns the number of bytes written, at most PEER_DISKS_SIZE_MAX. */
size_t peer_disks_encode(const struct peer_disks *disks, uint8_t *out);

/* Decodes one copy, leaving `disk` and `bootstrap_nodes` unchanged. Returns 0, ERR_FORMAT,
 * ERR_CHECKSUM, or ERR_VERSION. */
int peer_disks_decode(struct peer_disks *disks, const uint8_t *p, size_t n, struct err *e);

#endif
