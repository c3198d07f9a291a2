/* Keeps an independent copy of each shard's log, taken from the first replica that applies each
 * record, and checks that retention deletes no record too early.
 *
 * A record may be trimmed or redacted once every device of its account has stored it, its TTL
 * has expired (see latest_wall_ms()), or its account was erased. Each deletion is checked when it
 * is first observed, because by the end of the run every record has been acknowledged.
 * workload_consumers.c checks the further rules that protect the readers of the log. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cluster/slot.h"
#include "base/crypto/hash.h"
#include "consensus/cluster/time_sync.h"
#include "consensus/fsm/slot_fsm.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "services/audit/audit_fsm.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

void record_info_init(struct record_info *k, const struct record *rec, uint32_t shard)
{
	memset(k, 0, sizeof *k);
	memcpy(k->mid, rec->mid, 16);
	k->n = rec->n;
	k->key = rec->key;
	k->offset = rec->offset;
	k->lamport = rec->lamport;
	k->sender = rec->sender;
	k->seq = rec->seq;
	k->moved = rec->flags & RECORD_MOVED;
	k->time_ms = k->moved ? rec->first_time_ms : rec->time_ms;
	k->device = rec->device;
	k->part = rec->part;
	k->cls = rec->cls;
	k->kind = rec->kind;
	k->shard = shard;
	k->body_hash = xxh3(rec->payload, rec->payload_len);
	if (rec->flags & RECORD_HAS_SOURCE) {
		k->source_lamport = rec->source_lamport;
		k->source_offset = rec->source_offset;
		k->source_shard = rec->source_shard;
	}
	if (rec->flags & RECORD_REDACTED) {
		k->redacted = true;
		k->body_hash = 0;
	}
}

struct scan {
	struct run *run;
	struct history *h;
	unsigned node;
	uint32_t shard;
};

/* ---- retention -------------------------------------------------------------------- */

/* Returns the latest time that a node may trust: the true time, plus drift, sampling error and
 * the small steps of FAULT_CLOCK. The steps of FAULT_CLOCK_LEAP never justify a deletion. */
static uint64_t latest_wall_ms(struct run *r)
{
	uint64_t drift_ms = r->cluster.sim.now_us / 1000 * r->cluster.cfg.drift_ppm / 1000000;

	return clock_wall_ms(&r->cluster.sim.clock) + drift_ms + TIME_POLL_MS / 2 +
	       (uint64_t)r->faults.wall_off_max_ms;
}

static bool all_stored(const struct run *r, unsigned account, uint64_t n)
{
	unsigned k;

	for (k = 0; k < r->p.devices[account]; k++)
		if (r->devices[account][k]->store.state.meta.cursor < n)
			return false;
	return r->p.devices[account] > 0;
}

static void check_deletion(struct run *r, struct record_info *k, unsigned node, const char *action)
{
	int i = account_index(r, k->key);

	if (k->left_behind && k->moved)
		return;
	k->deleted |= !k->left_behind;
	if (!k->n || i < 0 || k->key == r->erased || all_stored(r, (unsigned)i, k->n))
		return;
	if (latest_wall_ms(r) >= k->time_ms + r->p.ttl_ms)
		return;
	run_fail(r,
		 "node %u shard %u: inbox number %" PRIu64 " of account %d was %s "
		 "before all devices stored it",
		 node, k->shard, k->n, i, action);
}

static bool check_redaction(void *arg, const struct record *rec)
{
	struct scan *scan = arg;
	struct record_info *k = &scan->h->v[rec->offset];

	if (rec->flags & RECORD_REDACTED && !k->redacted && !k->redacted_later) {
		k->redacted_later = true;
		if (!k->redaction_logged)
			run_fail(scan->run,
				 "shard %u: the redaction of record %" PRIu64 " is not logged",
				 k->shard, k->offset);
		check_deletion(scan->run, k, scan->node, "redacted");
	}
	return true;
}

static void check_logged_redactions(struct run *r, struct history *h, const struct cmd_retain *c)
{
	struct record_info *block = &h->v[c->base + (uint64_t)c->block * DEAD_BLOCK];

	for (uint32_t i = 0; i < 8 * c->bytes_len; i++) {
		if (!(c->bytes[i / 8] >> i % 8 & 1) || block[i].redaction_logged)
			continue;
		block[i].redaction_logged = true;
		/* No replica compacts a remote segment, so check_redaction() would miss it. */
		if (!block[i].redacted && r->cluster.cfg.has_bucket) {
			block[i].redacted_later = true;
			check_deletion(r, &block[i], 0, "redacted");
		}
		if (!block[i].redacted)
			hold_workload_check_deletion(r, &block[i], "redacted");
		if (block[i].key != r->erased && !block[i].moved)
			consumer_workload_check_deletion(r, &block[i], latest_wall_ms(r),
							 "redacted");
	}
}

/* Checks the deletions that a RECORD_TRIM or RECORD_REDACT announces. */
static void check_logged_deletions(struct run *r, struct history *h, const struct record *rec)
{
	struct buf command = BUF_INIT;
	struct system_cmd c;

	buf_u8(&command, SYSTEM_CMD_RETAIN);
	buf_put(&command, rec->payload, rec->payload_len);
	AZ(system_cmd_decode(&c, command.data, command.len, NULL));
	if (rec->kind == RECORD_REDACT)
		check_logged_redactions(r, h, &c.retain);
	for (; rec->kind == RECORD_TRIM && h->trim_logged < c.retain.end; h->trim_logged++) {
		consumer_workload_check_deletion(r, &h->v[h->trim_logged], latest_wall_ms(r),
						 "trimmed");
		hold_workload_check_deletion(r, &h->v[h->trim_logged], "trimmed");
	}
	buf_release(&command);
}

static bool append_record(void *arg, const struct record *rec)
{
	struct scan *scan = arg;
	struct history *h = scan->h;

	if (h->n == h->cap) {
		h->cap = h->cap ? 2 * h->cap : 256;
		h->v = xrealloc(h->v, h->cap * sizeof *h->v);
	}
	if (rec->offset != h->n)
		run_fail(scan->run, "shard %u: record %" PRIu64 " instead of %zu", scan->shard,
			 rec->offset, h->n);
	if (rec->time_ms + 86400000 < clock_wall_ms(&scan->run->cluster.sim.clock))
		run_fail(scan->run,
			 "shard %u: record %" PRIu64 " is backdated by more than a "
			 "day and would expire early",
			 scan->shard, rec->offset);
	record_info_init(&h->v[h->n++], rec, scan->shard);
	scan->run->coverage.seen[COVER_MOVED_RECORD] += h->v[h->n - 1].moved;
	if (rec->kind == RECORD_TRIM || rec->kind == RECORD_REDACT)
		check_logged_deletions(scan->run, h, rec);
	hold_workload_check_record(scan->run, h, rec);
	tier_workload_check_record(scan->run, scan->shard, rec);
	return true;
}

/* Another shard now answers for the records of the slots that this one is purging. */
static void mark_left_behind(struct history *h, const struct slot_transfer *t)
{
	if (!t || t->id <= h->purged_move ||
	    (t->phase != TRANSFER_PURGING && t->phase != TRANSFER_DISCARDING))
		return;
	h->purged_move = t->id;
	for (size_t i = 0; i < h->n; i++)
		h->v[i].left_behind |= slot_set_has(&t->slots, slot_of_key(h->v[i].key));
}

/* The objects that a lagging replica lists may have been deleted. */
static uint64_t first_local_offset(const struct store *store)
{
	struct store_segment seg = { .end = store_trim_offset(store) };

	for (uint32_t i = 0; i < store_segments(store); i++) {
		store_segment_info(store, i, &seg);
		if (!seg.remote)
			return seg.base;
	}
	return seg.end;
}

static bool check_destroyed(void *arg, const struct record *rec)
{
	struct scan *scan = arg;

	if (rec->key == scan->run->erased && rec->n && !(rec->flags & RECORD_REDACTED) &&
	    rec->offset < scan->h->erased_end)
		run_fail(scan->run,
			 "shard %u: the erasure is complete, but node %u has the payload of record "
			 "%" PRIu64,
			 scan->shard, scan->node, rec->offset);
	return true;
}

/* Reads the local segments of all signers at the moment at which an erasure becomes complete. */
static void check_completed_erasure(struct run *r, struct fsm *m)
{
	struct history *h = &r->history[m->shard];
	struct msglog_signers set;

	if (h->completed_end == h->erased_end || audit_erased_end(m) < h->erased_end ||
	    !audit_get_signers(m, &set))
		return;
	h->completed_end = h->erased_end;
	for (unsigned node = 1; node <= r->cluster.cfg.nodes; node++) {
		struct scan scan = { r, h, node, m->shard };
		struct sim_node *sn = &r->cluster.nodes[node];
		struct fsm *replica = sim_cluster_is_up(&r->cluster, node) && !sn->corrupt ?
					      node_local_fsm(sn->node, m->shard) :
					      NULL;

		for (unsigned i = 0; replica && i < set.n; i++)
			if (set.signer[i].node == node_id(sn->node))
				store_read(replica->store, first_local_offset(replica->store),
					   UINT32_MAX, check_destroyed, &scan, NULL);
	}
}

/* Copies the replica's new records into the history, and checks its new deletions. */
void history_update(struct run *r, struct shard *s, unsigned node)
{
	struct history *h = &r->history[s->id];
	struct scan scan = { r, h, node, s->id };
	struct store_stats st;
	struct err e = { 0 };
	uint64_t trim = store_trim_offset(s->store);
	int rv = 0;

	/* Devices acknowledge most records before retention scans them, so a wrong expiry
	 * time would rarely show as a deletion. */
	if (clock_expiry_ms(node_clock(s->node)) > latest_wall_ms(r))
		run_fail(r, "node %u: its expiry time is in the future", node);
	if (store_meta(s->store)->next_offset > h->n)
		rv = store_read(s->store, h->n, UINT32_MAX, append_record, &scan, &e);
	if (rv) {
		if (!r->cluster.nodes[node].corrupt)
			run_fail(r, "node %u shard %u cannot be read: %s", node, s->id, e.msg);
		return;
	}
	mark_left_behind(h, fsm_transfer(&s->fsm));
	check_completed_erasure(r, &s->fsm);
	/* A trim also raises the start of the inboxes. */
	for (; h->inbox_start < store_inbox_start(s->store); h->inbox_start++) {
		check_deletion(r, &h->v[h->inbox_start], node, "removed from its inbox");
		r->coverage.seen[COVER_EXPIRED] += h->inbox_start >= trim;
	}
	if (trim > h->trim_logged)
		run_fail(r, "node %u shard %u: the trim to %" PRIu64 " is not logged", node, s->id,
			 trim);
	if (trim > h->trimmed)
		h->trimmed = trim;
	store_stats(s->store, &st);
	if (st.compacted_segments != r->compacted[node][s->id]) {
		r->compacted[node][s->id] = st.compacted_segments;
		h->compactions += st.compacted_segments > 0;
		if (st.compacted_segments &&
		    store_read(s->store, first_local_offset(s->store), UINT32_MAX, check_redaction,
			       &scan, &e) &&
		    !r->cluster.nodes[node].corrupt)
			run_fail(r, "node %u shard %u cannot be read after compaction: %s", node,
				 s->id, e.msg);
	}
}

/* Checks that every record in a gap reported to a device existed and has left its inbox. */
void history_check_gap(struct run *r, struct device *d, uint64_t from, uint64_t to)
{
	for (uint64_t n = from; n <= to; n++)
		if (!history_find_deleted(r, d->account, n))
			run_fail(r,
				 "device %u.%u received a gap at %" PRIu64
				 ", but no such record was deleted",
				 d->account_i, d->number, n);
}

const struct record_info *history_find_deleted(const struct run *r, uint64_t key, uint64_t n)
{
	const struct record_info *found = NULL;

	for (const struct history *h = r->history; h < r->history + RUN_SHARDS_MAX; h++)
		for (size_t i = 0; i < h->n; i++)
			if (h->v[i].key == key && h->v[i].n == n && h->v[i].deleted &&
			    (!found || h->v[i].redacted_later))
				found = &h->v[i];
	return found;
}

static int compare_timestamps(const void *a, const void *b)
{
	const struct record_info *x = a, *y = b;

	if (x->lamport != y->lamport)
		return x->lamport < y->lamport ? -1 : 1;
	return (int)x->shard - (int)y->shard;
}

struct history history_merged(const struct run *r)
{
	struct history all = { .cap = 1 };

	for (uint32_t shard = 0; shard < RUN_SHARDS_MAX; shard++)
		all.cap += r->history[shard].n;
	all.v = xmalloc(all.cap * sizeof *all.v);
	for (const struct history *h = r->history; h < r->history + RUN_SHARDS_MAX; h++)
		for (size_t i = 0; i < h->n; i++)
			if (!h->v[i].moved)
				all.v[all.n++] = h->v[i];
	qsort(all.v, all.n, sizeof *all.v, compare_timestamps);
	return all;
}

void history_release(struct run *r)
{
	uint32_t i;

	for (i = 0; i < RUN_SHARDS_MAX; i++)
		free(r->history[i].v);
}
