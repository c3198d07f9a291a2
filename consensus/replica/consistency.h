/* Online consistency check, which compares the hashes of a shard's replicas at one applied
 * index.
 *
 * The leader requests the hashes at its last log index. Each replica responds when it has
 * applied exactly that entry. A replica normally cannot be further ahead, because later entries
 * follow the request on the same connection. The leader evaluates the responses once all have
 * arrived or the timeout has expired, and ignores replicas that did not respond.
 *
 * A replica that differs from a majority of the voters, even the leader, is treated as corrupt
 * and repaired. If no majority can agree, the replicas have diverged: they all stop until an
 * operator chooses the authoritative one with node_trust_replica(). */
#ifndef QUIPU_CONSENSUS_REPLICA_CONSISTENCY_H
#define QUIPU_CONSENSUS_REPLICA_CONSISTENCY_H

#include "base/codec/schema.h"
#include "base/list.h"
#include "consensus/raft/raft_group.h"
#include "log/store/store.h"

#define CONSISTENCY_TIMEOUT_MS 5000
#define CONSISTENCY_ATTEMPTS 4	     /* attempts if a replica has already passed the index */
#define CONSISTENCY_REQUESTERS_MAX 8 /* requests that can share one check */

/* Peer messages, little-endian, after the type byte. `run` is the ID of the check.
 *   HASH_REQUEST     shard u32, run u64, index u64
 *   HASH_RESPONSE    struct consistency_hashes
 *   HASH_MISMATCH    shard u32, run u64, verdict u8 (below)
 *   VERIFY_REQUEST   request ID u64, shard u32; asks the leader to run a check
 *   VERIFY_RESPONSE  request ID u64, status i32, struct consistency_result */
enum consistency_verdict {
	CONSISTENCY_DIFFERS = 1,  /* the replica differs from the majority */
	CONSISTENCY_DIVERGED = 2, /* no majority agrees */
};

#define TABLE "consensus/replica/consistency.tbl"
#include "base/codec/schema_declare.inc"

/* The responses collected during one check. */
struct consistency_poll {
	unsigned n;
	struct consistency_response {
		uint64_t id;
		bool voter, responded;
		struct store_roots roots;
	} replicas[RAFT_GROUP_MEMBERS_MAX];
};

/* Determines which replicas agree with the majority. Has no side effects, and leaves out->index
 * 0. */
void consistency_evaluate(const struct consistency_poll *p, struct consistency_result *out);

struct node;
struct shard;

/* Call after each applied entry. Sends the hashes if a check waits for `index`. */
void consistency_on_applied(struct shard *s, uint64_t index);

/* Abandons the shard's check because its Raft group is closing. */
void consistency_cancel(struct shard *s);

/* Returns the ID of the last check that this node started. Used by tests. */
uint64_t consistency_last_started(const struct node *n);

/* Returns the ID of the last check to which the replica responded. Used by tests. */
uint64_t consistency_last_reported(const struct shard *s);

/* A request for an immediate consistency check of a shard, which any node can submit.
 * The caller keeps it valid until its callback has run, once, from node_poll(). Status:
 *   0              `r` has the result; replicas that differ are being stopped
 *   ERR_NOT_LEADER, ERR_UNAVAILABLE, ERR_BUSY
 *                  the check did not complete; retry soon
 *   ERR_TIMEOUT    the leader did not respond
 *   ERR_NOT_FOUND  the shard does not exist */
struct node_verify {
	void (*cb)(struct node_verify *v, int status, const struct consistency_result *r);
	void *arg;
	void *priv;
};
void node_verify(struct node *n, uint32_t shard, struct node_verify *v);
void node_verify_cancel(struct node *n, struct node_verify *v);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct consistency_checker *consistency_checker_create(struct node *n);

#endif
