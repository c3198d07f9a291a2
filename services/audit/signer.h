/* Produces the signed checkpoints of the message log (base/proto/msglog.h).
 *
 * When a shard's log has grown, its leader starts a round:
 *
 *   1. The leader sends the size of the log to the voters.
 *   2. Each voter, once it has applied that many records, computes the root from its own tree and
 *      returns a cosignature. The request has no root, so a voter cannot sign the leader's.
 *   3. The leader verifies the cosignatures, and proposes the checkpoint once it has a majority.
 *
 * Only committed records are signed, so two checkpoints of one epoch never conflict, whichever
 * leaders collected them. An idle shard sends and writes nothing, unless a signed cut (cut.h) asks
 * it for a new checkpoint.
 *
 * The timestamp of a cosignature is never later than the first record that the voter has and the
 * checkpoint lacks. Auditors therefore read it as the time up to which the checkpoint is complete.
 *
 * If the voters, their keys or the epoch differ from the stored signer set, the round also
 * collects endorsements of a new set. Each voter derives that set from its own Raft configuration
 * and from the keys that the other nodes announced to it directly.
 *
 * Shard 0 also changes its set to pin the sets of added shards (shard_pins.h).
 *
 * Peer messages, little-endian, after the type byte:
 *   SIGNER_KEYS      key[32], previous key[32], whether the sender needs the peer's keys u8
 *   COSIGN_REQUEST   shard u32, size u64, hash of the new signer set[32] (zeros if none)
 *   COSIGN_RESPONSE  shard u32, size u64, set hash[32], signature lines of the checkpoint (with a
 *                    varint length), signature line of the set
 *
 * Call every function from the node's event loop. */
#ifndef QUIPU_SERVICES_AUDIT_SIGNER_H
#define QUIPU_SERVICES_AUDIT_SIGNER_H

#include "base/crypto/sign.h"

struct node;
struct audit_signer;

struct audit_signer_config {
	/* This node's cosigning key, and the one that it had before the last rotation, which
	 * endorses the change. Without a rotation the two are equal. */
	struct sign_key key, previous_key;
	struct sign_key log_key;    /* the same on all nodes */
	uint64_t interval_ms;	    /* between the rounds of a shard; 0 starts no rounds */
	uint64_t hash_retention_ms; /* lifetime of the leaf hashes of trimmed records; 0: forever */
};

/* Starts the signer, before the node's event loop runs. `cfg` is copied. node_close() frees it. */
struct audit_signer *audit_signer_start(struct node *node, const struct audit_signer_config *cfg);

/* Replaces the configuration, for example to rotate the key. */
void audit_signer_configure(struct audit_signer *signer, const struct audit_signer_config *cfg);

/* Returns true if the signer set of a local replica still lists the previous key. Rotating again
 * would then discard a key that has yet to endorse its successor. */
bool audit_signer_needs_previous_key(const struct audit_signer *signer);

#endif
