/* Signs and proposes the attestations of erasures. See attester.h. */
#include "services/audit/attester.h"
#include "consensus/fsm/erasure.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard_set.h"
#include "services/audit/audit.h"
#include "services/audit/audit_fsm.h"

#include <string.h>

#define SHARDS_PER_TICK 4

/* A failed proposal is repeated when the shard is checked again. */
static void on_attested(void *arg, const struct audit_attest_response *res)
{
	(void)res;
	((struct attester *)arg)->proposing = false;
}

static bool is_member(const struct msglog_signers *set, uint64_t node, const struct sign_key *key)
{
	for (unsigned i = 0; i < set->n; i++)
		if (set->signer[i].node == node)
			return !memcmp(set->signer[i].key, key->public, SIGN_PUBLIC_LEN);
	return false;
}

static void attest_if_due(struct attester *a, struct fsm *m, const struct sign_key *key)
{
	uint32_t node = (uint32_t)node_id(a->node);
	uint64_t size = erasure_committed_end(m);
	struct buf note = BUF_INIT;
	struct msglog_signers set;

	if (!size || audit_is_attested(m, node, size, audit_get_state(m).signers_version) ||
	    !audit_get_signers(m, &set) || !is_member(&set, node, key) ||
	    !store_deletions_done(m->store, size))
		return;
	msglog_attestation_put(&note, &set, size, node, key,
			       clock_wall_ms(node_env(a->node)->clock) / 1000);
	a->proposing = true;
	service_start(
		node_client(a->node), m->shard,
		audit_attest(&(struct audit_attest_request){ node, buf_bytes(&note) }, on_attested),
		a, &a->call);
	buf_release(&note);
}

void attester_tick(struct attester *a, const struct sign_key *key)
{
	uint32_t shards = node_shard_count(a->node);

	for (unsigned i = 0; i < SHARDS_PER_TICK && i < shards && !a->proposing; i++) {
		struct fsm *m = node_local_fsm(a->node, a->next_shard++ % shards);

		if (m)
			attest_if_due(a, m, key);
	}
}
