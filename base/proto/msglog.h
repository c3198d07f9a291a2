/* The signed statements about a shard's message log, and the rules by which a verifier accepts
 * them (docs/decisions/0041-signed-message-log.md). All are C2SP notes (base/crypto/note.h).
 *
 * A checkpoint commits to the first `size` records of a shard. Its origin is
 *
 *   quipu/CLUSTER/messages/EPOCH/SHARD-of-SHARDS
 *
 * SHARDS is the cluster's initial shard count, so it does not exceed the number of an added shard.
 *
 * A checkpoint has a cosignature from a majority of the replicas, each of which computed the root
 * itself. The checkpoint also has, by the log key (the setting transparency.key), an
 * ordinary signature under the name of its origin, which outside witnesses check.
 *
 * A signer set lists the keys of those replicas. The sets of a shard form a hash chain:
 *
 *   quipu/CLUSTER/signers/EPOCH/SHARD-of-SHARDS
 *   VERSION             from 1; increases by one, also across epochs
 *   PREVIOUS            SHA-256 of the text of the previous version; zeros for version 1
 *   node ID BASE64KEY   one line per replica, in ascending order
 *   added COUNT         shard 0 only: the added shards that the chain has pinned so far, if any
 *   pin VERSION HASH    shard 0 only: a signer set of each shard that this version adds to COUNT
 *
 * A set is endorsed if at least half of the previous set has cosigned it. A verifier starts from
 * the set that its trust file pins, moves forward only through endorsed sets, and moves backward
 * through the hashes. A set is unendorsed if most of the previous keys were lost, as after a
 * restore onto new machines; verifiers then need a new trust file.
 *
 * The pins let a verifier trust the shards that were added after its trust file was written, and
 * notice a source that omits them (docs/decisions/0049-proofs-across-slot-moves.md).
 *
 * An attestation is a note that one replica cosigns. It states that the replica's segment files and
 * its node's journal files no longer contain the payloads of the erasures that the first SIZE
 * records of the log have committed:
 *
 *   quipu/CLUSTER/erased/EPOCH/SHARD-of-SHARDS
 *   SIZE
 *   HASH                of the signer set to which the replica belongs, in base64
 *   VERSION             of that set
 *   ROUND               increases whenever the earlier attestations cease to count
 *
 * An erasure is complete when all members of a set have attested it in one round.
 *
 * The functions keep no state and are thread-safe. */
#ifndef QUIPU_BASE_PROTO_MSGLOG_H
#define QUIPU_BASE_PROTO_MSGLOG_H

#include "base/crypto/note.h"

#define MSGLOG_SHARDS_MAX 16384
#define MSGLOG_SIGNERS_MAX 16
#define MSGLOG_WITNESSES_MAX 16
#define MSGLOG_PINS_MAX 16 /* pins of added shards in one signer set */

/* Identifies the log of one shard in one cluster epoch. */
struct msglog_id {
	uint8_t cluster[16];
	uint32_t epoch; /* Changes with each restore or unsafe recovery. */
	uint32_t shard;
	uint32_t shards; /* The initial shard count. */
};

/* Writes the origin of the log's checkpoints. */
void msglog_origin(char out[NOTE_NAME_MAX], const struct msglog_id *id);
/* Returns the key with which the cluster's log key signs the checkpoints of this log. */
struct note_key msglog_log_key(const struct msglog_id *id, const uint8_t public[SIGN_PUBLIC_LEN]);
/* Returns the cosigning key of a node. Its name is quipu/CLUSTER/node/ID. */
struct note_key msglog_node_key(const uint8_t cluster[16], unsigned node,
				const uint8_t public[SIGN_PUBLIC_LEN]);

/* ---- Signer sets ------------------------------------------------------------------------- */

/* Identifies one signer set of a shard. */
struct msglog_pin {
	uint64_t version;
	tlog_hash hash;
};

struct msglog_signers {
	struct msglog_id id;
	uint64_t version;
	tlog_hash previous;
	tlog_hash hash; /* SHA-256 of the text, without signatures. */
	unsigned n;	/* 1 to MSGLOG_SIGNERS_MAX. */
	struct msglog_signer {
		uint16_t node;
		uint8_t key[SIGN_PUBLIC_LEN];
	} signer[MSGLOG_SIGNERS_MAX];
	uint32_t added, n_pins;
	struct msglog_pin pins[MSGLOG_PINS_MAX]; /* Of the last n_pins of the added shards. */
};

/* Returns the number of shards whose existence a signer set attests. */
static inline uint32_t msglog_signed_shards(const struct msglog_signers *set)
{
	return set->id.shards + set->added;
}

/* Appends the text of a signer set, without the empty line, and sets set->hash. */
void msglog_signers_put(struct buf *out, struct msglog_signers *set);
/* Parses a signer set without verifying it. Returns 0 or ERR_FORMAT. */
int msglog_signers_parse(struct msglog_signers *set, const void *p, size_t n, struct err *e);

/* Returns how many members of `set` must endorse its successor. Half is enough, because a set has
 * an even size while a replica is moved, and the removed replica can no longer sign. */
static inline unsigned msglog_endorsements_needed(const struct msglog_signers *set)
{
	return (set->n + 1) / 2;
}

/* ---- Attestations ------------------------------------------------------------------------ */

/* Appends the attestation of `node`, a member of `set`. time_s is Unix time. */
void msglog_attestation_put(struct buf *out, const struct msglog_signers *set, uint64_t size,
			    uint64_t round, unsigned node, const struct sign_key *key,
			    uint64_t time_s);

struct msglog_attestation {
	struct note note; /* Points into the input. Its `root` is the hash of the signer set. */
	uint64_t signers_version, round;
	/* Set by msglog_attestation_verify(): */
	unsigned member; /* The signer's index in the set. */
	uint64_t time_s;
};

/* Parses an attestation without verifying it. Returns 0 or ERR_FORMAT. */
int msglog_attestation_parse(struct msglog_attestation *a, const void *p, size_t n, struct err *e);
/* Verifies that the attestation names `set`, and that a member has signed it. Returns 0 or
 * ERR_SIGNATURE. */
int msglog_attestation_verify(struct msglog_attestation *a, const struct msglog_signers *set,
			      struct err *e);

/* ---- Trust files ------------------------------------------------------------------------- */

/* The cluster's public keys, which an auditor obtains once over a trusted channel. In the file,
 * empty lines and lines that start with # are ignored:
 *
 *   quipu-trust/v1
 *   cluster HEX
 *   shards N                    the shard count when the file was written
 *   log-key BASE64              optional
 *   quorum N                    the least number of cosignatures, even if a signer set shrinks
 *   witness VERIFIER_KEY        optional, repeatable
 *   witness-quorum N            required if witnesses are listed; may be 0
 *   signers SHARD VERSION HASH  one line per shard; HASH is base64 */
struct msglog_trust {
	uint8_t cluster[16];
	uint32_t shards;
	bool has_log_key;
	uint8_t log_key[SIGN_PUBLIC_LEN];
	unsigned quorum;
	struct msglog_pin *pins; /* One per shard, allocated with malloc(). */
	unsigned n_witnesses, witness_quorum;
	struct note_key witnesses[MSGLOG_WITNESSES_MAX];
};

void msglog_trust_put(struct buf *out, const struct msglog_trust *trust);
/* Returns 0, or ERR_FORMAT with the line number. On success, call msglog_trust_release(). */
int msglog_trust_parse(struct msglog_trust *trust, const void *p, size_t n, struct err *e);
void msglog_trust_release(struct msglog_trust *trust);

/* ---- Verification ------------------------------------------------------------------------ */

/* Appends version `version` of the shard's signer set to `out`. Returns 0 or an error. */
typedef int msglog_fetch_signers(void *arg, uint64_t version, struct buf *out, struct err *e);

/* Obtains version `version` of the signer set of `shard`, and verifies that it is on one chain
 * with `pin`. `pin` is the shard's pin in `trust`, or a set that was verified earlier. Returns 0,
 * the error of fetch(), ERR_FORMAT, or ERR_SIGNATURE. */
int msglog_signers_verify(struct msglog_signers *set, const struct msglog_trust *trust,
			  uint32_t shard, const struct msglog_pin *pin, uint64_t version,
			  msglog_fetch_signers *fetch, void *arg, struct err *e);

/* Adds to `trust` the shards that it lacks and that the chain of shard 0 has pinned. `verified` is
 * a verified signer set of shard 0, and fetch() reads its predecessors. May reallocate trust->pins.
 * Returns like msglog_signers_verify(); after an error, no shard has been added. */
int msglog_trust_extend(struct msglog_trust *trust, const struct msglog_signers *verified,
			msglog_fetch_signers *fetch, void *arg, struct err *e);

struct msglog_checkpoint {
	struct msglog_id id;
	uint64_t size;
	tlog_hash root;
	/* Set by msglog_checkpoint_verify(): */
	uint64_t time_s;		  /* Unix time of the earliest cosignature. */
	unsigned cosignatures, witnesses; /* Valid signatures of replicas and trusted witnesses. */
};

/* Parses a checkpoint without verifying it. Returns 0 or ERR_FORMAT. */
int msglog_checkpoint_parse(struct msglog_checkpoint *c, const void *p, size_t n, struct err *e);

/* Parses a checkpoint, and verifies that it belongs to the log of `set`, has the signature of the
 * log key if `trust` has one, and has cosignatures from a majority of `set`, but at least
 * trust->quorum. The caller compares c->witnesses with trust->witness_quorum. Returns 0,
 * ERR_FORMAT or ERR_SIGNATURE. */
int msglog_checkpoint_verify(struct msglog_checkpoint *c, const void *p, size_t n,
			     const struct msglog_trust *trust, const struct msglog_signers *set,
			     struct err *e);

/* Returns the number of members of `set` that have cosigned `note`. Lowers *time_s, if not NULL,
 * to the earliest of their timestamps. */
unsigned msglog_count_cosignatures(const struct note *note, const struct msglog_signers *set,
				   uint64_t *time_s);

#endif
