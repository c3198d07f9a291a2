/* The group chat service (group.h) in a group's own shard: permission checks on sends, the chain
 * of signed changes, and queries.
 *
 * Each change increments the group epoch. A send must name the current epoch, which shows that its
 * sender knew the current members.
 *
 * A `stamp` is the Lamport timestamp of a new record. */
#include "base/assert.h"
#include "base/cluster/slot.h"
#include "base/codec/big_endian.h"
#include "base/proto/group_rules.h"
#include "base/proto/message_class.h"
#include "services/account/quota_fsm.h"
#include "services/audit/consumer_fsm.h"
#include "services/chat/fanin.h"
#include "services/chat/group_members.h"
#include "services/events.h"

static uint8_t *group_row(struct fsm *m, uint64_t group)
{
	uint64_t key = __builtin_bswap64(group);
	uint32_t len;

	return row_get(m->store, T_GROUP, &key, 8, &len);
}

uint32_t chat_initial_shard(struct fsm *m, uint64_t key)
{
	return fsm_last_move(m) ? slot_initial_shard(slot_of_key(key), m->initial_shards) :
				  m->shard;
}

bool chat_group_exists(struct fsm *m, uint64_t group)
{
	return group_row(m, group) != NULL;
}

int chat_group_check_send(struct fsm *m, const struct cmd_send *s, uint32_t group_epoch,
			  struct result *r)
{
	unsigned role = group_member_role(m, s->to, s->from);
	const uint8_t *row;

	if (!role)
		return ST_NOT_MEMBER;
	row = group_row(m, s->to);
	if (!row) {
		store_report_missing_row(m->store, T_GROUP);
		return ST_NOT_MEMBER; /* the batch fails, and the replica is repaired */
	}
	if (s->cls == CLASS_MESSAGE && role < GROUP_ROLE_ADMIN &&
	    get_u32(row + G_RULES) & GROUPRULES_SEND)
		return ST_ROLE;
	if (group_epoch != get_u32(row + G_EPOCH)) {
		r->epoch = get_u32(row + G_EPOCH);
		return ST_GROUP_EPOCH;
	}
	return ST_OK;
}

uint64_t chat_group_next_sequence(struct fsm *m, uint64_t group)
{
	uint8_t *row = group_row(m, group);
	uint64_t n = get_u64(row + G_LAST_N) + 1;

	put_u64(row + G_LAST_N, n);
	row_dirty(m->store, row);
	return n;
}

static unsigned change_key(uint8_t key[12], uint64_t group, uint32_t group_epoch)
{

	put_be64(key, group);
	put_be32(key + 8, group_epoch);
	return 12;
}

static const uint8_t *change_row(struct fsm *m, uint64_t group, uint32_t group_epoch, uint32_t *len)
{
	uint8_t key[12];

	return row_get(m->store, T_GROUP_CHANGE, key, change_key(key, group, group_epoch), len);
}

/* Appends the record that announces a change to both old and new members. */
static void append_change_record(struct fsm *m, const struct groupchange *c, uint64_t stamp,
				 const uint8_t nonce[16], const uint8_t *payload, uint32_t len)
{
	struct record *rec = &m->recs[m->n_recs];

	*rec = (struct record){
		.kind = RECORD_DIRECTORY,
		.cls = CLASS_EVENT,
		.offset = store_meta(m->store)->next_offset + m->n_recs,
		.time_ms = m->time_ms,
		.lamport = stamp,
		.key = c->group,
		.n = chat_group_next_sequence(m, c->group),
		.sender = c->actor,
		.device = c->device,
		.payload = payload,
		.payload_len = len,
	};
	memcpy(rec->mid, c->hash, 16);
	memcpy(rec->nonce, nonce, 16);
	m->n_recs++;
	chat_schedule_fanout(m, rec->offset);
}

static const int statuses[] = {
	[GROUP_ACCEPTED] = ST_OK,
	[GROUP_STALE] = ST_GROUP_EPOCH,
	[GROUP_FORKED] = ST_GROUP_HISTORY,
	[GROUP_EXISTS] = ST_EXISTS,
	[GROUP_UNKNOWN] = ST_NOT_FOUND,
	[GROUP_NOT_MEMBER] = ST_NOT_FOUND, /* do not reveal that the group exists */
	[GROUP_FORBIDDEN] = ST_ROLE,
	[GROUP_NO_TARGET] = ST_NO_TARGET,
	[GROUP_ALREADY_MEMBER] = ST_MEMBER,
	[GROUP_FULL] = ST_GROUP_FULL,
	[GROUP_BAD_INVITE] = ST_LINK,
	[GROUP_BAD_RULES] = ST_BAD_REQUEST,
};

/* Loads the group's state, or zeros if the group does not exist. */
static int load_state(struct fsm *m, uint64_t group, struct groupstate *s, struct err *e)
{
	uint64_t key = __builtin_bswap64(group);
	uint32_t len;
	const uint8_t *row = row_get(m->store, T_GROUP, &key, 8, &len);

	memset(s, 0, sizeof *s);
	return row && groupstate_decode(s, row + GROUP_ROW, len - GROUP_ROW, e) ?
		       err_wrap(e, "shard %u", m->shard) :
		       0;
}

static void save_state(struct fsm *m, const struct groupstate *s)
{
	uint64_t key = __builtin_bswap64(s->group);
	bool first = !group_row(m, s->group);
	struct buf b = BUF_INIT;
	uint8_t *row;

	groupstate_encode(&b, s);
	row = row_put(m->store, T_GROUP, &key, 8, GROUP_ROW + (uint32_t)b.len);
	memcpy(row + GROUP_ROW, b.data, b.len);
	put_u32(row + G_EPOCH, s->epoch);
	put_u32(row + G_RULES, s->rules);
	if (first)
		put_u64(row + G_CREATED, m->time_ms);
	row_dirty(m->store, row);
	buf_release(&b);
}

/* Stores an accepted change and appends its record. The record's payload points into the new
 * row, which is safe because dirty rows are not evicted. */
static int commit_change(struct fsm *m, const struct groupstate *s, const struct groupchange *c,
			 const uint8_t *bytes, size_t len, uint64_t stamp, const uint8_t nonce[16],
			 struct result *r)
{
	uint64_t offset = store_meta(m->store)->next_offset + m->n_recs;
	uint8_t key[12], *row;

	row = group_row(m, s->group);
	if (!group_members_update(m, s, offset, row ? get_u64(row + G_LAST_N) + 1 : 1))
		return ST_GROUP_BUSY;
	save_state(m, s);
	row = row_put(m->store, T_GROUP_CHANGE, key, change_key(key, s->group, s->epoch),
		      (uint32_t)len);
	memcpy(row, bytes, len);
	row_dirty(m->store, row);
	append_change_record(m, c, stamp, nonce, row, (uint32_t)len);
	if (c->action != GROUPCHANGE_ERASED)
		storage_quota_charge_permanent(m, c->actor, (uint32_t)len);
	r->next = chat_group_copy_bytes(m, s->group, len);
	r->epoch = s->epoch;
	r->lamport = r->stamp = stamp;
	r->offset = offset;
	r->time_ms = m->time_ms;
	return ST_OK;
}

/* Detects a retry after a lost response. */
static bool change_already_applied(struct fsm *m, const struct groupstate *s,
				   const struct groupchange *c, const struct chat_change *request)
{
	uint32_t len = 0;
	const uint8_t *stored = s->group && c->epoch <= s->epoch ?
					change_row(m, s->group, c->epoch, &len) :
					NULL;

	return stored && len == request->len && !memcmp(stored, request->bytes, len);
}

static int apply_change(struct fsm *m, const struct cmd *c, const uint8_t nonce[16],
			struct result *r, struct err *e)
{
	struct chat_change request;
	struct groupchange change;
	struct groupstate state;
	enum group_verdict verdict;
	uint64_t stamp;
	struct err ignored;

	r->status = ST_BAD_REQUEST;
	if (!chat_change_get(&request, c) ||
	    groupchange_decode(&change, request.bytes, request.len, &ignored) ||
	    change.group != c->account || change.device != c->device)
		return 0;
	r->status = ST_SIGNATURE;
	if (groupchange_verify(&change, request.key, &ignored))
		return 0;
	if (load_state(m, c->account, &state, e))
		return e->code;
	if (change_already_applied(m, &state, &change, &request)) {
		r->status = ST_OK;
		r->dup = true;
		r->epoch = change.epoch;
		return 0;
	}
	verdict = groupstate_apply(&state, &change);
	r->status = statuses[verdict];
	if (verdict == GROUP_STALE || verdict == GROUP_FORKED) {
		/* Only members and holders of the invite link may learn the current epoch. */
		if (groupstate_role(&state, change.actor) == GROUP_ROLE_NONE &&
		    !groupchange_verify_invite(&change, state.invite_key)) {
			r->status = ST_NOT_FOUND;
			return 0;
		}
		r->epoch = state.epoch;
		service_reply(m, r, state.hash, sizeof state.hash);
	}
	/* Leaving and removal are exempt from the quota: each needs an earlier, charged add. */
	if (!r->status && change.action != GROUPCHANGE_LEAVE &&
	    change.action != GROUPCHANGE_REMOVE && storage_quota_exhausted(m, change.actor, false))
		r->status = ST_STORAGE_QUOTA;
	if (!r->status)
		r->status = chat_next_timestamp(m, request.seen, 0, &stamp, r);
	if (!r->status)
		r->status = commit_change(m, &state, &change, request.bytes, request.len, stamp,
					  nonce, r);
	return 0;
}

/* Records in the group's chain that a member's devices changed, or that it was re-registered or
 * erased (list_epoch is 0). The server writes this change in the member's name, as device 0. */
int chat_group_apply_notice(struct fsm *m, uint64_t group, uint64_t account,
			    const struct chat_copy *notice, const uint8_t nonce[16], struct err *e)
{
	enum groupchange_action action = notice->list_epoch ? GROUPCHANGE_DEVICE :
							      GROUPCHANGE_ERASED;
	struct result unused = { 0 };
	struct groupchange change;
	struct groupstate state;
	struct buf b = BUF_INIT;
	uint64_t stamp;

	if (load_state(m, group, &state, e))
		return e->code;
	if (groupstate_role(&state, account) == GROUP_ROLE_NONE)
		return 0;
	if (notice->flags & CHAT_FLAG_REREGISTERED)
		action = GROUPCHANGE_REREGISTERED;
	groupstate_init_change(&state, &change, action, account, 0);
	change.number = notice->list_epoch;
	groupchange_sign(&change, NULL, NULL);
	groupchange_encode(&b, &change);
	if (groupstate_apply(&state, &change) == GROUP_ACCEPTED &&
	    !chat_next_timestamp(m, 0, 0, &stamp, &unused))
		commit_change(m, &state, &change, b.data, b.len, stamp, nonce, &unused);
	buf_release(&b);
	return 0;
}

static int apply_command(struct fsm *m, const struct cmd *c, const uint8_t nonce[16],
			 struct result *r, struct err *e)
{
	struct cmd_send s;
	uint32_t group_epoch;

	r->status = ST_BAD_REQUEST;
	switch (chat_op(c)) {
	case CHAT_SEND:
		return chat_send_get(&s, &group_epoch, c) ?
			       chat_apply_send(m, &s, &group_epoch, nonce, r, e, &r->status) :
			       0;
	case CHAT_CHANGE:
		return apply_change(m, c, nonce, r, e);
	case CHAT_COPY:
	case CHAT_ACCOUNT_NOTICE:
		return chat_apply_copy(m, c, nonce, e, &r->status);
	case CHAT_FANOUT_OFFSET:
		r->status = chat_apply_fanout_offset(m, c);
		return 0;
	}
	return 0;
}

static void query_state(struct fsm *m, uint64_t group, struct result *r, struct buf *out)
{
	uint64_t key = __builtin_bswap64(group);
	uint32_t len;
	const uint8_t *row = row_get(m->store, T_GROUP, &key, 8, &len);

	r->epoch = get_u32(row + G_EPOCH);
	r->n = get_u64(row + G_LAST_N);
	r->time_ms = get_u64(row + G_CREATED);
	buf_put(out, row + GROUP_ROW, len - GROUP_ROW);
	r->n_records = 1;
}

/* Returns the changes from epoch q->from. r->next is the first epoch that was not returned. */
static void query_changes(struct fsm *m, uint64_t group, const struct query *q, struct result *r,
			  struct buf *out)
{
	uint64_t epoch = q->from ? q->from : 1, last_epoch = get_u32(group_row(m, group) + G_EPOCH);
	uint32_t limit = q->limit ? q->limit : 100;
	uint32_t max_bytes = q->max_bytes ? q->max_bytes : QUERY_BYTES_MAX;

	r->epoch = (uint32_t)last_epoch;
	for (; epoch <= last_epoch && limit && out->len < max_bytes; epoch++, limit--) {
		uint32_t len = 0;
		const uint8_t *change = change_row(m, group, (uint32_t)epoch, &len);

		buf_lv(out, change, len);
		r->n_records = 1;
	}
	r->next = epoch;
	r->complete = epoch > last_epoch;
}

struct record_lookup {
	uint64_t group, lamport; /* the wanted record; a timestamp of 0 matches any */
	struct record seen;	 /* the last record that was read; its pointers are invalid */
	struct buf *out;	 /* receives the wanted record */
};

static bool on_record(void *arg, const struct record *rec)
{
	struct record_lookup *lookup = arg;

	lookup->seen = *rec;
	if (rec->key == lookup->group && rec->n &&
	    (!lookup->lamport || rec->lamport == lookup->lamport))
		record_put_wire(lookup->out, rec);
	return false;
}

/* Binary search among the group's records. Reads by key return their original timestamps, which
 * ascend even across moves. */
static int search_by_lamport(struct fsm *m, struct record_lookup *lookup, struct err *e)
{
	uint64_t low = 1, high = store_key_last(m->store, lookup->group), oldest;

	while (low <= high && !lookup->out->len) {
		uint64_t middle = low + (high - low) / 2;
		struct err read_error;
		int rv = store_read_key(m->store, lookup->group, middle, 1, QUERY_BYTES_MAX,
					on_record, lookup, &oldest, &read_error);

		if (rv && rv != ERR_TRUNCATED)
			return err_set(e, rv, "%s", read_error.msg);
		if (rv || lookup->seen.lamport < lookup->lamport)
			low = middle + 1;
		else
			high = middle - 1;
	}
	return 0;
}

/* Returns a record only if the account was a member when it was appended. */
static int query_record(struct fsm *m, uint64_t group, uint64_t account, const struct query *q,
			struct result *r, struct buf *out, struct err *e)
{
	struct record_lookup lookup = { .group = group, .out = out };
	int rv = 0;

	if (q->key_len > CHAT_QUERY_KEY_LEN)
		lookup.lamport = get_u64(q->key + CHAT_QUERY_KEY_LEN);
	if (q->from >= store_inbox_start(m->store))
		rv = store_read(m->store, q->from, 1, on_record, &lookup, e);
	/* The offset may refer to another shard's log. If the group has left and returned, it may
	 * also refer to an original that was redacted in the meantime. */
	if (!rv && fsm_last_move(m) &&
	    (!out->len || lookup.seen.flags & (RECORD_MOVED | RECORD_REDACTED))) {
		buf_clear(out);
		if (lookup.lamport)
			rv = search_by_lamport(m, &lookup, e);
	}
	if (out->len && !group_member_received(m, account, &lookup.seen))
		buf_clear(out);
	r->n_records = out->len > 0;
	r->status = r->n_records ? ST_OK : ST_NOT_FOUND;
	return rv;
}

static int execute_query(struct fsm *m, const struct query *q, struct result *r, struct buf *out,
			 struct err *e)
{
	bool well_formed = q->key_len == CHAT_QUERY_KEY_LEN || q->key_len == CHAT_QUERY_KEY_LEN + 8;
	uint64_t account = well_formed ? get_u64(q->key + 1) : 0;

	r->status = ST_BAD_REQUEST;
	if (!account || !chat_is_group(q->account))
		return 0;
	/* Do not reveal to a non-member that the group exists. */
	r->status = ST_NOT_FOUND;
	if (!group_member_role(m, q->account, account) ||
	    !chat_group_exists(m, q->account)) /* a corrupt store may lack the row */
		return 0;
	r->status = ST_OK;
	switch (q->key[0]) {
	case CHAT_STATE:
		query_state(m, q->account, r, out);
		return 0;
	case CHAT_CHANGES:
		query_changes(m, q->account, q, r, out);
		return 0;
	case CHAT_RECORD:
		return query_record(m, q->account, account, q, r, out, e);
	}
	r->status = ST_BAD_REQUEST;
	return 0;
}

static void estimate_cost(const struct cmd *c, struct command_cost *cost)
{
	unsigned records;

	chat_copy_cost(c, &records, &cost->extra_bytes);
	if (records)
		cost->records = records;
	cost->needs_space = chat_op(c) != CHAT_FANOUT_OFFSET;
}

static void fanout_position(struct fsm *m, struct consumer_state *state)
{
	uint64_t committed, end;

	if (!chat_fanout_pending(m, &committed, &end))
		return;
	state->offset = committed;
	state->lag = end - committed;
}

static const struct builtin_consumer fanout_consumer = {
	.name = "fanout",
	.event = EVENT_FANOUT_DUE,
	.position = fanout_position,
	.seek_rule = "skipping records would lose group messages, and the recipients' shards "
		     "discard repeated ones",
};

static bool allows_worker(const struct cmd *c)
{
	return chat_op(c) == CHAT_SEND || chat_op(c) == CHAT_CHANGE;
}

/* The commands of the fan-out are addressed to a shard. */
static uint64_t command_key(const struct cmd *c)
{
	return allows_worker(c) ? c->account : 0;
}

static const struct table_rule tables[] = {
	{ .table = T_GROUP_MEMBERS, .slot = row_slot_by_id, .export_row = group_members_export },
	{ .table = T_FANIN_POSITION, .shared = true, .import_row = fanin_import_position },
	{ .table = T_FANIN_SLOT, .slot = fanin_row_slot },
	{ 0 },
};

const struct service_ops group_service = {
	.type = CMD_GROUP,
	.apply = apply_command,
	.query = execute_query,
	.allows_worker = allows_worker,
	.cost = estimate_cost,
	.consumer = &fanout_consumer,
	.command_key = command_key,
	.tables = tables,
	.may_freeze = chat_fanout_keeps_up,
	.drained = chat_fanout_drained,
};
