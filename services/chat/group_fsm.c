/* The group chat service (group.h) in a group's own shard: permission checks on sends, the chain
 * of signed changes, and queries.
 *
 * Each change increments the group epoch. A send must name the current epoch, which shows that its
 * sender knew the current members. So must a change, and members could therefore prevent their own
 * removal with a stream of changes. An admin that loses such a race gets the group reserved.
 *
 * A `stamp` is the Lamport timestamp of a new record. */
#include "services/chat/group_fsm.h"
#include "base/cluster/slot.h"
#include "base/codec/big_endian.h"
#include "base/minmax.h"
#include "base/proto/group_rules.h"
#include "base/proto/message_class.h"
#include "services/account/quota_fsm.h"
#include "services/audit/consumer_fsm.h"
#include "services/chat/fanin.h"
#include "services/chat/group_copy.h"
#include "services/chat/group_hold.h"
#include "services/chat/group_members.h"
#include "services/chat/group_profiles.h"
#include "services/chat/send.h"
#include "services/events.h"

#define RESERVATION_MS 10000 /* for an admin to fetch the latest changes and submit its own again */
#define REPLAY_RECORDS_MAX 64 /* postponed notices that one command appends */

static struct group_row *group_row(struct fsm *m, uint64_t group)
{
	return row_get_id(m->store, T_GROUP, group, NULL);
}

bool chat_group_exists(struct fsm *m, uint64_t group)
{
	return group_row(m, group) != NULL;
}

int chat_group_check_send(struct fsm *m, const struct cmd_send *s, struct send_result *r)
{
	unsigned role = group_member_role(m, s->to, s->from);
	const struct group_row *row;

	if (!role)
		return ST_NOT_MEMBER;
	row = group_row(m, s->to);
	if (!row) {
		store_report_missing_row(m->store, T_GROUP);
		return ST_NOT_MEMBER; /* the batch fails, and the replica is repaired */
	}
	/* A sender with the current state knows its role, and can tell its user the exact cause. */
	if (s->group_epoch != row->epoch || row->has_postponed) {
		r->group_epoch = row->epoch;
		return ST_GROUP_EPOCH;
	}
	if (role == GROUP_MEMBER_WAITING ||
	    (s->cls == CLASS_MESSAGE && role < GROUP_ROLE_ADMIN && row->rules & GROUPRULES_SEND))
		return ST_ROLE;
	return ST_OK;
}

uint64_t chat_group_next_sequence(struct fsm *m, uint64_t group)
{
	struct group_row *row = group_row(m, group);
	uint64_t n = ++row->last_n;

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
	[GROUP_OLD_LIST] = ST_LIST_EPOCH,
	[GROUP_NO_TARGET] = ST_NO_TARGET,
	[GROUP_ALREADY_MEMBER] = ST_MEMBER,
	[GROUP_FULL] = ST_GROUP_FULL,
	[GROUP_BAD_INVITE] = ST_LINK,
	[GROUP_BAD_RULES] = ST_BAD_REQUEST,
};

/* Loads the group's state, or zeros if the group does not exist. */
static int load_state(struct fsm *m, uint64_t group, struct groupstate *s, struct err *e)
{
	uint32_t len;
	const struct group_row *row = row_get_id(m->store, T_GROUP, group, &len);

	memset(s, 0, sizeof *s);
	return row && groupstate_decode(s, row->state, len - sizeof *row, e) ?
		       err_wrap(e, "shard %u", m->shard) :
		       0;
}

static bool is_reserved(struct fsm *m, const struct group_row *row)
{
	return m->time_ms < fsm_checked_deadline(m, row->reserved_until_ms, RESERVATION_MS);
}

static void save_state(struct fsm *m, const struct groupstate *s)
{
	struct buf b = BUF_INIT;
	struct group_row *row;

	groupstate_encode(&b, s);
	row = row_put_id(m->store, T_GROUP, s->group, sizeof *row + (uint32_t)b.len);
	memcpy(row->state, b.data, b.len);
	if (s->epoch == 1)
		row->restore_epoch = fsm_last_restore(m).epoch;
	row->epoch = s->epoch;
	row->rules = s->rules;
	if (!is_reserved(m, row)) /* a change after the deadline allows a new reservation */
		row->reserved_until_ms = 0;
	buf_release(&b);
}

/* Stores an accepted change and appends its record. The record's payload points into the new
 * row, which is safe because dirty rows are not evicted. */
static int commit_change(struct fsm *m, const struct groupstate *s, const struct groupchange *c,
			 const uint8_t *bytes, size_t len, uint64_t stamp, const uint8_t nonce[16])
{
	uint64_t offset = store_meta(m->store)->next_offset + m->n_recs;
	uint8_t key[12], *row;
	const struct group_row *group = group_row(m, s->group);

	if (!group_members_update(m, s, offset, group ? group->last_n + 1 : 1))
		return ST_GROUP_BUSY;
	save_state(m, s);
	group_profiles_on_change(m, s, c);
	row = row_put(m->store, T_GROUP_CHANGE, key, change_key(key, s->group, s->epoch),
		      (uint32_t)len);
	memcpy(row, bytes, len);
	append_change_record(m, c, stamp, nonce, row, (uint32_t)len);
	if (c->action != GROUPCHANGE_EVICTED)
		storage_quota_charge_permanent(m, c->actor, (uint32_t)len);
	return ST_OK;
}

/* Detects a retry after a lost response. */
static bool change_already_applied(struct fsm *m, const struct groupstate *s,
				   const struct groupchange *c, struct bytes encoded)
{
	uint32_t len = 0;
	const uint8_t *stored = s->group && c->epoch <= s->epoch ?
					change_row(m, s->group, c->epoch, &len) :
					NULL;

	return stored && bytes_equal(bytes_of(stored, len), encoded);
}

/* Appends a change that the server writes in a member's name, as device 0. */
static int issue_change(struct fsm *m, struct groupstate *s, enum groupchange_action action,
			uint64_t account, uint32_t list_epoch, const uint8_t nonce[16])
{
	struct groupchange change;
	struct buf b = BUF_INIT;
	uint64_t stamp, retry_ms;
	int status;

	if (groupstate_role(s, account) == GROUP_ROLE_NONE)
		return ST_NOT_FOUND;
	groupstate_init_change(s, &change, action, account, 0);
	change.number = list_epoch;
	groupchange_sign(&change, NULL, NULL);
	groupchange_encode(&b, &change);
	status = statuses[groupstate_apply(s, &change)];
	if (!status)
		status = chat_next_timestamp(m, 0, 0, &stamp, &retry_ms);
	if (!status)
		status = commit_change(m, s, &change, b.data, b.len, stamp, nonce);
	buf_release(&b);
	return status;
}

/* A reservation ends with an admin's change or at its deadline. The next one needs a change in
 * between, so that repeating an old change cannot hold up the members. A rekey is often obsolete
 * after a race, and would leave its reservation unused. */
static void reserve_group(struct fsm *m, const struct groupchange *c)
{
	struct group_row *row = group_row(m, c->group);

	if (c->action == GROUPCHANGE_REKEY || row->reserved_until_ms)
		return;
	row->reserved_until_ms = m->time_ms + RESERVATION_MS;
	row_dirty(m->store, row);
}

/* Leaving is exempt, so that an admin cannot prevent it. It cannot be repeated without a join. */
static bool awaits_admin(struct fsm *m, const struct groupchange *c)
{
	const struct group_row *row = group_row(m, c->group);

	return row && c->action != GROUPCHANGE_LEAVE && is_reserved(m, row);
}

/* A member's request ends the wait for postponed notices; see chat_replay_change. */
static bool is_restoring(struct fsm *m, uint64_t group)
{
	struct group_row *row = group_row(m, group);

	return row && (group_hold_check(m, row) || row->has_postponed);
}

OP_HANDLER(chat_change_group)
{
	struct groupchange change;
	struct groupstate state;
	enum group_verdict verdict;
	uint64_t stamp;
	struct err ignored;
	bool by_admin;

	if (groupchange_decode(&change, req->change.data, req->change.len, &ignored) ||
	    change.group != req->group || groupchange_is_server_issued(&change))
		return ST_BAD_REQUEST;
	if (groupchange_verify(&change, &ignored))
		return ST_SIGNATURE;
	if (load_state(m, req->group, &state, ctx->err))
		return ctx->err->code;
	if (change_already_applied(m, &state, &change, req->change)) {
		res->dup = true;
		res->epoch = change.epoch;
		return ST_OK;
	}
	if (change.action == GROUPCHANGE_LEAVE && change.epoch == GROUPCHANGE_ANY_EPOCH) {
		/* The member may be unable to replay, so postponed notices do not delay this. */
		if (groupstate_role(&state, change.actor) &&
		    group_hold_check(m, group_row(m, req->group)))
			return ST_GROUP_RESTORING;
		res->epoch = state.epoch + 1;
		return issue_change(m, &state, GROUPCHANGE_EVICTED, change.actor, 0, ctx->nonce);
	}
	by_admin = groupstate_role(&state, change.actor) == GROUP_ROLE_ADMIN;
	verdict = groupstate_apply(&state, &change);
	if (verdict == GROUP_STALE && by_admin)
		reserve_group(m, &change);
	if (verdict == GROUP_STALE || verdict == GROUP_FORKED) {
		/* Only members and holders of the invite link may learn the current epoch. */
		if (groupstate_role(&state, change.actor) == GROUP_ROLE_NONE &&
		    !groupchange_verify_invite(&change, state.invite_key))
			return ST_NOT_FOUND;
		res->epoch = state.epoch;
		memcpy(res->hash, state.hash, sizeof state.hash);
	}
	if (verdict != GROUP_ACCEPTED)
		return statuses[verdict];
	if (is_restoring(m, req->group))
		return ST_GROUP_RESTORING;
	if (!by_admin && awaits_admin(m, &change))
		return ST_GROUP_RESERVED;
	/* Leaving and removal are exempt from the quota: each needs an earlier, charged add. */
	if (change.action != GROUPCHANGE_LEAVE && change.action != GROUPCHANGE_REMOVE &&
	    storage_quota_exhausted(m, change.actor, false))
		return ST_STORAGE_QUOTA;
	if (chat_next_timestamp(m, req->seen, 0, &stamp, &res->retry_ms))
		return ST_CLOCK;
	if (commit_change(m, &state, &change, req->change.data, req->change.len, stamp, ctx->nonce))
		return ST_GROUP_BUSY;
	if (by_admin) /* the row is dirty already */
		group_row(m, req->group)->reserved_until_ms = 0;
	res->epoch = state.epoch;
	res->copy_bytes = chat_group_copy_bytes(m, req->group, req->change.len);
	return ST_OK;
}

/* Records in the group's chain that a member's devices changed, or that it was re-registered or
 * erased (list_epoch is 0). */
int chat_group_apply_notice(struct fsm *m, uint64_t group, const struct chat_notice_request *notice,
			    const uint8_t nonce[16], struct err *e)
{
	const struct member_notice n = { notice->account, notice->list_epoch,
					 notice->reregistered };
	struct groupstate state;

	if (load_state(m, group, &state, e))
		return e->code;
	if (groupstate_role(&state, n.account) && is_restoring(m, group))
		group_hold_update(m, &state, &n);
	else
		issue_change(m, &state, member_notice_action(&state, &n), n.account, n.list_epoch,
			     nonce);
	return 0;
}

static int issue_postponed(struct fsm *m, uint64_t group, const uint8_t nonce[16], struct err *e)
{
	struct groupstate state;
	struct member_notice n;

	for (unsigned i = 0; i < REPLAY_RECORDS_MAX && group_hold_take(m, group, &n); i++) {
		if (load_state(m, group, &state, e))
			return e->code;
		issue_change(m, &state, member_notice_action(&state, &n), n.account, n.list_epoch,
			     nonce);
	}
	return 0;
}

/* The change has passed the gateway's checks, the quota and the reservation the first time. */
static int append_again(struct fsm *m, struct groupstate *state, const struct groupchange *change,
			const struct chat_replay_change_request *req, const uint8_t nonce[16],
			uint64_t *retry_ms)
{
	uint64_t stamp;

	if (groupstate_apply(state, change) != GROUP_ACCEPTED)
		return ST_GROUP_HISTORY;
	if (chat_next_timestamp(m, req->seen, 0, &stamp, retry_ms))
		return ST_CLOCK;
	if (commit_change(m, state, change, req->change.data, req->change.len, stamp, nonce))
		return ST_GROUP_BUSY;
	m->recs[m->n_recs - 1].msg_flags |= CHAT_FLAG_REPLAYED;
	group_hold_start(m, group_row(m, req->group));
	group_hold_update(m, state, NULL);
	return ST_OK;
}

OP_HANDLER(chat_replay_change)
{
	struct groupchange change;
	struct groupstate state;
	int rv = ST_OK;

	if (groupchange_decode(&change, req->change.data, req->change.len, NULL) ||
	    change.group != req->group)
		return ST_BAD_REQUEST;
	if (load_state(m, req->group, &state, ctx->err))
		return ctx->err->code;
	/* After a change of the log key no seal is valid, but the hold must still end. */
	if (!req->sealed && !change_already_applied(m, &state, &change, req->change))
		return ST_SIGNATURE;
	if (change.epoch == state.epoch + 1)
		rv = append_again(m, &state, &change, req, ctx->nonce, &res->retry_ms);
	else if (change.epoch <= state.epoch &&
		 !change_already_applied(m, &state, &change, req->change))
		rv = ST_GROUP_HISTORY;
	if (rv || !state.group)
		return rv;
	/* A caller that is ahead is about to replay more. */
	if (!group_hold_check(m, group_row(m, req->group)) && change.epoch <= state.epoch)
		rv = issue_postponed(m, req->group, ctx->nonce, ctx->err);
	res->epoch = (uint32_t)min_u64(state.epoch, change.epoch);
	res->blocked = group_row(m, req->group)->epoch == change.epoch &&
		       group_row(m, req->group)->has_postponed;
	return rv;
}

/* A non-member must not learn that the group exists. A corrupt store may lack the group's row. */
static bool is_visible(struct fsm *m, uint64_t group, uint64_t account)
{
	return group_member_role(m, group, account) && chat_group_exists(m, group);
}

OP_HANDLER(chat_get_group)
{
	const struct group_row *row;
	uint32_t len;

	if (!is_visible(m, req->group, req->requester))
		return ST_NOT_FOUND;
	row = row_get_id(m->store, T_GROUP, req->group, &len);
	res->state = bytes_of(row->state, len - sizeof *row);
	return ST_OK;
}

OP_HANDLER(chat_get_changes)
{
	uint64_t epoch = req->from, limit = req->limit, last_epoch;
	struct buf *out = &ctx->scratch;

	if (!is_visible(m, req->group, req->requester))
		return ST_NOT_FOUND;
	last_epoch = group_row(m, req->group)->epoch;
	for (; epoch <= last_epoch && limit && out->len < QUERY_BYTES_MAX; epoch++, limit--) {
		uint32_t len = 0;
		const uint8_t *change = change_row(m, req->group, (uint32_t)epoch, &len);

		chat_signed_change_put(out, &(struct chat_signed_change){ { change, len } });
	}
	res->changes = buf_bytes(out);
	res->next = epoch;
	res->complete = epoch > last_epoch;
	return ST_OK;
}

OP_HANDLER(chat_put_profile_keys)
{
	struct groupstate state;

	if (load_state(m, req->group, &state, ctx->err))
		return ctx->err->code;
	if (!groupstate_identity(&state, req->requester).list_epoch)
		return ST_NOT_FOUND;
	if (req->epoch != state.epoch)
		return ST_GROUP_EPOCH;
	group_profiles_put(m, &state, req->requester, req->entries);
	return ST_OK;
}

OP_HANDLER(chat_get_profile_keys)
{
	if (!is_visible(m, req->group, req->requester) ||
	    group_member_role(m, req->group, req->requester) == GROUP_MEMBER_WAITING)
		return ST_NOT_FOUND;
	res->epoch = group_row(m, req->group)->epoch;
	res->position = group_profiles_get(m, req->group, req->after, &ctx->scratch);
	res->entries = buf_bytes(&ctx->scratch);
	return ST_OK;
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

OP_HANDLER(chat_get_record)
{
	struct buf *out = &ctx->scratch;
	struct record_lookup lookup = { .group = req->group, .lamport = req->lamport, .out = out };
	int rv = 0;

	if (!is_visible(m, req->group, req->requester))
		return ST_NOT_FOUND;
	if (req->offset >= store_inbox_start(m->store))
		rv = store_read(m->store, req->offset, 1, on_record, &lookup, ctx->err);
	/* The offset may refer to another shard's log. If the group has left and returned, it may
	 * also refer to an original that was redacted in the meantime. */
	if (!rv && fsm_last_move(m) &&
	    (!out->len || lookup.seen.flags & (RECORD_MOVED | RECORD_REDACTED))) {
		buf_clear(out);
		if (lookup.lamport)
			rv = search_by_lamport(m, &lookup, ctx->err);
	}
	if (rv || !out->len || !group_member_received(m, req->requester, &lookup.seen))
		return rv ? rv : ST_NOT_FOUND;
	res->record = buf_bytes(out);
	return ST_OK;
}

static void estimate_cost(const struct operation *op, const void *request,
			  struct command_cost *cost)
{
	const struct chat_notice_request *notice = request;
	const struct chat_copy_request *copy = request;

	if (op == &chat_copy_op) {
		cost->records = chat_copy_records_max(copy);
	} else if (op == &chat_notice_op) {
		cost->records = (unsigned)(notice->groups.len / 8);
	} else if (op == &chat_replay_change_op) {
		cost->records = REPLAY_RECORDS_MAX;
	}
	/* The copies share their payload, which the size of the command covers. */
	cost->extra_bytes = cost->records * CHAT_RECORD_OVERHEAD;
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

static const struct table_rule tables[] = {
	{ .table = T_GROUP_MEMBERS,
	  .slot = row_slot_by_id,
	  .export_row = group_members_export,
	  .purge_row = group_members_purge },
	{ .table = T_FANIN_POSITION, .shared = true, .import_row = fanin_import_position },
	{ .table = T_FANIN_SLOT, .slot = fanin_row_slot },
	{ 0 },
};

#define TABLE "services/chat/group.tbl"
#include "services/operation_define.inc"

const struct service_ops group_service = {
	.operations = operations,
	.cost = estimate_cost,
	.consumer = &fanout_consumer,
	.tables = tables,
	.may_freeze = chat_fanout_keeps_up,
	.drained = chat_fanout_drained,
};
