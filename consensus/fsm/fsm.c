/* Decodes a shard's committed Raft entries, and dispatches commands and queries to the system
 * handlers or to the application. The records of one batch are appended to the store atomically. */
#include "base/assert.h"
#include "base/clock.h"
#include "base/cluster/slot.h"
#include "base/crypto/hash.h"
#include "base/cursor.h"
#include "base/minmax.h"
#include "consensus/fsm/fsm.h"
#include "consensus/fsm/fsm_impl.h"
#include "consensus/fsm/policy.h"
#include "consensus/fsm/move_cmd.h"
#include "consensus/fsm/transfer.h"
#include "consensus/raft/raft_group.h"

#include <string.h>

static void store_feature_level(struct fsm *m, uint32_t level)
{
	put_u32(row_put(m->store, SYSTEM_TABLE_META, "feature", 7, 8), level);
	m->feature_raised = true;
}

uint32_t fsm_cluster_epoch(struct fsm *m)
{
	const uint8_t *row = row_get(m->store, SYSTEM_TABLE_META, "epoch", 5, NULL);

	return row ? get_u32(row) : 1;
}

uint64_t fsm_history(struct fsm *m)
{
	const uint8_t *row = row_get(m->store, SYSTEM_TABLE_META, FSM_HISTORY_KEY,
				     strlen(FSM_HISTORY_KEY), NULL);

	return row ? get_u64(row) : 0;
}

uint64_t fsm_history_extend(uint64_t history, uint64_t index, struct bytes payload)
{
	const uint64_t parts[] = { history, index, xxh3(payload.data, payload.len) };

	return xxh3(parts, sizeof parts);
}

static void record_history(struct fsm *m, struct entry *e)
{
	uint64_t history = fsm_history_extend(fsm_history(m), e->index,
					      bytes_of(entry_payload(e), e->len));

	put_u64(row_put(m->store, SYSTEM_TABLE_META, FSM_HISTORY_KEY, strlen(FSM_HISTORY_KEY), 8),
		history);
}

struct restore_row fsm_last_restore(struct fsm *m)
{
	const void *row = row_get(m->store, SYSTEM_TABLE_META, "restore", 7, NULL);
	struct restore_row restore = { 0 };

	if (row)
		memcpy(&restore, row, sizeof restore);
	return restore;
}

void fsm_inherit_restore(struct fsm *m, uint32_t epoch)
{
	const struct restore_row restore = { .epoch = epoch };

	if (epoch > fsm_last_restore(m).epoch)
		row_set(m->store, SYSTEM_TABLE_META, "restore", 7, &restore, sizeof restore);
}

static int apply_feature(struct fsm *m, const struct system_cmd *c)
{
	const uint8_t *row;

	if (m->shard != 0)
		return FSM_BAD_REQUEST;
	row = row_get(m->store, SYSTEM_TABLE_META, "feature", 7, NULL);
	if (row && get_u32(row) >= c->level)
		return FSM_EXISTS;
	store_feature_level(m, c->level);
	return FSM_OK;
}

static int apply_meta_init(struct fsm *m, const struct system_cmd *c)
{
	uint32_t i;
	uint8_t *row;

	if (m->shard != 0)
		return FSM_BAD_REQUEST;
	if (row_get(m->store, SYSTEM_TABLE_META, "slots", 5, NULL))
		return FSM_EXISTS;
	/* The slot table: epoch u32, shard count u32, then a u16 shard for each slot. */
	row = row_put(m->store, SYSTEM_TABLE_META, "slots", 5, 8 + 2 * SLOT_COUNT);
	put_u32(row, 1);
	put_u32(row + 4, c->shards);
	for (i = 0; i < SLOT_COUNT; i++)
		put_u16(row + 8 + 2 * i, (uint16_t)slot_initial_shard(i, c->shards));
	store_feature_level(m, c->level);
	node_fsm_create(m, c->nodes);
	return FSM_OK;
}

static int decode_system_cmd(const struct fsm_ops *ops, struct system_cmd *c, const uint8_t *cmd,
			     size_t len, struct err *e)
{
	int rv = system_cmd_decode(c, cmd, len, e);

	if (!rv && c->type == SYSTEM_CMD_RETAIN && !retention_fsm_validate(ops, &c->retain))
		return err_set(e, ERR_FORMAT,
			       "cannot decode retention command: a record summary is malformed");
	return rv;
}

uint32_t fsm_command_level(const struct fsm_ops *ops, const void *arg, const uint8_t *cmd,
			   size_t len)
{
	if (!len || !ops->command_level || cmd_is_system(cmd, len))
		return 1;
	return ops->command_level(arg, cmd, len);
}

bool fsm_validate(const struct fsm_ops *ops, const void *arg, uint32_t feature_max,
		  const uint8_t *cmd, size_t len, struct command_cost *cost)
{
	struct move_cmd move;
	struct system_cmd c;

	*cost = (struct command_cost){ .records = COMMAND_RECORDS_MAX,
				       .extra_bytes = COMMAND_RECORDS_MAX * FSM_RECORD_OVERHEAD };
	if (!len || len > CMD_MAX || fsm_command_level(ops, arg, cmd, len) > feature_max)
		return false;
	if (cmd[0] == SYSTEM_CMD_MOVE && move_cmd_get(&move, cmd + 1, len - 1) &&
	    move.op == MOVE_OP_CHUNK)
		/* Only the time and the Lamport timestamp of an imported record can grow. A copy
		 * remains a reference (record_is_large_copy()), whose deltas can grow. */
		*cost = (struct command_cost){ .records = CHUNK_RECORDS_MAX,
					       .extra_bytes = CHUNK_RECORDS_MAX * 32,
					       .needs_space = true };
	if (cmd_is_system(cmd, len))
		return !decode_system_cmd(ops, &c, cmd, len, NULL) && c.level <= feature_max;
	return ops->validate(arg, cmd, len, cost) && cost->records <= FSM_RECORDS_MAX &&
	       cost->extra_bytes <= BATCH_EXTRA_BYTES_MAX;
}

static int check_command_level(const struct fsm *m, unsigned type, uint32_t level, struct err *e)
{
	if (level <= (m->feature_max ? m->feature_max : FEATURE_MAX))
		return 0;
	return err_set(e, ERR_VERSION,
		       "cannot apply command type %u: it needs feature level %u, "
		       "which this program does not support",
		       type, level);
}

static int apply_move(struct fsm *m, const uint8_t *cmd, size_t len, const uint8_t nonce[16])
{
	struct move_result result = { 0 };
	struct move_cmd c;
	int status;

	if (!m->ops->move || !move_cmd_decode(&c, cmd, len))
		return FSM_BAD_REQUEST;
	if (c.op <= MOVE_OP_REPORT)
		status = move_queue_apply(m, &c, &result);
	else if (c.op < MOVE_OP_ERASE)
		status = transfer_apply(m, &c, &result);
	else
		status = former_owner_apply(m, &c, nonce);
	if (!status)
		move_result_put(m->result_data, &result);
	return status;
}

static int apply_system_cmd(struct fsm *m, const uint8_t *cmd, size_t len, const uint8_t nonce[16],
			    struct fsm_result *r, struct err *e)
{
	struct node_set_result node = { 0 };
	struct system_cmd c;
	int rv = decode_system_cmd(m->ops, &c, cmd, len, e);

	if (!rv)
		rv = check_command_level(m, c.type, c.level, e);
	if (rv)
		return rv;
	switch (c.type) {
	case SYSTEM_CMD_META_INIT:
		r->status = apply_meta_init(m, &c);
		break;
	case SYSTEM_CMD_FEATURE:
		r->status = apply_feature(m, &c);
		break;
	case SYSTEM_CMD_SHARD_ADD:
		r->status = shard_table_fsm_add(m, c.added.shard, cmd, len);
		break;
	case SYSTEM_CMD_POLICY:
		r->status = policy_apply_copy(m, &c.policy);
		break;
	case SYSTEM_CMD_NODE_SET:
		r->status = node_fsm_apply(m, &c.node, &node);
		node_set_result_put(m->result_data, &node);
		break;
	case SYSTEM_CMD_REVOKE:
		r->status = node_fsm_revoke(m, &c.revoke);
		break;
	case SYSTEM_CMD_REPLICA_MOVE:
		r->status = node_fsm_set_move(m, &c.replica_move);
		break;
	case SYSTEM_CMD_RETAIN:
		r->status = retention_fsm_apply(m, &c.retain, nonce);
		break;
	case SYSTEM_CMD_MOVE:
		r->status = apply_move(m, cmd, len, nonce);
		break;
	}
	return 0;
}

/* An unknown command is an error. Skipping it would diverge from replicas that support it. */
static int apply_command(struct fsm *m, const uint8_t *cmd, size_t len, const uint8_t nonce[16],
			 struct fsm_result *r, struct err *e)
{
	size_t data_start = m->result_data->len;
	int rv;

	if (!len)
		return err_set(e, ERR_FORMAT, "cannot decode command: it is empty");
	rv = check_command_level(m, cmd[0], fsm_command_level(m->ops, m->arg, cmd, len), e);
	if (rv)
		return rv;
	*r = (struct fsm_result){ 0 };
	if (cmd_is_system(cmd, len))
		rv = apply_system_cmd(m, cmd, len, nonce, r, e);
	else
		rv = m->ops->apply(m, cmd, len, nonce, r, e);
	r->len = m->result_data->len - data_start;
	return rv;
}

uint64_t fsm_lamport(const struct fsm *m)
{
	uint64_t last = m->n_recs ? m->recs[m->n_recs - 1].lamport : 0;

	/* A command of this batch may have raised the clock without adding a record. */
	return max_u64(last, store_meta(m->store)->clock);
}

struct record *fsm_add_record(struct fsm *m, uint8_t kind, const uint8_t nonce[16])
{
	struct record *rec = &m->recs[m->n_recs];

	AN(m->n_recs < FSM_RECORDS_MAX);
	*rec = (struct record){ .kind = kind,
				.offset = store_meta(m->store)->next_offset + m->n_recs,
				.time_ms = m->time_ms,
				.lamport = fsm_lamport(m) + 1 };
	memcpy(rec->nonce, nonce, 16);
	m->n_recs++;
	return rec;
}

/* The data pointers are set after the batch, because m->result_data may move while it grows. */
static void attach_result_data(struct fsm *m, unsigned n)
{
	size_t at = 0;
	unsigned i;

	for (i = 0; i < n; i++) {
		m->results[i].data = m->result_data->data + at;
		at += m->results[i].len;
	}
}

void batch_header_encode(struct buf *out, const struct batch_header *h)
{
	uint64_t time_ms = h->time_ms < BATCH_TIME_MAX ? h->time_ms : BATCH_TIME_MAX;
	unsigned i;

	buf_u8(out, RAFT_GROUP_COMMAND);
	buf_varint(out, h->level);
	buf_varint(out, time_ms);
	buf_varint(out, time_ms > h->expiry_ms ? time_ms - h->expiry_ms : 0);
	buf_varint(out, h->lamport_ceiling);
	buf_varint(out, h->count);
	buf_varint(out, h->segment_bytes >> 10);
	for (i = 0; i < FSM_SETTINGS; i++)
		buf_varint(out, h->settings.value[i]);
}

void batch_header_decode(struct batch_header *h, struct cursor *in)
{
	cursor_u8(in); /* the type byte */
	h->level = (uint32_t)cursor_varint_max(in, FEATURE_LEVEL_MAX);
	h->time_ms = cursor_varint_max(in, BATCH_TIME_MAX);
	h->expiry_ms = h->time_ms - cursor_varint_max(in, h->time_ms);
	h->lamport_ceiling = cursor_varint_max(in, LAMPORT_CEILING_MAX);
	h->count = (unsigned)cursor_varint_max(in, BATCH_COMMANDS_MAX);
	h->segment_bytes = cursor_varint_max(in, STORE_SEGMENT_BYTES_MAX >> 10) << 10;
	for (unsigned i = 0; i < FSM_SETTINGS; i++)
		h->settings.value[i] = cursor_varint(in);
	in->bad |= !h->level;
}

uint64_t fsm_checked_deadline(const struct fsm *m, uint64_t stored_ms, uint64_t horizon_ms)
{
	return stored_ms > m->time_ms + horizon_ms + CLOCK_STEP_MS ? 0 : stored_ms;
}

/* Small differences between leaders do not move a shard's time backward. The correction of
 * a clock step does; otherwise the shard's time would stand still until the wrong date. */
static void set_batch_time(struct fsm *m, const struct batch_header *h)
{
	uint64_t last_ms;

	m->time_ms = h->time_ms;
	last_ms = fsm_checked_deadline(m, store_meta(m->store)->last_time_ms, 0);
	if (m->time_ms < last_ms)
		m->time_ms = last_ms;
	m->expiry_ms = h->expiry_ms;
}

int fsm_apply(struct fsm *m, struct entry *e, unsigned *n, struct err *err)
{
	struct cursor in = cursor_of(entry_payload(e), e->len);
	struct batch_header h;
	unsigned i;
	int rv;

	*n = 0;
	batch_header_decode(&h, &in);
	m->level = h.level;
	if (m->level > (m->feature_max ? m->feature_max : FEATURE_MAX))
		return err_set(err, ERR_VERSION,
			       "cannot apply batch %llu: it needs feature level %u, "
			       "which this program does not support",
			       (unsigned long long)e->index, m->level);
	set_batch_time(m, &h);
	m->lamport_ceiling = h.lamport_ceiling;
	m->settings = h.settings;
	m->n_recs = 0;
	m->roll = false;
	buf_clear(m->result_data);
	retention_fsm_begin_batch(m);
	if (in.bad || (m->ops->validate_settings && !m->ops->validate_settings(&h.settings)))
		return err_set(err, ERR_FORMAT, "cannot apply batch %llu: invalid header",
			       (unsigned long long)e->index);
	if (h.segment_bytes)
		store_set_segment_bytes(m->store, h.segment_bytes);
	for (i = 0; i < h.count; i++) {
		const uint8_t *nonce = cursor_bytes(&in, 16), *p;
		size_t len;

		p = cursor_lv(&in, CMD_MAX, &len);
		if (!p)
			return err_set(err, ERR_FORMAT, "cannot apply batch %llu: it is truncated",
				       (unsigned long long)e->index);
		m->job = 0;
		rv = apply_command(m, p, len, nonce, &m->results[i], err);
		if (rv)
			return err_wrap(err, "shard %u index %llu command %u", m->shard,
					(unsigned long long)e->index, i);
		if (m->outputs)
			m->outputs[i] = (struct command_output){ m->n_recs, m->job };
	}
	if (!cursor_done(&in))
		return err_set(err, ERR_FORMAT, "cannot apply batch %llu: it has trailing bytes",
			       (unsigned long long)e->index);
	*n = h.count;
	permanent_save_batch(m);
	transfer_log_changes(m);
	if (m->result_data->len)
		attach_result_data(m, *n);
	record_history(m, e);
	rv = store_append(m->store, e->term, e->index, m->recs, m->n_recs, err);
	return rv || !m->roll ? rv : store_roll(m->store, err);
}

int fsm_query(struct fsm *m, const uint8_t *query, size_t len, struct fsm_result *r,
	      struct buf *out, struct err *e)
{
	int rv = 0;

	*r = (struct fsm_result){ 0 };
	buf_clear(out);
	switch (query[0]) {
	case SYSTEM_QUERY_ADDED_SHARD:
		r->status = len == SHARD_QUERY_SIZE ? shard_table_fsm_query(m, query, out) :
						      FSM_BAD_REQUEST;
		break;
	case SYSTEM_QUERY_POLICY: {
		struct policy_result policy = policy_status(m);

		policy_result_put(out, &policy);
		break;
	}
	case SYSTEM_QUERY_NODES:
		r->status = node_fsm_query(m, out);
		break;
	case SYSTEM_QUERY_MOVES:
		move_queue_query(m, out);
		break;
	case SYSTEM_QUERY_READ_INDEX:
		read_index_result_put(
			out, &(struct read_index_result){ store_meta(m->store)->applied_index,
							  store_meta(m->store)->clock });
		break;
	default:
		rv = m->ops->query(m, query, len, r, out, e);
	}
	r->data = out->data;
	r->len = out->len;
	return rv ? rv : store_check(m->store, e);
}
