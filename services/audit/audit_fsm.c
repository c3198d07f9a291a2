/* The state machine of the audit service. It stores signed checkpoints, and serves records and
 * proofs. It does not verify signatures: the leader does so before it proposes, and auditors do so
 * again. */
#include "services/audit/audit_fsm.h"
#include "base/codec/big_endian.h"
#include "base/minmax.h"
#include "services/audit/audit.h"
#include "services/events.h"
#include "services/service.h"

#include <string.h>

#define SIGNERS_KEY_LEN 9

/* ---- Rows -------------------------------------------------------------------------------- */

static struct cursor get_row(struct fsm *m, const void *key, size_t klen)
{
	uint32_t len;
	const void *row = row_get(m->store, T_CHECKPOINT, key, (unsigned)klen, &len);

	return cursor_of(row, row ? len : 0);
}

static void put_row(struct fsm *m, const void *key, size_t klen, struct cursor value)
{
	uint32_t len = (uint32_t)cursor_left(&value);

	memcpy(row_put(m->store, T_CHECKPOINT, key, (unsigned)klen, len), value.p, len);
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
	return state;
}

static void put_state(struct fsm *m, const struct audit_state *state)
{
	uint8_t row[24];

	put_u64(row, state->signers_version);
	put_u64(row + 8, state->size);
	put_u64(row + 16, state->witnessed_size);
	put_row(m, "head", 4, cursor_of(row, sizeof row));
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

/* ---- Commands ---------------------------------------------------------------------------- */

static bool parse_checkpoint(struct fsm *m, const struct audit_cmd *cmd,
			     struct msglog_checkpoint *c)
{
	return !msglog_checkpoint_parse(c, cmd->checkpoint.p, cursor_left(&cmd->checkpoint),
					NULL) &&
	       c->id.shard == m->shard && c->size <= log_size(m);
}

static int change_signers(struct fsm *m, const struct audit_cmd *cmd, struct audit_state *state,
			  const uint8_t nonce[16])
{
	struct msglog_signers current, next;
	uint8_t key[SIGNERS_KEY_LEN];

	if (msglog_signers_parse(&next, cmd->signers.p, cursor_left(&cmd->signers), NULL))
		return ST_BAD_REQUEST;
	audit_get_signers(m, &current);
	if (next.version != current.version + 1 || memcmp(next.previous, current.hash, SHA256_LEN))
		return ST_CHANGED;
	put_row(m, signers_key(key, next.version), sizeof key, cmd->signers);
	state->signers_version = next.version;
	if (next.id.epoch != current.id.epoch) {
		row_del(m->store, T_CHECKPOINT, "witnessed", 9);
		state->witnessed_size = 0;
	}
	/* The first set is not a change, and leaves the log of an unused shard empty. */
	if (current.version) {
		struct record *rec = fsm_add_record(m, RECORD_SIGNERS, nonce);

		rec->payload = cmd->signers.p;
		rec->payload_len = (uint32_t)cursor_left(&cmd->signers);
	}
	return ST_OK;
}

static int apply_checkpoint(struct fsm *m, const struct audit_cmd *cmd, const uint8_t nonce[16])
{
	struct audit_state state = audit_get_state(m);
	struct msglog_checkpoint c;
	int status = ST_OK;

	if (!parse_checkpoint(m, cmd, &c))
		return ST_BAD_REQUEST;
	/* A new leader may have started its round before it applied its predecessor's. */
	if (cmd->signers_version != state.signers_version || c.size < state.size)
		return ST_CHANGED;
	if (cursor_left(&cmd->signers))
		status = change_signers(m, cmd, &state, nonce);
	else if (!state.signers_version)
		status = ST_BAD_REQUEST;
	if (status)
		return status;
	state.size = c.size;
	put_state(m, &state);
	put_row(m, "checkpoint", 10, cmd->checkpoint);
	if (cmd->value && m->expiry_ms > cmd->value)
		store_prune_leaves(m->store, m->expiry_ms - cmd->value);
	m->events |= EVENT_CHECKPOINT;
	return ST_OK;
}

static int apply_witnessed(struct fsm *m, const struct audit_cmd *cmd)
{
	struct audit_state state = audit_get_state(m);
	struct msglog_signers set;
	struct msglog_checkpoint c;

	if (!parse_checkpoint(m, cmd, &c) || !audit_get_signers(m, &set) || c.size > state.size)
		return ST_BAD_REQUEST;
	if (c.id.epoch != set.id.epoch || c.size < state.witnessed_size)
		return ST_CHANGED;
	state.witnessed_size = c.size;
	put_state(m, &state);
	put_row(m, "witnessed", 9, cmd->checkpoint);
	return ST_OK;
}

static int apply(struct fsm *m, const struct cmd *c, const uint8_t nonce[16], struct result *r,
		 struct err *e)
{
	struct audit_cmd cmd;

	(void)e;
	r->status = ST_BAD_REQUEST;
	if (!audit_cmd_decode(&cmd, c->bytes, c->bytes_len))
		return 0;
	if (cmd.op == AUDIT_CHECKPOINT) {
		r->status = apply_checkpoint(m, &cmd, nonce);
	} else if (cmd.op == AUDIT_WITNESSED) {
		r->status = apply_witnessed(m, &cmd);
	} else if (cmd.op == AUDIT_CLOSE && cmd.value < LAMPORT_MAX) {
		store_raise_clock(m->store, cmd.value);
		r->status = ST_OK;
	}
	r->offset = log_size(m) + m->n_recs;
	r->lamport = fsm_lamport(m);
	return 0;
}

/* ---- Queries ----------------------------------------------------------------------------- */

static int query_head(struct fsm *m, struct buf *out)
{
	uint64_t version = audit_get_state(m).signers_version;

	if (!version)
		return ST_NOT_FOUND;
	audit_put_note(out, get_signers_note(m, version));
	audit_put_note(out, audit_get_checkpoint(m));
	audit_put_note(out, get_row(m, "witnessed", 9));
	return ST_OK;
}

static int query_signers(struct fsm *m, uint64_t version, struct buf *out)
{
	struct cursor note = get_signers_note(m, version);

	buf_put(out, note.p, cursor_left(&note));
	return cursor_left(&note) ? ST_OK : ST_NOT_FOUND;
}

static int query_records(struct fsm *m, const struct audit_request *q, struct result *r,
			 struct buf *out, struct err *e)
{
	struct audit_page page = { .first = q->from, .size = q->size };
	struct tree_reader tree = store_tree_reader(m->store);
	uint64_t end = q->size ? q->size : log_size(m);
	size_t max_bytes = q->max_bytes ? min_u64(q->max_bytes, AUDIT_PAGE_BYTES_MAX) :
					  AUDIT_PAGE_BYTES_MAX;
	tlog_hash proof[TLOG_RANGE_PROOF_MAX];
	int rv;

	if (q->from < store_trim_offset(m->store))
		r->status = ST_TRUNCATED;
	else if (end > log_size(m) || q->from > log_size(m))
		r->status = ST_NOT_FOUND;
	else if (q->from > end)
		r->status = ST_BAD_REQUEST;
	if (r->status)
		return 0;
	if (q->count)
		end = min_u64(end, q->from + q->count);
	buf_extend(out, AUDIT_PAGE_HEADER);
	rv = store_read_encoded(m->store, q->from, end, max_bytes, out, &page.count, e);
	if (rv)
		return rv;
	if (q->size && page.count)
		page.n_proof = tlog_prove_range(q->from, q->from + page.count, q->size, tree_read,
						&tree, proof);
	page.records = cursor_of(out->data + AUDIT_PAGE_HEADER, out->len - AUDIT_PAGE_HEADER);
	audit_page_put_header(out->data, &page);
	buf_put(out, proof, page.n_proof * sizeof *proof);
	r->status = tree.missing ? ST_TRUNCATED : ST_OK;
	return 0;
}

static int query_hashes(struct fsm *m, const struct audit_request *q, struct buf *out)
{
	struct tree_reader tree = store_tree_reader(m->store);
	uint64_t available;

	if (q->level > 62 || !q->count || q->count > AUDIT_TILE_WIDTH)
		return ST_BAD_REQUEST;
	available = log_size(m) >> q->level;
	if (q->from >= available || q->count > available - q->from)
		return ST_NOT_FOUND;
	for (uint32_t i = 0; i < q->count && !tree.missing; i++)
		tree_read(&tree, q->level, q->from + i, buf_extend(out, SHA256_LEN));
	return tree.missing ? ST_TRUNCATED : ST_OK;
}

static int query_proof(struct fsm *m, const struct audit_request *q, struct buf *out)
{
	struct tree_reader tree = store_tree_reader(m->store);
	tlog_hash proof[TLOG_PROOF_MAX];
	unsigned n = 0;

	if (q->op == AUDIT_Q_INCLUSION ? q->from >= q->size : q->from > q->size)
		return ST_BAD_REQUEST;
	if (q->size > log_size(m))
		return ST_NOT_FOUND;
	if (q->op == AUDIT_Q_INCLUSION)
		n = tlog_prove_inclusion(q->from, q->size, tree_read, &tree, proof);
	else if (q->from)
		n = tlog_prove_consistency(q->from, q->size, tree_read, &tree, proof);
	buf_put(out, proof, n * sizeof *proof);
	return tree.missing ? ST_TRUNCATED : ST_OK;
}

static bool copy_time(void *time_ms, const struct record *r)
{
	*(uint64_t *)time_ms = r->time_ms;
	return false;
}

/* The times of a shard's records decrease only when a clock step is corrected. The binary search
 * then finds one of the places at which the time passes `wanted_ms`. */
static int query_time(struct fsm *m, uint64_t wanted_ms, struct result *r, struct err *e)
{
	uint64_t low = store_trim_offset(m->store), high = log_size(m);

	while (low < high) {
		uint64_t middle = low + (high - low) / 2, time_ms = 0;
		int rv = store_read(m->store, middle, 1, copy_time, &time_ms, e);

		if (rv)
			return rv;
		if (time_ms < wanted_ms) {
			low = middle + 1;
		} else {
			high = middle;
			r->time_ms = time_ms;
		}
	}
	r->next = low;
	return 0;
}

static int query(struct fsm *m, const struct query *raw, struct result *r, struct buf *out,
		 struct err *e)
{
	struct audit_request q;
	int rv = 0;

	r->inbox_oldest = store_trim_offset(m->store);
	r->offset = log_size(m);
	r->lamport = store_meta(m->store)->clock;
	r->n = audit_get_state(m).size;
	r->stamp = m->shard ? 0 : fsm_shard_count(m);
	switch (audit_request_decode(&q, raw) ? q.op : 0) {
	case AUDIT_Q_BOUNDS:
		break;
	case AUDIT_Q_HEAD:
		r->status = query_head(m, out);
		break;
	case AUDIT_Q_SIGNERS:
		r->status = query_signers(m, q.from, out);
		break;
	case AUDIT_Q_RECORDS:
		rv = query_records(m, &q, r, out, e);
		break;
	case AUDIT_Q_HASHES:
		r->status = query_hashes(m, &q, out);
		break;
	case AUDIT_Q_INCLUSION:
	case AUDIT_Q_CONSISTENCY:
		r->status = query_proof(m, &q, out);
		break;
	case AUDIT_Q_FIND_TIME:
		rv = query_time(m, q.from, r, e);
		break;
	default:
		r->status = ST_BAD_REQUEST;
	}
	if (r->status)
		buf_clear(out);
	r->n_records = out->len > 0;
	return rv;
}

static bool allows_worker(const struct cmd *c)
{
	return c->bytes[0] == AUDIT_CLOSE;
}

const struct service_ops audit_service = {
	.type = CMD_AUDIT,
	.apply = apply,
	.query = query,
	.allows_worker = allows_worker,
};
