/* The state machine of the source and the target of a slot move: ownership, the phases, the change
 * log, and the import and deletion of rows. driver.c proposes the commands.
 *
 * The moves of a shard have increasing IDs, so a command of an earlier move has no effect. */
#include "base/alloc.h"
#include "base/codec/big_endian.h"
#include "base/minmax.h"
#include "consensus/fsm/erasure.h"
#include "consensus/fsm/former_owner.h"
#include "consensus/fsm/policy.h"
#include "consensus/fsm/transfer.h"

#include <stdlib.h>
#include <string.h>

#define TRIM_PAGES_MAX 1024	    /* pages of the change log that one command deletes */
#define STEPS_PER_OPEN (1ull << 32) /* far more than the chunks that can be in flight */

/* ---- Ownership --------------------------------------------------------------------------- */

const struct slot_transfer *fsm_transfer(const struct fsm *m)
{
	return m->slots && m->slots->transfer.phase ? &m->slots->transfer : NULL;
}

uint64_t fsm_last_move(const struct fsm *m)
{
	return m->slots ? m->slots->transfer.id : 0;
}

enum slot_state fsm_slot_state(const struct fsm *m, uint32_t slot)
{
	static const enum slot_state states[TRANSFER_PHASES] = {
		[TRANSFER_COPYING] = SLOT_COPYING,   [TRANSFER_FROZEN] = SLOT_FROZEN,
		[TRANSFER_RELEASED] = SLOT_RELEASED, [TRANSFER_PURGING] = SLOT_ABSENT,
		[TRANSFER_CANCELLING] = SLOT_OWNED,  [TRANSFER_IMPORTING] = SLOT_IMPORTING,
		[TRANSFER_SETTLING] = SLOT_SETTLING, [TRANSFER_DISCARDING] = SLOT_ABSENT,
	};
	const struct slot_transfer *t = fsm_transfer(m);

	if (t && slot_set_has(&t->slots, slot))
		return states[t->phase];
	return m->slots && slot_set_has(&m->slots->absent, slot) ? SLOT_ABSENT : SLOT_OWNED;
}

bool transfer_is_copying(const struct fsm *m)
{
	const struct slot_transfer *t = fsm_transfer(m);

	return t && t->phase <= TRANSFER_FROZEN;
}

uint32_t row_slot_by_id(const uint8_t *key, unsigned key_len)
{
	return key_len >= 8 && get_be64(key) ? slot_of_key(get_be64(key)) : SLOT_NONE;
}

const struct table_rule *transfer_rule(const struct fsm *m, unsigned table)
{
	const struct table_rule *rule = former_owner_rule(table);

	return rule ? rule : m->ops->move->table_rule(m, table);
}

bool transfer_has_row(const struct fsm *m, const struct table_rule *rule, const uint8_t *key,
		      unsigned key_len)
{
	uint32_t slot = rule && !rule->shared ? rule->slot(key, key_len) : SLOT_NONE;

	return slot < SLOT_COUNT && slot_set_has(&m->slots->transfer.slots, slot);
}

/* ---- Stored state ------------------------------------------------------------------------ */

static uint8_t *put_state_row(struct fsm *m, const char *name, size_t len)
{
	return row_put(m->store, SYSTEM_TABLE_TRANSFER, name, (unsigned)strlen(name),
		       (uint32_t)len);
}

static struct cursor get_state_row(struct fsm *m, const char *name)
{
	uint32_t len = 0;
	const void *row = row_get(m->store, SYSTEM_TABLE_TRANSFER, name, (unsigned)strlen(name),
				  &len);

	return cursor_of(row ? row : "", len);
}

static void save_state(struct fsm *m)
{
	const struct shard_slots *s = m->slots;
	const struct slot_transfer *t = &s->transfer;
	const uint64_t values[] = {
		t->id,		t->source,	  t->target,	  t->phase,	t->frozen_offset,
		s->records_end, s->changes_start, s->changes_end, s->frozen_ms, s->term,
		s->step
	};
	uint8_t *row = put_state_row(m, "state", sizeof values);

	for (size_t i = 0; i < sizeof values / sizeof *values; i++)
		put_u64(row + 8 * i, values[i]);
}

static void save_slot_sets(struct fsm *m)
{
	uint8_t *row = put_state_row(m, "slots", 2 * sizeof(struct slot_set));

	memcpy(row, &m->slots->transfer.slots, sizeof(struct slot_set));
	memcpy(row + sizeof(struct slot_set), &m->slots->absent, sizeof(struct slot_set));
}

/* The inbox index is not logged, because the target updates its own as the records arrive. */
static void on_row_changed(void *arg, unsigned table, const void *key, unsigned key_len)
{
	struct fsm *m = arg;

	if (table != T_STORE_INBOX_INDEX &&
	    transfer_has_row(m, transfer_rule(m, table), key, key_len))
		fsm_resend_row(m, table, key, key_len);
}

static void update_observer(struct fsm *m)
{
	store_observe_rows(m->store, transfer_is_copying(m) ? on_row_changed : NULL, m);
}

void transfer_load(struct fsm *m)
{
	struct cursor in = get_state_row(m, "state");
	struct shard_slots s = { 0 };

	s.transfer.id = cursor_u64(&in);
	s.transfer.source = (uint32_t)cursor_u64(&in);
	s.transfer.target = (uint32_t)cursor_u64(&in);
	s.transfer.phase = (enum transfer_phase)min_u64(cursor_u64(&in), TRANSFER_PHASES);
	s.transfer.frozen_offset = cursor_u64(&in);
	s.records_end = cursor_u64(&in);
	s.changes_start = cursor_u64(&in);
	s.changes_end = cursor_u64(&in);
	s.frozen_ms = cursor_u64(&in);
	s.term = cursor_u64(&in);
	s.step = cursor_u64(&in);
	in = get_state_row(m, "slots");
	if (!s.transfer.id && !cursor_left(&in))
		return;
	if (!s.transfer.id || s.transfer.phase == TRANSFER_PHASES ||
	    cursor_left(&in) != 2 * sizeof(struct slot_set)) {
		store_report_missing_row(m->store, SYSTEM_TABLE_TRANSFER);
		return;
	}
	memcpy(&s.transfer.slots, in.p, sizeof(struct slot_set));
	memcpy(&s.absent, in.p + sizeof(struct slot_set), sizeof(struct slot_set));
	m->slots = xmalloc(sizeof s);
	*m->slots = s;
	update_observer(m);
}

void transfer_release(struct fsm *m)
{
	if (m->slots)
		buf_release(&m->slots->changed);
	free(m->slots);
	m->slots = NULL;
}

/* ---- The change log ---------------------------------------------------------------------- */

void fsm_resend_row(struct fsm *m, unsigned table, const void *key, unsigned key_len)
{
	if (transfer_is_copying(m))
		row_name_put(&m->slots->changed, table, key, key_len);
}

const uint8_t *transfer_change_page(struct fsm *m, uint64_t position, uint32_t *len)
{
	uint8_t key[8];

	put_be64(key, position / CHANGE_PAGE);
	return row_get(m->store, SYSTEM_TABLE_TRANSFER, key, 8, len);
}

/* A name never crosses a page boundary. At least one zero byte follows the last name of a page. */
static void append_change(struct fsm *m, const uint8_t *name, size_t len)
{
	struct shard_slots *s = m->slots;
	uint8_t key[8], *page;

	if (s->changes_end % CHANGE_PAGE + len >= CHANGE_PAGE)
		s->changes_end += CHANGE_PAGE - s->changes_end % CHANGE_PAGE;
	put_be64(key, s->changes_end / CHANGE_PAGE);
	page = row_put(m->store, SYSTEM_TABLE_TRANSFER, key, 8, CHANGE_PAGE);
	memcpy(page + s->changes_end % CHANGE_PAGE, name, len);
	s->changes_end += len;
}

void transfer_log_changes(struct fsm *m)
{
	struct shard_slots *s = m->slots;
	struct moved_row row;
	struct cursor in;

	if (!transfer_is_copying(m))
		return;
	in = cursor_of(s->changed.data, s->changed.len);
	for (const uint8_t *name = in.p; row_name_next(&row, &in); name = in.p)
		append_change(m, name, (size_t)(in.p - name));
	buf_clear(&s->changed);
	for (unsigned i = 0; i < m->n_recs; i++)
		if (m->recs[i].n && slot_set_has(&s->transfer.slots, slot_of_key(m->recs[i].key)))
			s->records_end = store_meta(m->store)->next_offset + m->n_recs;
	save_state(m);
}

static int apply_trim_changes(struct fsm *m, uint64_t end)
{
	struct shard_slots *s = m->slots;
	uint8_t key[8];

	end = transfer_is_copying(m) ? min_u64(end, s->changes_end) / CHANGE_PAGE * CHANGE_PAGE :
				       s->changes_end;
	for (unsigned i = 0; i < TRIM_PAGES_MAX && s->changes_start < end; i++) {
		put_be64(key, s->changes_start / CHANGE_PAGE);
		row_del(m->store, SYSTEM_TABLE_TRANSFER, key, 8);
		s->changes_start += CHANGE_PAGE;
	}
	save_state(m);
	return FSM_OK;
}

/* ---- Phases ------------------------------------------------------------------------------ */

static uint64_t log_end(const struct fsm *m)
{
	return store_meta(m->store)->next_offset + m->n_recs;
}

static void enter_phase(struct fsm *m, enum transfer_phase phase)
{
	struct shard_slots *s = m->slots;

	s->transfer.phase = phase;
	for (size_t i = 0; i < sizeof s->absent.bits; i++) {
		if (phase == TRANSFER_RELEASED || phase == TRANSFER_IMPORTING)
			s->absent.bits[i] |= s->transfer.slots.bits[i];
		else if (phase == TRANSFER_SETTLING)
			s->absent.bits[i] &= (uint8_t)~s->transfer.slots.bits[i];
	}
	save_state(m);
	save_slot_sets(m);
	update_observer(m);
	m->events |= FSM_EVENT_SLOTS;
	m->ops->move->slots_changed(m, &s->transfer);
}

/* Replaces the latest move, which must have ended, with the move of `c`. */
static void begin_move(struct fsm *m, const struct move_cmd *c, enum transfer_phase phase)
{
	struct shard_slots *s = m->slots ? m->slots : xcalloc(1, sizeof *s);

	m->slots = s;
	s->transfer = (struct slot_transfer){ .id = c->id,
					      .source = (uint32_t)c->source,
					      .target = (uint32_t)c->target };
	memcpy(s->transfer.slots.bits, c->data.data, c->data.len);
	s->records_end = log_end(m);
	s->changes_start = s->changes_end = s->term = 0;
	row_del(m->store, SYSTEM_TABLE_TRANSFER, "copied", 6);
	enter_phase(m, phase);
}

static int apply_start(struct fsm *m, const struct move_cmd *c)
{
	if (c->id <= fsm_last_move(m))
		return FSM_OK;
	if (c->source != m->shard || fsm_transfer(m) ||
	    (m->slots &&
	     slot_sets_overlap(&m->slots->absent, (const struct slot_set *)c->data.data)))
		return FSM_WRONG_STATE;
	begin_move(m, c, TRANSFER_COPYING);
	return FSM_OK;
}

static int apply_open(struct fsm *m, const struct move_cmd *c, struct move_result *r)
{
	struct cursor position;

	/* An added shard would delete records under the default retention policy. */
	if (m->shard >= m->initial_shards && !policy_status(m).version)
		return FSM_WRONG_STATE;
	if (c->id > fsm_last_move(m) && c->target == m->shard && !fsm_transfer(m))
		begin_move(m, c, TRANSFER_IMPORTING);
	/* A deposed leader of the source would overwrite rows with older values. */
	if (!m->slots || c->id != m->slots->transfer.id ||
	    m->slots->transfer.phase != TRANSFER_IMPORTING || c->term < m->slots->term)
		return FSM_WRONG_STATE;
	fsm_inherit_restore(m, c->restore_epoch);
	m->slots->term = c->term;
	m->slots->step += STEPS_PER_OPEN;
	save_state(m);
	r->step = m->slots->step;
	position = get_state_row(m, "copied");
	r->position = bytes_of(position.p, cursor_left(&position));
	return FSM_OK;
}

static bool may_advance(const struct shard_slots *s, const struct move_cmd *c)
{
	switch (s->transfer.phase) {
	case TRANSFER_COPYING:
		return c->phase == TRANSFER_FROZEN || c->phase == TRANSFER_CANCELLING;
	case TRANSFER_FROZEN:
		/* A consumer may have changed a row since the leader sent the last chunk. */
		if (c->phase == TRANSFER_RELEASED)
			return c->offset >= s->records_end && c->change >= s->changes_end;
		return c->phase == TRANSFER_COPYING || c->phase == TRANSFER_CANCELLING;
	case TRANSFER_RELEASED:
		return c->phase == TRANSFER_PURGING;
	case TRANSFER_IMPORTING:
		return c->phase == TRANSFER_SETTLING || c->phase == TRANSFER_DISCARDING;
	default:
		return c->phase == TRANSFER_NONE;
	}
}

static int apply_advance(struct fsm *m, const struct move_cmd *c)
{
	struct shard_slots *s = m->slots;

	if (c->id > fsm_last_move(m)) {
		if (c->phase != TRANSFER_DISCARDING || fsm_transfer(m))
			return FSM_WRONG_STATE;
		begin_move(m, c, TRANSFER_NONE); /* to reject a delayed MOVE_OP_OPEN */
		return FSM_OK;
	}
	if (!fsm_transfer(m) || c->id < s->transfer.id || c->phase == s->transfer.phase)
		return FSM_OK;
	if (!may_advance(s, c))
		return FSM_WRONG_STATE;
	switch (c->phase) {
	case TRANSFER_FROZEN:
		s->frozen_ms = m->time_ms;
		[[fallthrough]];
	case TRANSFER_RELEASED:
		s->transfer.frozen_offset = log_end(m);
		break;
	case TRANSFER_SETTLING:
		store_raise_clock(m->store, c->lamport);
		break;
	case TRANSFER_PURGING:
	case TRANSFER_DISCARDING:
		m->roll = true; /* see store_start_key() */
		break;
	}
	enter_phase(m, (enum transfer_phase)c->phase);
	return FSM_OK;
}

/* ---- Importing and purging --------------------------------------------------------------- */

void fsm_store_row(struct fsm *m, const struct moved_row *row)
{
	if (row->value)
		memcpy(row_put(m->store, row->table, row->key, row->key_len, row->len), row->value,
		       row->len);
	else
		row_del(m->store, row->table, row->key, row->key_len);
}

static void import_row(struct fsm *m, const struct moved_row *row)
{
	const struct table_rule *rule = transfer_rule(m, row->table);

	if (!rule || !(rule->shared || transfer_has_row(m, rule, row->key, row->key_len)))
		return;
	if (rule->import_row)
		rule->import_row(m, row);
	else
		fsm_store_row(m, row);
}

static void import_record(struct fsm *m, struct record *copy, bool pending)
{
	struct record *record;

	if (fsm_key_state(m, copy->key) != SLOT_IMPORTING)
		return;
	store_start_key(m->store, copy->key, copy->n);
	former_owner_add_source(m, copy->key);
	record = fsm_add_record(m, copy->kind, copy->nonce);
	copy->offset = record->offset;
	copy->time_ms = record->time_ms;
	copy->lamport = max_u64(record->lamport, copy->first_lamport + 1);
	*record = *copy;
	if (!(record->flags & RECORD_REDACTED) && m->ops->move->key_is_erased(m, record->key))
		erasure_start(m, record->key);
	m->ops->move->record_imported(m, record, pending);
}

static int apply_chunk(struct fsm *m, const struct move_cmd *c)
{
	struct cursor in = cursor_of(c->data.data, c->data.len);
	struct chunk_item item = { 0 };
	size_t len;
	const uint8_t *position = cursor_lv(&in, COPY_POSITION_MAX, &len);

	if (m->slots->transfer.phase != TRANSFER_IMPORTING || c->step != m->slots->step)
		return FSM_WRONG_STATE;
	m->slots->step++;
	save_state(m);
	memcpy(put_state_row(m, "copied", len), position, len);
	while (chunk_item_next(&item, &in)) {
		if (item.type >= ITEM_RECORD)
			import_record(m, &item.record,
				      item.type == ITEM_PENDING_RECORD ||
					      item.type == ITEM_PENDING_COPY);
		else
			import_row(m, &item.row);
	}
	return FSM_OK;
}

static int apply_purge(struct fsm *m, const struct move_cmd *c)
{
	enum transfer_phase phase = m->slots->transfer.phase;
	struct cursor in = cursor_of(c->data.data, c->data.len);
	struct moved_row row;
	uint32_t len;

	if (phase != TRANSFER_PURGING && phase != TRANSFER_DISCARDING)
		return FSM_WRONG_STATE;
	while (row_name_next(&row, &in)) {
		const struct table_rule *rule = transfer_rule(m, row.table);

		if (!transfer_has_row(m, rule, row.key, row.key_len) ||
		    !row_get(m->store, row.table, row.key, row.key_len, &len))
			continue;
		if (rule->purge_row)
			rule->purge_row(m, &row);
		row_del(m->store, row.table, row.key, row.key_len);
	}
	return FSM_OK;
}

int transfer_apply(struct fsm *m, const struct move_cmd *c, struct move_result *r)
{
	transfer_log_changes(m);
	if (c->op == MOVE_OP_START)
		return apply_start(m, c);
	if (c->op == MOVE_OP_OPEN)
		return apply_open(m, c, r);
	if (c->op == MOVE_OP_ADVANCE)
		return apply_advance(m, c);
	if (!fsm_transfer(m) || c->id != fsm_last_move(m))
		return FSM_WRONG_STATE;
	if (c->op == MOVE_OP_CHUNK)
		return apply_chunk(m, c);
	return c->op == MOVE_OP_PURGE ? apply_purge(m, c) : apply_trim_changes(m, c->change);
}
