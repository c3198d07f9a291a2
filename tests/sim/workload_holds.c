/* Places and releases a hold, and checks holds and the progress of erasures.
 *
 * The hold is on the first account, which also sends to the account that is erased. It is in force
 * from when the metadata shard has recorded its distribution until its release is requested. */
#include "base/assert.h"
#include "consensus/fsm/erasure.h"
#include "consensus/fsm/policy.h"
#include "consensus/replica/conflict.h"
#include "consensus/shard/shard.h"
#include "log/store/files.h"
#include "services/account/account.h"
#include "services/audit/audit_fsm.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdio.h>

#define POLL_US 200000

static void on_changed(struct router_call *c, int status, const struct fsm_result *res)
{
	struct run *r = c->arg;

	if (!status && r->hold == HOLD_PLACING && !res->status)
		r->hold = HOLD_PLACED;
	else if (!status && r->hold == HOLD_RELEASING && res->status == ST_NOT_FOUND)
		r->hold = HOLD_NONE;
	router_free(c->router, c);
}

static void request_change(struct run *r, unsigned node, bool released)
{
	struct sim_node *sn = &r->cluster.nodes[node];
	struct router_call *c = router_alloc(&sn->route);
	struct buf hold = BUF_INIT;

	if (!c)
		return;
	hold_put(&hold, &(struct hold){ r->ids[0], "case", .released = released });
	c->cb = on_changed;
	c->arg = r;
	c->shard = 0;
	if (router_start(&sn->route, c,
			 account_hold(&(struct account_hold_request){ buf_bytes(&hold) }, NULL)))
		router_free(&sn->route, c);
	buf_release(&hold);
	sim_cluster_poll(&r->cluster, node);
}

static bool is_distributed(struct run *r, struct node *n)
{
	struct fsm *m = node_local_fsm(n, 0);

	return m && policy_holds(m, r->ids[0]) &&
	       policy_status(m).distributed == policy_status(m).version;
}

static void on_poll(void *arg)
{
	struct run *r = arg;
	unsigned node = 1 + (unsigned)rand_below(&r->rand, r->cluster.cfg.nodes);
	struct sim_node *sn = &r->cluster.nodes[node];

	if (r->over)
		return;
	sim_after(&r->cluster.sim, -1, POLL_US, on_poll, r);
	if (!sn->node || sn->stopping)
		return;
	/* A delayed retry can place the hold again. */
	if (r->hold == HOLD_NONE && is_distributed(r, sn->node))
		r->hold = HOLD_RELEASING;
	if (r->hold == HOLD_PLACED && is_distributed(r, sn->node)) {
		r->hold = HOLD_IN_FORCE;
		r->release_us = r->cluster.sim.now_us + rand_below(&r->rand, r->p.chaos_us);
	}
	if (r->hold == HOLD_IN_FORCE && r->cluster.sim.now_us >= r->release_us)
		r->hold = HOLD_RELEASING;
	if ((r->hold == HOLD_PLACING || r->hold == HOLD_RELEASING))
		request_change(r, node, r->hold == HOLD_RELEASING);
}

void hold_workload_start(struct run *r)
{
	if (!r->p.cluster.node.retention.enabled || r->p.cluster.seed % 3 == 0)
		return;
	r->hold = HOLD_PLACING;
	sim_after(&r->cluster.sim, -1, rand_below(&r->rand, r->p.chaos_us / 2), on_poll, r);
}

void hold_workload_check_deletion(struct run *r, const struct record_info *k, const char *action)
{
	if (r->hold != HOLD_IN_FORCE || record_is_permanent(k->kind))
		return;
	r->coverage.seen[COVER_DELETED_BESIDE_HOLD]++;
	if (k->key == r->ids[0] || k->sender == r->ids[0])
		run_fail(r, "shard %u: record %" PRIu64 " of the held account was %s", k->shard,
			 k->offset, action);
}

void hold_workload_check_record(struct run *r, const struct history *h, const struct record *rec)
{
	r->coverage.seen[COVER_ERASURE_DEFERRED] += rec->kind == RECORD_ERASE_DEFERRED;
	if (rec->kind != RECORD_ERASE_COMMITTED)
		return;
	r->coverage.seen[COVER_ERASURE_COMMITTED]++;
	for (const struct record_info *k = h->v + h->trim_logged; k < h->v + h->n; k++)
		if (k->key == rec->key && k->n && !k->redacted && !k->redaction_logged)
			run_fail(r, "shard %u: an erasure is committed without record %" PRIu64,
				 k->shard, k->offset);
}

/* A broken voter that has never announced its key must be replaced before the others attest. */
static bool waits_for_operator(struct run *r, struct node *n, struct fsm *m)
{
	unsigned last = r->cluster.cfg.nodes;
	uint64_t broken = net_sim_id(r->cluster.net, last);
	struct node_set voters = node_shard_voters(n, m->shard);
	struct msglog_signers set;

	if (conflict_files_exist(n))
		return true;
	if (!r->cluster.nodes[last].corrupt || !node_set_has(&voters, broken) ||
	    !audit_get_signers(m, &set))
		return false;
	for (unsigned i = 0; i < set.n; i++)
		if (set.signer[i].node == broken)
			return false;
	return true;
}

static bool has_finished_erasures(struct run *r, unsigned node, struct fsm *m)
{
	uint64_t end = erasure_committed_end(m);
	struct erasure erasure;
	unsigned due;

	if (erasure_list_due(m, 0, &erasure, 1, &due, NULL) || due)
		return false;
	return !end ||
	       (store_deletions_done(m->store, end) &&
		(!r->auditor || waits_for_operator(r, r->cluster.nodes[node].node, m) ||
		 audit_is_attested(m, (uint32_t)node_id(r->cluster.nodes[node].node), end, 0)));
}

bool hold_workload_converged(struct run *r)
{
	if (r->hold != HOLD_NONE)
		return false;
	for (unsigned i = 1; i <= r->cluster.cfg.nodes; i++) {
		struct sim_node *sn = &r->cluster.nodes[i];

		for (uint32_t shard = 0; !sn->corrupt && shard < node_shard_count(sn->node);
		     shard++) {
			struct fsm *m = node_local_fsm(sn->node, shard);

			if (m && (policy_held_keys(m).len || !has_finished_erasures(r, i, m)))
				return false;
		}
	}
	return true;
}

static bool check_erased(void *arg, const struct record *rec)
{
	struct run *r = arg;

	if (rec->key == r->erased && rec->n && !(rec->flags & RECORD_REDACTED))
		run_fail(r, "record %" PRIu64 " of the erased account has its payload",
			 rec->offset);
	return true;
}

struct file_check {
	struct run *run;
	struct fsm *fsm;
	const char *dir;
};

/* No compaction reaches a file that is not part of the log. */
static void check_file(void *arg, const char *name, bool)
{
	const struct file_check *c = arg;
	struct store_segment seg = { 0 };
	uint64_t base;
	uint32_t generation;

	if (sscanf(name, "%16" SCNx64 ".%" SCNu32, &base, &generation) != 2 ||
	    base >= erasure_committed_end(c->fsm))
		return;
	for (uint32_t i = 0; i < store_segments(c->fsm->store) && seg.end <= base; i++)
		store_segment_info(c->fsm->store, i, &seg);
	if (seg.base != base || seg.generation != generation)
		run_fail(c->run, "the stray file %s/%s has outlived an erasure", c->dir, name);
}

static void check_files(struct run *r, struct fsm *m)
{
	struct store_files files = store_files(m->store);
	char dir[48];

	snprintf(dir, sizeof dir, "%s/seg", files.dir);
	if (store_deletions_done(m->store, erasure_committed_end(m)))
		AZ(files.disk->ops->list(files.disk, dir, check_file,
					 &(struct file_check){ r, m, dir }, NULL));
}

void hold_workload_check_end(struct run *r)
{
	for (unsigned i = 1; r->erased && i <= r->cluster.cfg.nodes; i++) {
		struct sim_node *sn = &r->cluster.nodes[i];

		for (uint32_t shard = 0; !sn->corrupt && shard < node_shard_count(sn->node);
		     shard++) {
			struct fsm *m = node_local_fsm(sn->node, shard);

			/* The copies of a cancelled move are deleted without an erasure. */
			if (!m || !erasure_committed_end(m))
				continue;
			AZ(bucket_sim_read_log(&r->cluster.bucket, m->store, check_erased, r,
					       NULL));
			check_files(r, m);
		}
	}
}
