/* Runs the checkpoint signer on every node, rotates its keys, and audits the result. Every stored
 * checkpoint must have valid signatures, extend the previous one, and prove the records that the
 * replica serves. At the end, every record must be under a checkpoint, and shard 0 must have
 * pinned a signer set of every added shard. */
#include "base/alloc.h"
#include "consensus/runtime/node_core.h"
#include "log/segment/frame.h"
#include "services/audit/audit.h"
#include "services/audit/audit_fsm.h"
#include "services/audit/signer.h"
#include "services/service.h"
#include "tests/lib/fsm_driver.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define ROTATION_ODDS 16 /* one in this many checkpoints is followed by a key rotation */

struct auditor {
	struct audit_signer *signers[SIM_NODES_MAX + 1];
	unsigned rotations[SIM_NODES_MAX + 1];
	uint64_t applied[SIM_NODES_MAX + 1][RUN_SHARDS_MAX];
	struct msglog_trust trust;
	struct msglog_pin pins[RUN_SHARDS_MAX];
	struct msglog_checkpoint verified[RUN_SHARDS_MAX];
	struct buf response;
};

static struct sign_key make_key(unsigned node, unsigned rotation)
{
	uint8_t seed[SIGN_SEED_LEN] = { (uint8_t)node };
	struct sign_key key;

	put_u32(seed + 1, rotation);
	sign_key_from_seed(&key, seed);
	return key;
}

static struct audit_signer_config signer_config(const struct auditor *a, unsigned node)
{
	unsigned n = a->rotations[node];

	return (struct audit_signer_config){ .key = make_key(node, n),
					     .previous_key = make_key(node, n ? n - 1 : 0),
					     .log_key = make_key(0, 0),
					     .interval_ms = 1000 };
}

void auditor_init(struct run *r)
{
	struct auditor *a = r->auditor = xcalloc(1, sizeof *a);

	a->trust = (struct msglog_trust){ .shards = r->p.cluster.node.shards,
					  .has_log_key = true,
					  .quorum = 1 };
	memcpy(a->trust.cluster, r->p.cluster.node.cluster_id, 16);
	memcpy(a->trust.log_key, make_key(0, 0).public, SIGN_PUBLIC_LEN);
}

void auditor_release(struct run *r)
{
	buf_release(&r->auditor->response);
	msglog_trust_release(&r->auditor->trust);
	free(r->auditor);
}

void auditor_node_started(struct run *r, unsigned node)
{
	struct audit_signer_config cfg = signer_config(r->auditor, node);

	r->auditor->signers[node] = audit_signer_start(r->cluster.nodes[node].node, &cfg);
}

/* Replaces `out` with the data of a response, unless the query has failed. */
static int take_data(int status, struct bytes data, struct buf *out, struct err *e)
{
	buf_clear(out);
	buf_put(out, data.data, data.len);
	return status ? err_set(e, status < 0 ? status : ERR_INVALID, "a query has status %d",
				status) :
			0;
}

static int fetch_signers(void *m, uint64_t version, struct buf *out, struct err *e)
{
	struct audit_read_signers_response res = READ(m, audit_read_signers, version);

	return take_data(res.status, res.note, out, e);
}

static void pin_set(struct msglog_pin *pin, const struct msglog_signers *set)
{
	pin->version = set->version;
	memcpy(pin->hash, set->hash, SHA256_LEN);
}

static int verify_signatures(struct run *r, struct fsm *m, struct msglog_checkpoint *c,
			     struct err *e)
{
	struct auditor *a = r->auditor;
	struct msglog_pin *pin = &a->pins[m->shard];
	struct msglog_signers stored, set;
	struct cursor note;
	int rv;

	audit_get_signers(m, &stored);
	if (!pin->version)
		pin_set(pin, &stored);
	rv = msglog_signers_verify(&set, &a->trust, m->shard, pin, stored.version, fetch_signers, m,
				   e);
	if (rv)
		return rv;
	r->coverage.seen[COVER_SIGNERS] += set.version - pin->version;
	pin_set(pin, &set);
	note = audit_get_checkpoint(m);
	return msglog_checkpoint_verify(c, note.p, cursor_left(&note), &a->trust, &set, e);
}

static int verify_records(struct auditor *a, struct fsm *m, uint64_t from,
			  const struct msglog_checkpoint *c, struct err *e)
{
	static tlog_hash leaves[64];
	struct audit_page page;
	struct record record;

	for (; from < c->size; from += page.count) {
		struct audit_read_records_response res = READ(m, audit_read_records, from, c->size,
							      .count = 64);
		int rv = take_data(res.status, res.page, &a->response, e);

		if (rv || audit_page_get(&page, a->response.data, a->response.len, e))
			return e->code;
		while (audit_page_next(&page, &record) == 1)
			record_leaf_hash(&record, leaves[record.offset - from]);
		if (!tlog_verify_range(leaves, from, page.n_read, c->size, c->root, page.proof,
				       page.n_proof))
			return err_set(e, ERR_SIGNATURE, "the page at %" PRIu64 " is wrong", from);
	}
	return 0;
}

struct replica {
	struct run *run;
	struct fsm *fsm;
};

static int verify_shard(void *replica, struct err *e)
{
	struct run *r = ((struct replica *)replica)->run;
	struct fsm *m = ((struct replica *)replica)->fsm;
	struct auditor *a = r->auditor;
	struct msglog_checkpoint *old = &a->verified[m->shard], c;
	uint64_t first = store_trim_offset(m->store);
	int rv = verify_signatures(r, m, &c, e);

	if (!rv) {
		struct audit_prove_consistency_response res = READ(m, audit_prove_consistency,
								   old->size, c.size);

		rv = take_data(res.status, res.proof, &a->response, e);
	}
	if (rv)
		return rv;
	if (!tlog_verify_consistency(old->size, old->root, c.size, c.root,
				     (const void *)a->response.data,
				     (unsigned)(a->response.len / SHA256_LEN)))
		return err_set(e, ERR_SIGNATURE, "it does not extend the previous checkpoint");
	rv = verify_records(a, m, old->size > first ? old->size : first, &c, e);
	if (!rv)
		*old = c;
	return rv;
}

static void maybe_rotate_key(struct run *r, unsigned node)
{
	struct auditor *a = r->auditor;
	struct audit_signer_config cfg;

	if (r->quiet || rand_below(&r->rand, ROTATION_ODDS) ||
	    audit_signer_needs_previous_key(a->signers[node]))
		return;
	a->rotations[node]++;
	cfg = signer_config(a, node);
	audit_signer_configure(a->signers[node], &cfg);
}

void auditor_check(struct run *r, unsigned node)
{
	const struct sim_node *sn = &r->cluster.nodes[node];
	struct auditor *a = r->auditor;

	/* On these nodes, a read could trigger the injected fault instead of the node's own I/O. */
	if (sn->corrupt || sn->expect_exit)
		return;
	for (uint32_t shard = 0; shard < node_shard_count(sn->node); shard++) {
		struct fsm *m = node_local_fsm(sn->node, shard);
		struct audit_state state;
		struct err e = { 0 };

		if (!m || a->applied[node][shard] == store_meta(m->store)->applied_index)
			continue;
		a->applied[node][shard] = store_meta(m->store)->applied_index;
		state = audit_get_state(m);
		if (state.size <= a->verified[shard].size &&
		    state.signers_version <= a->pins[shard].version)
			continue;
		if (bucket_sim_read(&r->cluster.bucket, m->store, verify_shard,
				    &(struct replica){ r, m }, &e) &&
		    !sn->frozen)
			run_fail(r, "node %u shard %u: checkpoint of size %" PRIu64 ": %s", node,
				 shard, state.size, e.msg);
		r->coverage.seen[COVER_CHECKPOINT]++;
		maybe_rotate_key(r, node);
	}
}

/* Returns true if an auditor who knows only the initial shards can trust the shard's signers. */
static bool is_trusted(struct run *r, struct fsm *m)
{
	struct msglog_trust *trust = &r->auditor->trust;
	struct msglog_signers set;
	struct err e;

	if (!m->shard && audit_get_signers(m, &set))
		return !msglog_trust_extend(trust, &set, fetch_signers, m, &e);
	return m->shard < m->initial_shards ||
	       (m->shard < trust->shards &&
		!msglog_signers_verify(&set, trust, m->shard, &trust->pins[m->shard],
				       audit_get_state(m).signers_version, fetch_signers, m, &e));
}

/* Shard 0 pins the added shards in order, each once all of its signers have connected
 * (docs/decisions/0049). A wiped node never connects again, so an operator has to replace it.
 * An earlier connection may not suffice, because a node forgets its peers' keys on restart. */
static bool blocks_pinning(const struct run *r, struct fsm *m)
{
	struct msglog_signers set;

	if (m->shard != r->auditor->trust.shards || !audit_get_signers(m, &set))
		return false;
	for (unsigned node = 1; node <= r->cluster.cfg.nodes; node++)
		for (unsigned i = 0; r->cluster.nodes[node].wiped && i < set.n; i++)
			if (set.signer[i].node == net_sim_id(r->cluster.net, node))
				return true;
	return false;
}

bool auditor_converged(struct run *r)
{
	bool trusted = true, unpinned = false, blocked = false;

	for (unsigned node = 1; node <= r->cluster.cfg.nodes; node++) {
		struct node *n = r->cluster.nodes[node].node;

		if (!n)
			continue;
		for (uint32_t shard = 0; shard < node_shard_count(n); shard++) {
			struct fsm *m = node_local_fsm(n, shard);

			if (!node_leads(n, shard))
				continue;
			if (audit_get_state(m).size < store_meta(m->store)->next_offset)
				return false;
			if (shard < r->auditor->trust.shards)
				trusted &= is_trusted(r, m);
			else
				unpinned = true;
			blocked |= blocks_pinning(r, m);
		}
	}
	return trusted && (!unpinned || blocked);
}
