/* The state machine of the consumer service; see consumer_offsets.h.
 *
 * T_CONSUMER has a row for each group. Tables cannot be walked while a command is applied, so
 * T_CONSUMER_INDEX lists their keys. It also has the control row, from which retention reads the
 * lowest committed offset.
 *
 * A retention scan takes seconds, and its result is wrong if that offset decreases meanwhile (a
 * rewind). A rewind therefore invalidates the running scan. An auditor could use this to prevent
 * every scan from finishing, including those that erase accounts. So rewinds draw from a token
 * bucket, and while it is empty, scans assume an offset of 0 and need no invalidation. */
#include "services/audit/consumer_fsm.h"
#include "base/crypto/hash.h"
#include "base/minmax.h"
#include "consensus/fsm/policy.h"
#include "services/events.h"

#include <string.h>

/* A group's key is a hash of its auditor, followed by a hash of its name. */
#define KEY_AUDITOR_LEN 12
#define KEY_LEN 24

#define REWIND_INTERVAL_MS 60000ull /* refill interval of the bucket */
#define REWIND_BURST_MS (16 * REWIND_INTERVAL_MS)

struct control_row {
	uint64_t fence;		  /* the latest token that this shard has issued */
	uint64_t lowest;	  /* the lowest committed offset plus 1, or 0 */
	uint64_t rewinds_full_ms; /* Unix time at which the bucket of rewinds is full again */
	uint64_t paused;	  /* the `event` bits of the paused built-in consumers */
} PACKED;

static struct control_row get_control(struct fsm *m)
{
	const struct control_row *row = row_get(m->store, T_CONSUMER_INDEX, "control", 7, NULL);

	return row ? *row : (struct control_row){ 0 };
}

static struct control_row *edit_control(struct fsm *m)
{
	return row_put(m->store, T_CONSUMER_INDEX, "control", 7, sizeof(struct control_row));
}

bool consumer_fsm_is_inheriting(struct fsm *m)
{
	return m->initial_shards && m->shard >= m->initial_shards &&
	       !row_get(m->store, T_CONSUMER_INDEX, "inherited", 9, NULL);
}

/* ---- Rows of groups ---------------------------------------------------------------------- */

static void group_key(uint8_t key[KEY_LEN], const struct consumer_id *id)
{
	uint8_t hash[SHA256_LEN];

	sha256(id->auditor, strlen(id->auditor), hash);
	memcpy(key, hash, KEY_AUDITOR_LEN);
	sha256(id->name, strlen(id->name), hash);
	memcpy(key + KEY_AUDITOR_LEN, hash, KEY_LEN - KEY_AUDITOR_LEN);
}

/* Returns the keys of all groups, and their number in *count. */
static uint8_t *get_index(struct fsm *m, uint32_t *count)
{
	uint32_t len;
	uint8_t *row = row_get(m->store, T_CONSUMER_INDEX, "groups", 6, &len);

	*count = row ? len / KEY_LEN : 0;
	return row;
}

static bool read_group(struct fsm *m, const uint8_t key[KEY_LEN], struct consumer_state *state)
{
	uint32_t len;
	const uint8_t *row = row_get(m->store, T_CONSUMER, key, KEY_LEN, &len);

	return row && consumer_state_get(state, row, len);
}

/* Reads the group at position `i` of the index. Returns false at the end, or if the store is
 * corrupt. */
static bool read_group_at(struct fsm *m, uint32_t i, uint8_t key[KEY_LEN],
			  struct consumer_state *state)
{
	uint32_t count;
	const uint8_t *keys = get_index(m, &count);

	if (i >= count)
		return false;
	memcpy(key, keys + (size_t)i * KEY_LEN, KEY_LEN);
	if (read_group(m, key, state))
		return true;
	store_report_missing_row(m->store, T_CONSUMER);
	return false;
}

/* Adds a key to the index. Returns false if that would exceed a limit. */
static bool index_group(struct fsm *m, const uint8_t key[KEY_LEN])
{
	uint32_t count, owned = 0, i;
	uint8_t *keys = get_index(m, &count);

	for (i = 0; i < count; i++)
		owned += !memcmp(keys + (size_t)i * KEY_LEN, key, KEY_AUDITOR_LEN);
	if (count >= CONSUMERS_PER_SHARD_MAX || owned >= CONSUMERS_PER_AUDITOR_MAX)
		return false;
	keys = row_put(m->store, T_CONSUMER_INDEX, "groups", 6, (count + 1) * KEY_LEN);
	memcpy(keys + (size_t)count * KEY_LEN, key, KEY_LEN);
	return true;
}

/* The last key of the index takes the place of the deleted one. */
static void delete_group(struct fsm *m, const uint8_t key[KEY_LEN])
{
	uint32_t count, i;
	uint8_t *keys = get_index(m, &count);

	for (i = 0; i + 1 < count; i++)
		if (!memcmp(keys + (size_t)i * KEY_LEN, key, KEY_LEN))
			memcpy(keys + (size_t)i * KEY_LEN, keys + (size_t)(count - 1) * KEY_LEN,
			       KEY_LEN);
	if (count > 1)
		row_put(m->store, T_CONSUMER_INDEX, "groups", 6, (count - 1) * KEY_LEN);
	else
		row_del(m->store, T_CONSUMER_INDEX, "groups", 6);
	row_del(m->store, T_CONSUMER, key, KEY_LEN);
}

bool consumer_fsm_get(struct fsm *m, const struct consumer_id *id, struct consumer_state *state)
{
	uint8_t key[KEY_LEN];

	group_key(key, id);
	return read_group(m, key, state);
}

/* ---- The retention hold ------------------------------------------------------------------ */

uint64_t consumer_fsm_lowest_offset(struct fsm *m)
{
	return get_control(m).lowest - 1;
}

/* A rewind under a wrong clock would otherwise leave the bucket empty until that date. */
static void discard_future_rewinds(struct fsm *m)
{
	uint64_t full_ms = get_control(m).rewinds_full_ms;

	if (fsm_checked_deadline(m, full_ms, 2 * REWIND_BURST_MS) != full_ms)
		edit_control(m)->rewinds_full_ms = 0;
}

static void record_rewind(struct fsm *m)
{
	uint64_t full_ms = get_control(m).rewinds_full_ms;

	if (full_ms <= m->time_ms + REWIND_BURST_MS)
		fsm_invalidate_scans(m);
	full_ms = max_u64(full_ms, m->time_ms) + REWIND_INTERVAL_MS;
	edit_control(m)->rewinds_full_ms = min_u64(full_ms, m->time_ms + 2 * REWIND_BURST_MS);
}

/* now_ms is the start of the scan, which thus finds the bucket empty if a later rewind does. */
bool consumer_fsm_holds(struct fsm *m, const struct record_summary *record, uint64_t now_ms)
{
	uint64_t hold_ms;

	if (record->offset < consumer_fsm_lowest_offset(m) && !consumer_fsm_is_inheriting(m) &&
	    get_control(m).rewinds_full_ms <= now_ms + REWIND_BURST_MS)
		return false;
	hold_ms = fsm_consumer_hold_ms(m);
	return hold_ms && now_ms < record->time_ms + hold_ms;
}

/* Also recomputes the lowest committed offset. */
void consumer_fsm_expire(struct fsm *m)
{
	uint64_t lifetime_ms = max_u64(CONSUMER_EXPIRY_MS, fsm_consumer_hold_ms(m));
	uint64_t previous = consumer_fsm_lowest_offset(m), lowest = CONSUMER_NO_OFFSET;
	struct consumer_state state;
	uint8_t key[KEY_LEN];
	uint32_t i = 0;

	while (read_group_at(m, i, key, &state)) {
		if (!state.paused && state.used_ms + lifetime_ms <= m->expiry_ms) {
			delete_group(m, key);
			continue;
		}
		lowest = min_u64(lowest, state.offset);
		i++;
	}
	if (lowest != previous)
		edit_control(m)->lowest = lowest + 1;
	discard_future_rewinds(m);
	if (lowest < previous)
		record_rewind(m);
}

/* ---- Built-in consumers ------------------------------------------------------------------ */

const struct builtin_consumer *consumer_find_builtin(const struct service_ops *const *services,
						     const char *name)
{
	for (; *services; services++)
		if ((*services)->consumer && !strcmp((*services)->consumer->name, name))
			return (*services)->consumer;
	return NULL;
}

bool consumer_fsm_is_paused(struct fsm *m, const char *name)
{
	uint64_t paused = get_control(m).paused;
	const struct builtin_consumer *consumer = paused ? consumer_find_builtin(m->arg, name) :
							   NULL;

	return consumer && paused & consumer->event;
}

static void read_builtin(struct fsm *m, const struct builtin_consumer *consumer,
			 struct consumer_state *state)
{
	*state = (struct consumer_state){ .offset = store_meta(m->store)->next_offset,
					  .paused = consumer_fsm_is_paused(m, consumer->name) };
	consumer_id_set(&state->id, "", consumer->name, strlen(consumer->name));
	consumer->position(m, state);
}

OP_HANDLER(consumer_skip)
{
	const struct builtin_consumer *consumer = consumer_find_builtin(m->arg, req->id.name);

	if (!consumer || req->id.auditor[0])
		return ST_NOT_FOUND;
	if (!consumer->skip)
		return ST_FORBIDDEN;
	/* A running task would still process the records that it has already read. */
	if (!consumer_fsm_is_paused(m, consumer->name))
		return ST_WRONG_STATE;
	if (req->offset > store_meta(m->store)->next_offset + m->n_recs)
		return ST_AHEAD;
	consumer->skip(m, req->offset);
	return ST_OK;
}

static int pause_builtin(struct fsm *m, const char *name, bool paused)
{
	const struct builtin_consumer *consumer = consumer_find_builtin(m->arg, name);
	uint64_t all = get_control(m).paused;

	if (!consumer)
		return ST_NOT_FOUND;
	edit_control(m)->paused = paused ? all | consumer->event : all & ~(uint64_t)consumer->event;
	m->events |= consumer->event;
	return ST_OK;
}

/* ---- Commands ---------------------------------------------------------------------------- */

/* A copy of a group's row, which a command changes and then saves. */
struct group_edit {
	struct consumer_state state;
	uint8_t key[KEY_LEN], metadata[CONSUMER_METADATA_MAX];
	uint64_t old_offset;
	bool exists;
};

/* Loads a group and checks the fencing token. Returns an enum status. */
static int begin_edit(struct fsm *m, struct group_edit *edit, const struct consumer_id *id,
		      uint64_t fence, bool may_create)
{
	struct consumer_state *state = &edit->state;

	if (!id->auditor[0] || !id->name[0])
		return ST_BAD_REQUEST;
	group_key(edit->key, id);
	edit->exists = read_group(m, edit->key, state);
	if (!edit->exists && !may_create)
		return ST_NOT_FOUND;
	if (!edit->exists) {
		*state = (struct consumer_state){ .id = *id, .offset = CONSUMER_NO_OFFSET };
		consumer_fsm_expire(m);
	} else if (state->metadata.len) { /* it must outlive the row pointer */
		memcpy(edit->metadata, state->metadata.data, state->metadata.len);
		state->metadata.data = edit->metadata;
	}
	if (fence && fence < state->fence)
		return ST_CHANGED;
	if (fence > state->fence) {
		state->fence = fence;
		state->sequence = 0;
	}
	state->used_ms = m->time_ms;
	edit->old_offset = state->offset;
	return ST_OK;
}

static int save_edit(struct fsm *m, const struct group_edit *edit)
{
	uint64_t lowest = consumer_fsm_lowest_offset(m);
	struct buf row = BUF_INIT;

	if (!edit->exists && !index_group(m, edit->key))
		return ST_TOO_LARGE;
	consumer_state_put(&row, &edit->state);
	row_set(m->store, T_CONSUMER, edit->key, KEY_LEN, row.data, row.len);
	buf_release(&row);
	if (edit->old_offset == lowest || edit->state.offset < lowest)
		consumer_fsm_expire(m);
	return ST_OK;
}

OP_HANDLER(consumer_commit_offset)
{
	struct group_edit edit;
	int status = begin_edit(m, &edit, &req->id, req->fence, true);

	if (status)
		return status;
	if (req->offset > store_meta(m->store)->next_offset + m->n_recs)
		return ST_AHEAD;
	if (req->fence && req->sequence < edit.state.sequence)
		return save_edit(m, &edit); /* a later commit has overtaken this one */
	if (req->fence)
		edit.state.sequence = req->sequence;
	edit.state.offset = req->offset;
	edit.state.leader_epoch = req->leader_epoch;
	edit.state.metadata = req->metadata;
	edit.state.commit_ms = m->time_ms;
	return save_edit(m, &edit);
}

/* Tokens follow the time so that they also grow across a restore, which can leave the home shard
 * with an older state than the other shards. */
static int issue_token(struct fsm *m, struct group_edit *edit, uint64_t locked_ms, uint64_t *fence)
{
	*fence = max_u64(max_u64(get_control(m).fence, edit->state.fence) + 1, m->time_ms);
	edit_control(m)->fence = *fence;
	edit->state.fence = *fence;
	edit->state.sequence = edit->state.members = 0;
	edit->state.locked_ms = locked_ms;
	return save_edit(m, edit);
}

OP_HANDLER(consumer_claim)
{
	struct group_edit edit;
	int status = begin_edit(m, &edit, &req->id, 0, true);

	if (!status && consumer_lease_valid(edit.state.locked_ms, m->time_ms))
		return ST_WRONG_STATE;
	return status ? status : issue_token(m, &edit, 0, &res->fence);
}

OP_HANDLER(consumer_lock)
{
	struct group_edit edit;
	int status = begin_edit(m, &edit, &req->id, req->fence, !req->if_empty);

	if (!status && req->if_empty && edit.state.members && !req->fence &&
	    consumer_lease_valid(edit.state.renewed_ms, m->time_ms))
		return ST_HELD;
	return status ? status : issue_token(m, &edit, m->time_ms, &res->fence);
}

OP_HANDLER(consumer_renew)
{
	struct group_edit edit;
	int status = begin_edit(m, &edit, &req->id, req->fence, false);

	edit.state.members = req->members;
	edit.state.renewed_ms = m->time_ms;
	edit.state.locked_ms = 0;
	return status ? status : save_edit(m, &edit);
}

static int set_paused(struct fsm *m, const struct consumer_id *id, bool paused)
{
	struct group_edit edit;
	int status;

	if (!id->auditor[0])
		return pause_builtin(m, id->name, paused);
	status = begin_edit(m, &edit, id, 0, false);
	edit.state.paused = paused;
	return status ? status : save_edit(m, &edit);
}

OP_HANDLER(consumer_set_paused)
{
	return set_paused(m, &req->id, req->paused);
}

OP_HANDLER(consumer_delete)
{
	struct group_edit edit;
	int status = begin_edit(m, &edit, &req->id, req->fence, false);

	if (status)
		return status;
	delete_group(m, edit.key);
	if (edit.old_offset == consumer_fsm_lowest_offset(m))
		consumer_fsm_expire(m);
	return ST_OK;
}

OP_HANDLER(consumer_inherit)
{
	struct group_edit edit;

	if (!consumer_fsm_is_inheriting(m))
		return ST_OK;
	if (!begin_edit(m, &edit, &req->id, 0, true) && !edit.exists) {
		edit.state.offset = 0;
		edit.state.commit_ms = m->time_ms;
		save_edit(m, &edit);
	}
	if (req->paused)
		set_paused(m, &req->id, true);
	return ST_OK;
}

OP_HANDLER(consumer_end_inheritance)
{
	if (consumer_fsm_is_inheriting(m)) {
		row_put(m->store, T_CONSUMER_INDEX, "inherited", 9, 1);
		m->events |= EVENT_CONSUMERS_INHERITED;
	}
	return ST_OK;
}

/* ---- Queries ----------------------------------------------------------------------------- */

static void put_group(struct fsm *m, struct consumer_state *state, struct buf *out)
{
	uint64_t end = store_meta(m->store)->next_offset;

	state->lag = end - min_u64(state->offset, end);
	consumer_state_put(out, state);
}

static void list_builtins(struct fsm *m, const char *name, struct buf *out)
{
	const struct service_ops *const *s;
	struct consumer_state state;

	for (s = m->arg; *s; s++) {
		if (!(*s)->consumer || (*name && strcmp(name, (*s)->consumer->name) != 0))
			continue;
		read_builtin(m, (*s)->consumer, &state);
		consumer_state_put(out, &state);
	}
}

void consumer_fsm_list(struct fsm *m, const char *auditor, struct buf *out)
{
	struct consumer_state state;
	uint8_t key[KEY_LEN];
	uint32_t i;

	for (i = 0; read_group_at(m, i, key, &state); i++) {
		state.metadata.len = 0;
		if (!*auditor || !strcmp(auditor, state.id.auditor))
			put_group(m, &state, out);
	}
}

OP_HANDLER(consumer_list)
{
	struct consumer_state state;
	struct buf *out = &ctx->scratch;

	if (!req->id.auditor[0])
		list_builtins(m, req->id.name, out);
	if (!req->id.name[0])
		consumer_fsm_list(m, req->id.auditor, out);
	else if (consumer_fsm_get(m, &req->id, &state))
		put_group(m, &state, out);
	res->log_end = store_meta(m->store)->next_offset;
	res->inheriting = consumer_fsm_is_inheriting(m);
	res->states = buf_bytes(out);
	return ST_OK;
}

#define TABLE "services/audit/consumer_offsets.tbl"
#include "services/operation_define.inc"

const struct service_ops consumer_service = { .operations = operations };
