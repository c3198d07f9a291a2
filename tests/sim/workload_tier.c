/* Injects faults into the bucket of tiered storage, and checks its contents.
 *
 * The other workloads read through the bucket, and their final checks cover the remote records. */
#include "base/proto/msglog.h"
#include "consensus/shard/shard.h"
#include "consensus/tier/tier.h"
#include "log/segment/scan.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define FAULT_MAX_US 3000000
#define REFUSAL_US 10000000

static void change_fault(void *arg)
{
	struct run *r = arg;
	struct bucket_sim *b = &r->cluster.bucket;

	b->fault = r->quiet || rand_below(&b->rand, 2) ? BUCKET_HEALTHY :
							 rand_below(&b->rand, BUCKET_FAULTS);
	sim_trace(&r->cluster.sim, "bucket fault %u", b->fault);
	if (!r->quiet)
		sim_after(&r->cluster.sim, -1, rand_below(&b->rand, FAULT_MAX_US), change_fault, r);
}

void tier_workload_start(struct run *r)
{
	if (r->cluster.cfg.has_bucket)
		change_fault(r);
}

static bool is_in_shard(const struct bucket_sim_object *o, uint32_t shard)
{
	return *o->name != 'm' && strtoul(o->name, NULL, 10) == shard; /* not a marker */
}

/* ---- Erasures ---------------------------------------------------------------------------- */

/* Returns true if the object is a segment with a payload of `key` before offset `end`. It stops at
 * the footer, or at a bit that a fault has flipped. */
static bool has_payload(const struct buf *content, uint64_t key, uint64_t end)
{
	struct buf raw = BUF_INIT;
	bool found = false;
	struct frame f;

	for (size_t at = SEGMENT_HEADER;
	     at < content->len && !frame_decode_header(&f, content->data + at, content->len - at) &&
	     !frame_unpack(&f, content->data + at, &raw);
	     at += f.length) {
		struct frame_iter it;
		struct record rec;

		frame_iter_init(&it, &f, &raw);
		while (frame_next(&it, &rec) == 1)
			found |= rec.key == key && rec.n && rec.offset < end &&
				 !(rec.flags & RECORD_REDACTED);
	}
	buf_release(&raw);
	return found;
}

static void check_erased(struct run *r, uint32_t shard, uint64_t stored_before_us)
{
	const struct bucket_sim *b = &r->cluster.bucket;

	for (const struct bucket_sim_object *o = b->objects; o < b->objects + b->n; o++)
		if (is_in_shard(o, shard) && o->stored_us < stored_before_us &&
		    has_payload(&o->content, r->erased, r->history[shard].erased_end))
			run_fail(r, "object %s has a payload whose erasure is attested", o->name);
}

/* A deposed leader may upload an obsolete object until it has attested the erasure too. */
void tier_workload_check_record(struct run *r, uint32_t shard, const struct record *rec)
{
	struct history *h = &r->history[shard];
	struct msglog_attestation a;

	if (rec->kind == RECORD_ERASE_COMMITTED && rec->key == r->erased) {
		h->erased_end = rec->offset + 1;
		h->erased_us = r->cluster.sim.now_us;
		/* The other faults end before a replica is ready to attest. */
		if (r->cluster.cfg.seed % 2)
			r->cluster.bucket.refuses_deletes_until_us = h->erased_us + REFUSAL_US;
	}
	if (rec->kind == RECORD_ATTESTATION && h->erased_end &&
	    !msglog_attestation_parse(&a, rec->payload, rec->payload_len, NULL) &&
	    a.note.size >= h->erased_end)
		check_erased(r, shard, h->erased_us);
}

/* ---- The end of a run -------------------------------------------------------------------- */

static bool replica_converged(struct run *r, struct node *n, uint32_t shard)
{
	const struct bucket_sim *b = &r->cluster.bucket;
	struct store *store = node_local_fsm(n, shard)->store;
	uint64_t now_ms = tier_cutoff_ms(n) + r->cluster.cfg.node.tier.age_ms, stored = 0;
	struct tier_state state = store_tier_state(store);
	/* A leader whose clock is behind its predecessor's does not repeat a tile's upload yet. */
	uint64_t open_tile = state.open_kind == TIER_TILE ? state.number : 0;
	struct tier_object o;

	for (const struct bucket_sim_object *it = b->objects; it < b->objects + b->n; it++)
		stored += is_in_shard(it, shard) &&
			  tier_parse_number(strchr(it->name, '/') + 1) != open_tile;
	if (stored != state.n_objects || store_next_eviction(store, &o))
		return false;
	/* Whether a tile is due depends on the leader's clock and settings. */
	return !store_next_upload(store, now_ms, 0, &o) ||
	       (o.kind == TIER_TILE && !node_leads(n, shard));
}

bool tier_workload_converged(struct run *r)
{
	for (unsigned i = 1; r->cluster.cfg.has_bucket && i <= r->cluster.cfg.nodes; i++) {
		struct sim_node *sn = &r->cluster.nodes[i];

		for (uint32_t shard = 0; !sn->corrupt && shard < node_shard_count(sn->node);
		     shard++)
			if (node_local_fsm(sn->node, shard) &&
			    !replica_converged(r, sn->node, shard))
				return false;
	}
	return true;
}

struct leaf_check {
	struct store *store;
	struct buf leaves; /* computed from the retained records */
	size_t n_checked;
};

static bool add_leaf(void *leaves, const struct record *rec)
{
	record_leaf_hash(rec, buf_extend(leaves, SHA256_LEN));
	return true;
}

static int compare_leaves(void *arg, struct err *e)
{
	struct leaf_check *c = arg;
	struct tree_reader tree = store_tree_reader(c->store);
	tlog_hash stored;

	for (; c->n_checked < c->leaves.len / SHA256_LEN; c->n_checked++) {
		uint64_t offset = store_trim_offset(c->store) + c->n_checked;

		tree_read(&tree, 0, offset, stored);
		if (store_tree_status(c->store))
			return store_tree_status(c->store);
		if (memcmp(stored, c->leaves.data + c->n_checked * SHA256_LEN, SHA256_LEN))
			return err_set(e, ERR_CORRUPT, "leaf %" PRIu64 " is wrong", offset);
	}
	return 0;
}

static void check_leaves(struct run *r, unsigned node, uint32_t shard)
{
	struct leaf_check c = { .store = node_shard(r->cluster.nodes[node].node, shard)->store };
	struct err e;

	if (bucket_sim_read_log(&r->cluster.bucket, c.store, add_leaf, &c.leaves, &e) ||
	    bucket_sim_read(&r->cluster.bucket, c.store, compare_leaves, &c, &e))
		run_fail(r, "node %u shard %u: %s", node, shard, e.msg);
	buf_release(&c.leaves);
}

void tier_workload_check_end(struct run *r)
{
	const struct bucket_sim *b = &r->cluster.bucket;

	for (uint32_t shard = 0; r->cluster.cfg.has_bucket && shard < r->shards; shard++) {
		check_erased(r, shard, UINT64_MAX);
		for (unsigned i = 1; i <= r->cluster.cfg.nodes; i++)
			if (!r->cluster.nodes[i].corrupt && run_replica_healthy(r, i, shard))
				check_leaves(r, i, shard);
	}
	r->coverage.seen[COVER_BUCKET_PUT] = b->n_puts;
	r->coverage.seen[COVER_BUCKET_GET] = b->n_gets;
	r->coverage.seen[COVER_BUCKET_REMOVED] = b->n_removed;
	r->coverage.seen[COVER_BUCKET_FAULT] = b->n_faults;
}
