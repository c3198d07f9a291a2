/* The state machine of the audit service. It stores signed checkpoints, and serves records and
 * proofs. It does not verify signatures: the leader does so before it proposes, and auditors do so
 * again. */
#include "services/audit/audit_fsm.h"
#include "base/codec/big_endian.h"
#include "base/minmax.h"
#include "consensus/fsm/permanent.h"
#include "log/segment/frame.h"
#include "services/audit/audit.h"
#include "services/events.h"
#include "services/service.h"

#include <string.h>

#define SIGNERS_KEY_LEN 9
#define ATTESTED_KEY_LEN 5
#define WALK_PAGES_MAX 128

/* ---- Rows -------------------------------------------------------------------------------- */

static struct cursor get_row(struct fsm *m, const void *key, size_t klen)
{
	uint32_t len;
	const void *row = row_get(m->store, T_CHECKPOINT, key, (unsigned)klen, &len);

	return cursor_of(row, row ? len : 0);
}

static void put_row(struct fsm *m, const void *key, size_t klen, struct bytes value)
{
	row_set(m->store, T_CHECKPOINT, key, (unsigned)klen, value.data, value.len);
}

static const uint8_t *signers_key(uint8_t key[SIGNERS_KEY_LEN], uint64_t version)
{
	key[0] = 's';
	put_be64(key + 1, version);
	return key;
}

static struct cursor get_signers_note(struct fsm *m, uint64_t version)
{
	uint8_t key[SIGNERS_KEY_LEN];

	return get_row(m, signers_key(key, version), sizeof key);
}

struct audit_state audit_get_state(struct fsm *m)
{
	struct cursor row = get_row(m, "head", 4);
	struct audit_state state;

	state.signers_version = cursor_u64(&row);
	state.size = cursor_u64(&row);
	state.witnessed_size = cursor_u64(&row);
	state.renewing = cursor_u8(&row);
	return state;
}

static void put_state(struct fsm *m, const struct audit_state *state)
{
	uint8_t *row = row_put(m->store, T_CHECKPOINT, "head", 4, 25);

	put_u64(row, state->signers_version);
	put_u64(row + 8, state->size);
	put_u64(row + 16, state->witnessed_size);
	row[24] = state->renewing;
}

struct cursor audit_get_checkpoint(struct fsm *m)
{
	return get_row(m, "checkpoint", 10);
}

bool audit_get_signers(struct fsm *m, struct msglog_signers *set)
{
	struct cursor note = get_signers_note(m, audit_get_state(m).signers_version);

	if (!msglog_signers_parse(set, note.p, cursor_left(&note), NULL))
		return true;
	memset(set, 0, sizeof *set);
	return false;
}

static const uint8_t *attested_key(uint8_t key[ATTESTED_KEY_LEN], uint32_t node)
{
	key[0] = 'a';
	put_be32(key + 1, node);
	return key;
}

bool audit_is_attested(struct fsm *m, uint32_t node, uint64_t size, uint64_t round)
{
	uint8_t key[ATTESTED_KEY_LEN];
	struct cursor row = get_row(m, attested_key(key, node), sizeof key);

	return cursor_u64(&row) >= size && cursor_u64(&row) >= round;
}

uint64_t audit_erased_end(struct fsm *m)
{
	struct cursor row = get_row(m, "erased", 6);

	return cursor_u64(&row);
}

uint64_t audit_attestation_round(struct fsm *m)
{
	struct cursor row = get_row(m, "round", 5);

	return cursor_u64(&row);
}

static void start_attestation_round(struct fsm *m)
{
	uint64_t round = audit_attestation_round(m) + 1;

	put_u64(row_put(m->store, T_CHECKPOINT, "round", 5, 8), round);
}

static uint64_t log_size(struct fsm *m)
{
	return store_meta(m->store)->next_offset;
}

bool audit_compute_root(struct fsm *m, uint64_t size, tlog_hash root)
{
	struct tree_reader tree = store_tree_reader(m->store);

	if (size == log_size(m))
		store_root(m->store, root);
	else if (size > log_size(m))
		return false;
	else if (size)
		tlog_root(size, tree_read, &tree, root);
	else
		sha256("", 0, root);
	return !tree.missing;
}

static bool copy_time(void *time_ms, const struct record *r)
{
	*(uint64_t *)time_ms = r->time_ms;
	return false;
}

bool audit_limit_time(struct fsm *m, uint64_t size, uint64_t *time_ms)
{
	uint64_t next_ms = *time_ms;
	struct err e;

	if (size < log_size(m) && store_read(m->store, size, 1, copy_time, &next_ms, &e))
		return false;
	*time_ms = min_u64(*time_ms, next_ms);
	return true;
}

/* ---- Commands ---------------------------------------------------------------------------- */

static bool parse_checkpoint(struct fsm *m, struct bytes note, struct msglog_checkpoint *c)
{
	return !msglog_checkpoint_parse(c, note.data, note.len, NULL) && c->id.shard == m->shard &&
	       c->size <= log_size(m);
}

static int change_signers(struct fsm *m, struct bytes note, struct audit_state *state,
			  const uint8_t nonce[16])
{
	struct msglog_signers current, next;
	uint8_t key[SIGNERS_KEY_LEN];

	if (msglog_signers_parse(&next, note.data, note.len, NULL))
		return ST_BAD_REQUEST;
	audit_get_signers(m, &current);
	if (next.version != current.version + 1 || memcmp(next.previous, current.hash, SHA256_LEN))
		return ST_CHANGED;
	put_row(m, signers_key(key, next.version), sizeof key, note);
	state->signers_version = next.version;
	start_attestation_round(m);
	if (next.id.epoch != current.id.epoch) {
		row_del(m->store, T_CHECKPOINT, "witnessed", 9);
		state->witnessed_size = 0;
	}
	/* The first set is not a change, and leaves the log of an unused shard empty. */
	if (current.version) {
		struct record *rec = fsm_add_record(m, RECORD_SIGNERS, nonce);

		rec->payload = note.data;
		rec->payload_len = (uint32_t)note.len;
	}
	return ST_OK;
}

OP_HANDLER(audit_store_checkpoint)
{
	struct audit_state state = audit_get_state(m);
	struct msglog_checkpoint c;
	int status = ST_OK;

	if (!parse_checkpoint(m, req->checkpoint, &c))
		return ST_BAD_REQUEST;
	/* A new leader may have started to cosign before it applied the previous checkpoint. */
	if (req->signers_version != state.signers_version || c.size < state.size)
		return ST_CHANGED;
	if (req->signers.len)
		status = change_signers(m, req->signers, &state, ctx->nonce);
	else if (!state.signers_version)
		status = ST_BAD_REQUEST;
	if (status)
		return status;
	state.size = c.size;
	state.renewing = false;
	put_state(m, &state);
	put_row(m, "checkpoint", 10, req->checkpoint);
	if (req->hash_retention_ms && m->expiry_ms > req->hash_retention_ms)
		store_prune_leaves(m->store, m->expiry_ms - req->hash_retention_ms);
	m->events |= EVENT_CHECKPOINT;
	return ST_OK;
}

OP_HANDLER(audit_store_witnessed)
{
	struct audit_state state = audit_get_state(m);
	struct msglog_signers set;
	struct msglog_checkpoint c;

	if (!parse_checkpoint(m, req->checkpoint, &c) || !audit_get_signers(m, &set) ||
	    c.size > state.size)
		return ST_BAD_REQUEST;
	if (c.id.epoch != set.id.epoch || c.size < state.witnessed_size)
		return ST_CHANGED;
	state.witnessed_size = c.size;
	put_state(m, &state);
	put_row(m, "witnessed", 9, req->checkpoint);
	return ST_OK;
}

static void advance_erased_end(struct fsm *m, const struct msglog_signers *set, uint64_t round)
{
	uint8_t key[ATTESTED_KEY_LEN];
	uint64_t end = UINT64_MAX;

	for (unsigned i = 0; i < set->n; i++) {
		struct cursor row = get_row(m, attested_key(key, set->signer[i].node), sizeof key);

		end = min_u64(end, cursor_u64(&row));
		if (cursor_u64(&row) != round)
			return;
	}
	if (end > audit_erased_end(m))
		put_u64(row_put(m->store, T_CHECKPOINT, "erased", 6, 8), end);
}

OP_HANDLER(audit_attest)
{
	uint8_t key[ATTESTED_KEY_LEN], *row;
	struct msglog_attestation a;
	struct msglog_signers set;
	struct record *record;
	uint32_t node;

	if (msglog_attestation_parse(&a, req->attestation.data, req->attestation.len, NULL) ||
	    a.note.size > log_size(m))
		return ST_BAD_REQUEST;
	/* A replica must not take another replica's new round for its own, because that round may
	 * have begun before the replica destroyed its payloads. */
	if (a.round != audit_attestation_round(m) + req->starts_round ||
	    !audit_get_signers(m, &set) || msglog_attestation_verify(&a, &set, NULL))
		return ST_CHANGED;
	node = set.signer[a.member].node;
	if (audit_is_attested(m, node, a.note.size, a.round))
		return ST_EXISTS;
	if (req->starts_round)
		start_attestation_round(m);
	row = row_put(m->store, T_CHECKPOINT, attested_key(key, node), sizeof key, 16);
	put_u64(row, a.note.size);
	put_u64(row + 8, a.round);
	advance_erased_end(m, &set, a.round);
	record = fsm_add_record(m, RECORD_ATTESTATION, ctx->nonce);
	record->payload = req->attestation.data;
	record->payload_len = (uint32_t)req->attestation.len;
	return ST_OK;
}

OP_HANDLER(audit_raise_clock)
{
	store_raise_clock(m->store, req->lamport);
	res->end = log_size(m) + m->n_recs;
	return ST_OK;
}

OP_HANDLER(audit_renew_checkpoint)
{
	struct audit_state state = audit_get_state(m);

	/* A shard without a checkpoint is about to sign its first one. */
	if (state.signers_version) {
		state.renewing = true;
		put_state(m, &state);
		m->events |= EVENT_RENEWAL_DUE;
	}
	return ST_OK;
}

/* ---- Queries ----------------------------------------------------------------------------- */

static struct audit_bounds log_bounds(struct fsm *m)
{
	struct audit_state state = audit_get_state(m);

	return (struct audit_bounds){ .start = store_trim_offset(m->store),
				      .end = log_size(m),
				      .signed_size = state.size,
				      .renewing = state.renewing,
				      .lamport = store_meta(m->store)->clock,
				      .shard_count = m->shard ? 0 : fsm_shard_count(m) };
}

OP_HANDLER(audit_read_bounds)
{
	res->log = log_bounds(m);
	return ST_OK;
}

OP_HANDLER(audit_read_root)
{
	res->log = log_bounds(m);
	store_root(m->store, res->root);
	return ST_OK;
}

OP_HANDLER(audit_read_head)
{
	uint64_t version = audit_get_state(m).signers_version;

	res->log = log_bounds(m);
	if (!version)
		return ST_NOT_FOUND;
	audit_put_note(&ctx->scratch, get_signers_note(m, version));
	audit_put_note(&ctx->scratch, audit_get_checkpoint(m));
	audit_put_note(&ctx->scratch, get_row(m, "witnessed", 9));
	res->head = buf_bytes(&ctx->scratch);
	return ST_OK;
}

OP_HANDLER(audit_read_signers)
{
	struct cursor note;

	res->log = log_bounds(m);
	note = get_signers_note(m, req->version);
	res->note = bytes_of(note.p, cursor_left(&note));
	return res->note.len ? ST_OK : ST_NOT_FOUND;
}

/* Returns the contents of ctx->scratch in `out`, unless they depend on an expired hash. */
static int finish_read(const struct tree_reader *tree, struct op_context *ctx, struct bytes *out)
{
	if (store_tree_status(tree->arg))
		return err_set(ctx->err, store_tree_status(tree->arg), "cannot read leaf hashes");
	if (tree->missing)
		return ST_TRUNCATED;
	*out = buf_bytes(&ctx->scratch);
	return ST_OK;
}

OP_HANDLER(audit_read_records)
{
	struct audit_page page = { .first = req->from, .size = req->size };
	struct tree_reader tree = store_tree_reader(m->store);
	uint64_t end = req->size ? req->size : log_size(m);
	size_t max_bytes = req->max_bytes ? min_u64(req->max_bytes, AUDIT_PAGE_BYTES_MAX) :
					    AUDIT_PAGE_BYTES_MAX;
	tlog_hash proof[TLOG_RANGE_PROOF_MAX];
	struct buf *out = &ctx->scratch;
	int rv;

	res->log = log_bounds(m);
	if (req->from < store_trim_offset(m->store))
		return ST_TRUNCATED;
	if (end > log_size(m) || req->from > log_size(m))
		return ST_NOT_FOUND;
	if (req->from > end)
		return ST_BAD_REQUEST;
	if (req->count)
		end = min_u64(end, req->from + req->count);
	buf_extend(out, AUDIT_PAGE_HEADER);
	rv = store_read_encoded(m->store, req->from, end, max_bytes, out, &page.count, ctx->err);
	if (rv)
		return rv;
	if (req->size && page.count)
		page.n_proof = tlog_prove_range(req->from, req->from + page.count, req->size,
						tree_read, &tree, proof);
	page.records = cursor_of(out->data + AUDIT_PAGE_HEADER, out->len - AUDIT_PAGE_HEADER);
	audit_page_put_header(out->data, &page);
	buf_put(out, proof, page.n_proof * sizeof *proof);
	return finish_read(&tree, ctx, &res->page);
}

/* The records that a walk has found: offset u64, record with a varint length. */
struct record_walk {
	uint64_t end;
	struct buf found;
	unsigned n;
};

static bool collect_record(void *arg, uint64_t offset, struct bytes record)
{
	struct record_walk *w = arg;

	if (offset >= w->end)
		return false;
	buf_u64(&w->found, offset);
	buf_lv(&w->found, record.data, record.len);
	return ++w->n < WALK_PAGES_MAX && w->found.len < AUDIT_PAGE_BYTES_MAX / 2;
}

/* Returns a page for each record that a walk has found, and releases them. */
static int finish_walk(struct fsm *m, struct op_context *ctx, struct record_walk *w, int rv,
		       struct bytes *pages)
{
	struct tree_reader tree = store_tree_reader(m->store);
	struct buf page = BUF_INIT;

	for (struct cursor in = cursor_of(w->found.data, w->found.len); cursor_left(&in);) {
		uint64_t offset = cursor_u64(&in);
		size_t len;
		const uint8_t *record = cursor_lv(&in, SIZE_MAX, &len);

		buf_clear(&page);
		audit_page_put_record(&page, offset, bytes_of(record, len), w->end, &tree);
		buf_lv(&ctx->scratch, page.data, page.len);
	}
	buf_release(&page);
	buf_release(&w->found);
	return rv ? rv : finish_read(&tree, ctx, pages);
}

OP_HANDLER(audit_read_permanent)
{
	struct record_walk walk = { .end = req->size };

	res->log = log_bounds(m);
	if (req->size > log_size(m))
		return ST_NOT_FOUND;
	return finish_walk(m, ctx, &walk,
			   permanent_read(m, req->from, collect_record, &walk, ctx->err),
			   &res->pages);
}

struct account_walk {
	struct record_walk walk;
	uint64_t account, next, cost;
};

static bool search_permanent(void *arg, uint64_t offset, struct bytes record)
{
	struct cursor in = cursor_of(record.data, record.len);
	struct account_walk *w = arg;
	struct record r;
	bool more = true;

	if (offset >= w->walk.end)
		return false;
	if (!record_decode(&r, &in) && audit_concerns_account(&r, w->account))
		more = collect_record(&w->walk, offset, record);
	w->cost += record.len;
	if (more && w->cost < STORE_READ_COST_MAX)
		return true;
	w->next = offset + 1;
	return false;
}

static bool search_retained(void *arg, const struct record *r)
{
	struct buf record = BUF_INIT;
	bool more;

	if (record_is_permanent(r->kind))
		return true;
	if (r->kind == RECORD_MESSAGE || r->kind == RECORD_RECEIPT)
		audit_put_without_payload(&record, r);
	else
		record_encode(&record, r);
	more = collect_record(arg, r->offset, buf_bytes(&record));
	buf_release(&record);
	return more;
}

OP_HANDLER(audit_search_account)
{
	struct account_walk w = { .walk.end = req->size,
				  .account = req->account,
				  .next = req->size };
	uint64_t cost_before = store_read_cost(m->store);
	int rv;

	res->log = log_bounds(m);
	if (req->size > log_size(m))
		return ST_NOT_FOUND;
	if (req->permanent) {
		rv = permanent_read(m, req->from, search_permanent, &w, ctx->err);
	} else {
		w.next = min_u64(max_u64(req->from, res->log.start), req->size);
		rv = store_search_account(m->store, req->account, &w.next, req->size,
					  search_retained, &w.walk, ctx->err);
	}
	res->next = w.next;
	res->cost = w.cost + store_read_cost(m->store) - cost_before;
	return finish_walk(m, ctx, &w.walk, rv, &res->pages);
}

OP_HANDLER(audit_read_hashes)
{
	struct tree_reader tree = store_tree_reader(m->store);
	uint64_t available = log_size(m) >> req->level;

	res->log = log_bounds(m);
	if (req->from >= available || req->count > available - req->from)
		return ST_NOT_FOUND;
	/* Readers bisect for the first leaf, so the leaves of permanent records must not show. */
	tree.missing = !req->level && req->from < store_pruned_leaves(m->store);
	for (uint32_t i = 0; i < req->count && !tree.missing; i++)
		tree_read(&tree, req->level, req->from + i, buf_extend(&ctx->scratch, SHA256_LEN));
	return finish_read(&tree, ctx, &res->hashes);
}

OP_HANDLER(audit_prove_inclusion)
{
	struct tree_reader tree = store_tree_reader(m->store);
	tlog_hash proof[TLOG_PROOF_MAX];
	unsigned n;

	res->log = log_bounds(m);
	if (req->offset >= req->size)
		return ST_BAD_REQUEST;
	if (req->size > log_size(m))
		return ST_NOT_FOUND;
	n = tlog_prove_inclusion(req->offset, req->size, tree_read, &tree, proof);
	buf_put(&ctx->scratch, proof, n * sizeof *proof);
	return finish_read(&tree, ctx, &res->proof);
}

OP_HANDLER(audit_prove_consistency)
{
	struct tree_reader tree = store_tree_reader(m->store);
	tlog_hash proof[TLOG_PROOF_MAX];
	unsigned n = 0;

	res->log = log_bounds(m);
	if (req->old_size > req->size)
		return ST_BAD_REQUEST;
	if (req->size > log_size(m))
		return ST_NOT_FOUND;
	if (req->old_size)
		n = tlog_prove_consistency(req->old_size, req->size, tree_read, &tree, proof);
	buf_put(&ctx->scratch, proof, n * sizeof *proof);
	return finish_read(&tree, ctx, &res->proof);
}

/* The times of a shard's records decrease only when a clock step is corrected. The binary search
 * then finds one of the places at which the time passes the requested one. */
OP_HANDLER(audit_find_time)
{
	uint64_t low = store_trim_offset(m->store), high = log_size(m);

	while (low < high) {
		uint64_t middle = low + (high - low) / 2, time_ms = 0;
		int rv = store_read(m->store, middle, 1, copy_time, &time_ms, ctx->err);

		if (rv)
			return rv;
		if (time_ms < req->time_ms) {
			low = middle + 1;
		} else {
			high = middle;
			res->time_ms = time_ms;
		}
	}
	res->log = log_bounds(m);
	res->offset = low;
	return ST_OK;
}

#define TABLE "services/audit/audit.tbl"
#include "services/operation_define.inc"

const struct service_ops audit_service = { .operations = operations };
