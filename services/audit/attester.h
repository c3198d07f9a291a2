/* Attests that this node's replicas have destroyed the payloads of erased accounts.
 *
 * Once a replica's segments reflect every deletion up to a RECORD_ERASE_COMMITTED, the node purges
 * its journal, and deletes its other files of the shard. It then signs an attestation
 * (base/proto/msglog.h) and appends it to the shard's log. One attestation covers all earlier
 * erasures. The node repeats it in each new round, because an erasure is complete only when all
 * signers have attested it in one round. After a restart, it purges the journal again.
 *
 * Each signer set starts a round. So does the next attestation of a replica that may have sent a
 * snapshot, because the snapshot can return the payloads to a replica that has attested.
 *
 * Call the functions from the node's event loop. */
#ifndef QUIPU_SERVICES_AUDIT_ATTESTER_H
#define QUIPU_SERVICES_AUDIT_ATTESTER_H

#include "base/cluster/limits.h"
#include "base/crypto/sign.h"
#include "services/client.h"

struct node;

/* The owner zeroes the struct, sets `node`, and keeps it until the node closes. */
struct attester {
	struct node *node;

	/* Private. */
	uint32_t next_shard;
	struct service_call call;
	bool proposing;
	struct erasure_wait *starting; /* of the shard in which `call` starts a round, or NULL */
	struct erasure_wait {
		/* Values of erasure_committed_end(): the one up to which the payloads are
		 * destroyed, and the one for which that is true once `purge_mark` is reached. */
		uint64_t destroyed_end, purging_end;
		uint64_t purge_mark;	/* 0 unless the replica waits for a purge */
		uint64_t withheld_hash; /* of the cause that was logged last, or 0 */
		/* snapshot_sender_chunks() at the start of the latest purge, and whether this
		 * replica has started a round since that value changed or since it opened. */
		uint64_t chunks_sent;
		bool has_started_round;
		/* For the metric, in monotonic time: since when a due erasure has waited with this
		 * erasure_committed_end(), and since when the replica has been unable to attest. */
		uint64_t committed_end, commit_since_ms, attest_since_ms;
	} waits[SHARDS_MAX];
	uint64_t longest_wait_ms; /* in the current pass over the shards */
};

/* Checks a few shards. Call it periodically, with the node's cosigning key. */
void attester_tick(struct attester *a, const struct sign_key *key);

/* Reports that the replica is closing. Its successor may receive the payloads again. */
void attester_forget(struct attester *a, uint32_t shard);

#endif
