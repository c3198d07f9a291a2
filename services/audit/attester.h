/* Attests that this node's replicas have destroyed the payloads of erased accounts.
 *
 * Once a replica's files reflect every deletion up to the latest RECORD_ERASE_COMMITTED, the node
 * signs that (base/proto/msglog.h) and appends it to the shard's log. One attestation covers all
 * earlier erasures. The node repeats it for each new signer set, so that one set is complete even
 * if replicas move meanwhile. Call the function from the node's event loop. */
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
	/* For the metric, in monotonic time: since when a due erasure has waited with this
	 * erasure_committed_end(), and since when the replica has been unable to attest. */
	struct erasure_wait {
		uint64_t committed_end, commit_since_ms, attest_since_ms;
	} waits[SHARDS_MAX];
	uint64_t longest_wait_ms; /* in the current round over the shards */
};

/* Checks a few shards. Call it periodically, with the node's cosigning key. */
void attester_tick(struct attester *a, const struct sign_key *key);

#endif
