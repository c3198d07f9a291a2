/* Signs and proposes the attestations of erasures. See attester.h. */
#include "services/audit/attester.h"
#include "base/crypto/hash.h"
#include "base/minmax.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/fsm/erasure.h"
#include "consensus/replica/conflict.h"
#include "consensus/replica/install.h"
#include "consensus/replica/snapshot_sender.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard_set.h"
#include "consensus/tier/tier.h"
#include "services/audit/audit.h"
#include "services/audit/audit_fsm.h"

#include <string.h>

#define SHARDS_PER_TICK 4

/* A failed proposal is repeated when the shard is checked again. */
static void on_attested(void *arg, const struct audit_attest_response *res)
{
	struct attester *a = arg;

	if (a->starting)
		a->starting->has_started_round = !res->status;
	a->proposing = false;
}

/* A replica outside the set, such as a standby, may have received the payloads too. */
static bool signers_are_replicas(struct attester *a, uint32_t shard,
				 const struct msglog_signers *set)
{
	struct node_set voters = node_shard_voters(a->node, shard);

	for (unsigned i = 0; i < set->n; i++)
		if (!node_set_has(&voters, set->signer[i].node))
			return false;
	return raft_group_conf(node_shard(a->node, shard)->group)->n == set->n;
}

static bool is_member(const struct msglog_signers *set, uint64_t node, const struct sign_key *key)
{
	for (unsigned i = 0; i < set->n; i++)
		if (set->signer[i].node == node)
			return !memcmp(set->signer[i].key, key->public, SIGN_PUBLIC_LEN);
	return false;
}

/* Later erasures wait for the next purge, so that a stream of them cannot postpone this one. */
static void destroy_payloads(struct attester *a, struct fsm *m, uint64_t end)
{
	struct erasure_wait *wait = &a->waits[m->shard];

	if (wait->purge_mark && node_journal_is_purged(a->node, wait->purge_mark)) {
		wait->destroyed_end = wait->purging_end;
		wait->purge_mark = 0;
	}
	/* A deletion follows a checkpoint, so the payloads' entries are no longer queued. */
	if (!wait->purge_mark && wait->destroyed_end < end &&
	    tier_deletions_done(a->node, m->shard, end)) {
		uint64_t chunks_sent = snapshot_sender_chunks(a->node, m->shard);

		wait->has_started_round &= chunks_sent == wait->chunks_sent;
		wait->chunks_sent = chunks_sent;
		wait->purging_end = end;
		wait->purge_mark = node_request_journal_purge(a->node);
	}
}

/* The files in CONFLICTS_DIR, and the segments of a log that was reverted, may be the only copy of
 * acknowledged messages, so an erasure does not delete them. */
static int check_other_copies(struct attester *a, struct fsm *m, const struct msglog_signers *set,
			      struct err *e)
{
	if (conflict_files_exist(a->node))
		return err_set(e, ERR_EXISTS, CONFLICTS_DIR "/ has files");
	if (!signers_are_replicas(a, m->shard, set))
		return err_set(e, ERR_EXISTS, "the shard's replicas differ from its signers");
	return store_check_strays(m->store, e);
}

/* Returns true if the replica may attest an incomplete erasure whose payloads it has destroyed. */
static bool prepare_attestation(struct attester *a, struct fsm *m, const struct msglog_signers *set)
{
	struct erasure_wait *wait = &a->waits[m->shard];
	struct err e = { 0 };
	bool withheld = check_other_copies(a, m, set, &e);
	uint64_t hash = withheld ? xxh3(e.msg, strlen(e.msg)) : 0;

	if (withheld && hash != wait->withheld_hash)
		log_event(LOG_WARN, "attestation_withheld", "shard=%u error=%s", m->shard,
			  log_quote(e.msg));
	wait->withheld_hash = hash;
	return install_clear_leftovers(a->node, m->shard) && !withheld;
}

/* Returns false if the replica has payloads to destroy first. */
static bool attest_if_due(struct attester *a, struct fsm *m, const struct sign_key *key)
{
	struct erasure_wait *wait = &a->waits[m->shard];
	uint32_t node = (uint32_t)node_id(a->node);
	uint64_t end = erasure_committed_end(m), round, size;
	struct audit_attest_request req = { 0 };
	struct buf note = BUF_INIT;
	struct msglog_signers set;

	if (!end)
		return true;
	round = audit_attestation_round(m);
	if (audit_is_attested(m, node, end, round) || !audit_get_signers(m, &set) ||
	    !is_member(&set, node, key))
		return true;
	destroy_payloads(a, m, end);
	size = wait->destroyed_end;
	if (!size || audit_is_attested(m, node, size, round))
		return false;
	/* The repetition of a complete erasure leaves the files that were set aside since. */
	if (size > audit_erased_end(m)) {
		if (!prepare_attestation(a, m, &set))
			return false;
		req.starts_round = !wait->has_started_round;
	}
	msglog_attestation_put(&note, &set, size, round + req.starts_round, node, key,
			       clock_wall_ms(node_env(a->node)->clock) / 1000);
	req.attestation = buf_bytes(&note);
	a->proposing = true;
	a->starting = req.starts_round ? wait : NULL;
	service_start(node_client(a->node), m->shard, audit_attest(&req, on_attested), a, &a->call);
	buf_release(&note);
	return true;
}

static void check_shard(struct attester *a, struct fsm *m, const struct sign_key *key)
{
	struct erasure_wait *wait = &a->waits[m->shard];
	uint64_t now_ms = node_now_ms(a->node), end = erasure_committed_end(m);
	struct erasure erasure;
	unsigned due = 0;

	erasure_list_due(m, 0, &erasure, 1, &due, NULL);
	if (!due || end != wait->committed_end || !wait->commit_since_ms)
		wait->commit_since_ms = now_ms;
	wait->committed_end = end;
	if (attest_if_due(a, m, key) || !wait->attest_since_ms)
		wait->attest_since_ms = now_ms;
	a->longest_wait_ms = max_u64(
		a->longest_wait_ms, now_ms - min_u64(wait->commit_since_ms, wait->attest_since_ms));
}

void attester_forget(struct attester *a, uint32_t shard)
{
	a->waits[shard] = (struct erasure_wait){ 0 };
	if (a->starting == &a->waits[shard])
		a->starting = NULL;
}

void attester_tick(struct attester *a, const struct sign_key *key)
{
	for (unsigned i = 0; i < SHARDS_PER_TICK && !a->proposing; i++) {
		struct fsm *m = node_local_fsm(a->node, a->next_shard);

		if (m)
			check_shard(a, m, key);
		else
			attester_forget(a, a->next_shard);
		if (++a->next_shard < node_shard_count(a->node))
			continue;
		metric_set(M_ERASURE_STALLED, a->longest_wait_ms / 1000);
		a->next_shard = 0;
		a->longest_wait_ms = 0;
		return;
	}
}
