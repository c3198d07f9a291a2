/* The group chat service (group.h) in a group's own shard: membership, permission checks on
 * sends, and the chain of signed changes.
 *
 * Each change increments the group epoch. A send must name the current epoch, which shows that its
 * sender knew the current members.
 *
 * The members row is sorted by account and has one entry per membership, which is a range of log
 * offsets. GM_SINCE is the first offset << 8 | role. GM_UNTIL is the exclusive end, or 0 for a
 * current member. Fan-out, which copies the group's records to the members' inboxes, therefore
 * finds the members as of each record, however late it runs.
 *
 * A `stamp` is the Lamport timestamp of a new record. */
#include "base/assert.h"
#include "base/codec/big_endian.h"
#include "base/proto/group_rules.h"
#include "base/proto/message_class.h"
#include "services/audit/consumer_fsm.h"
#include "services/events.h"
#include "services/chat/group.h"
#include "consensus/cluster/feature.h"
#include "services/account/quota_fsm.h"

static uint8_t *group_row(struct fsm *m, uint64_t group)
{
	uint64_t key = __builtin_bswap64(group);
	uint32_t len;

	return row_get(m->store, T_GROUP, &key, 8, &len);
}

static uint8_t *members_row(struct fsm *m, uint64_t group, uint32_t *n_entries)
{
	uint64_t key = __builtin_bswap64(group);
	uint32_t len = 0;
	uint8_t *row = row_get(m->store, T_GROUP_MEMBERS, &key, 8, &len);

	*n_entries = len / MEMBER_SIZE;
	return row;
}

/* Returns the index of the account's first entry, or the index at which it would be inserted. */
static uint32_t search_members(const uint8_t *row, uint32_t n_entries, uint64_t account)
{
	uint32_t lo = 0, hi = n_entries;

	while (lo < hi) {
		uint32_t mid = (lo + hi) / 2;

		if (get_u64(row + mid * MEMBER_SIZE + GM_ACCOUNT) < account)
			lo = mid + 1;
		else
			hi = mid;
	}
	return lo;
}

/* Returns the account's role, or 0 if it is not a member. */
static unsigned member_role(struct fsm *m, uint64_t group, uint64_t account)
{
	uint32_t n_entries, i;
	const uint8_t *row = members_row(m, group, &n_entries);

	for (i = search_members(row, n_entries, account); i < n_entries; i++) {
		const uint8_t *entry = row + i * MEMBER_SIZE;

		if (get_u64(entry + GM_ACCOUNT) != account)
			break;
		if (!get_u64(entry + GM_UNTIL))
			return (unsigned)(get_u64(entry + GM_SINCE) & 0xff);
	}
	return 0;
}

bool chat_group_exists(struct fsm *m, uint64_t group)
{
	return group_row(m, group) != NULL;
}

int chat_group_check_send(struct fsm *m, const struct cmd_send *s, uint32_t group_epoch,
			  struct result *r)
{
	unsigned role = member_role(m, s->to, s->from);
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

/* Estimates the total size of the members' copies of one record. */
uint64_t chat_group_copy_bytes(struct fsm *m, uint64_t group, size_t body_len)
{
	uint32_t n_entries;

	members_row(m, group, &n_entries);
	return n_entries * (body_len + CHAT_RECORD_OVERHEAD);
}

/* Lists the members as of the record at `offset` in ascending order, and returns their number.
 * CHAT_LEAVES is set in the ID of a member for which this record is the last. */
unsigned chat_group_recipients(struct fsm *m, uint64_t group, uint64_t offset, uint64_t *members)
{
	uint32_t n_entries, i;
	const uint8_t *row = members_row(m, group, &n_entries);
	unsigned n_recipients = 0;

	if (!row && group_row(m, group)) /* even an empty group has the row */
		store_report_missing_row(m->store, T_GROUP_MEMBERS);
	for (i = 0; row && i < n_entries; i++) {
		const uint8_t *entry = row + i * MEMBER_SIZE;
		uint64_t until = get_u64(entry + GM_UNTIL);

		if (get_u64(entry + GM_SINCE) >> 8 > offset || (until && until <= offset))
			continue;
		AN(n_recipients < 2 * CHAT_MEMBERS_MAX);
		members[n_recipients++] = get_u64(entry + GM_ACCOUNT) |
					  (until == offset + 1 ? CHAT_LEAVES : 0);
	}
	return n_recipients;
}

/* Returns the offset before which all records have been copied to their recipients. */
static uint64_t fanout_completed_offset(struct fsm *m)
{
	uint64_t committed, end;

	return chat_fanout_pending(m, &committed, &end) ? committed : UINT64_MAX;
}

static void write_member(struct buf *b, uint64_t account, uint64_t since, uint64_t until)
{
	buf_u64(b, account);
	buf_u64(b, since);
	buf_u64(b, until);
}

/* Makes the members of `state` effective from the record at `offset`, which is the last one that
 * departing members receive. Their entries stay until fan-out has passed it. Returns false if
 * there are too many such entries. */
static bool update_members(struct fsm *m, const struct groupstate *state, uint64_t offset)
{
	uint64_t key = __builtin_bswap64(state->group), fanout_done = fanout_completed_offset(m);
	struct buf b = BUF_INIT;
	uint32_t old_n, old_i = 0;
	const uint8_t *old = members_row(m, state->group, &old_n);
	unsigned new_i = 0;
	bool fits;

	while (old_i < old_n || new_i < state->n) {
		const uint8_t *entry = old_i < old_n ? old + old_i * MEMBER_SIZE : NULL;
		uint64_t account = entry ? get_u64(entry + GM_ACCOUNT) : UINT64_MAX;
		uint64_t since, until;

		if (!entry ||
		    (new_i < state->n && state->members[new_i] < account)) { /* a new member */
			write_member(&b, state->members[new_i], offset << 8 | state->roles[new_i],
				     0);
			new_i++;
			continue;
		}
		since = get_u64(entry + GM_SINCE);
		until = get_u64(entry + GM_UNTIL);
		old_i++;
		if (until) { /* a former membership */
			if (until > fanout_done)
				write_member(&b, account, since, until);
		} else if (new_i < state->n && state->members[new_i] == account) {
			write_member(&b, account, (since & ~0xffull) | state->roles[new_i], 0);
			new_i++;
		} else {
			write_member(&b, account, since, offset + 1);
		}
	}
	fits = b.len <= 2 * CHAT_MEMBERS_MAX * MEMBER_SIZE;
	if (fits) {
		uint8_t *row = row_put(m->store, T_GROUP_MEMBERS, &key, 8, (uint32_t)b.len);

		if (b.len)
			memcpy(row, b.data, b.len);
		row_dirty(m->store, row);
	}
	buf_release(&b);
	return fits;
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

	if (!update_members(m, s, offset))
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

/* Returns true for changes that involve join approval, which requires the cluster's feature level
 * to be at least FEATURE_ISOLATION. */
static bool needs_isolation_level(const struct groupchange *c)
{
	return c->action == GROUPCHANGE_APPROVE ||
	       (c->action == GROUPCHANGE_RULES && c->number & GROUPRULES_APPROVAL);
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
	if (m->level < FEATURE_ISOLATION && needs_isolation_level(&change))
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
	uint64_t group;
	struct result *r;
	struct buf *out;
};

static bool on_record(void *arg, const struct record *rec)
{
	struct record_lookup *lookup = arg;

	if (rec->key == lookup->group && rec->n) {
		record_put_wire(lookup->out, rec);
		lookup->r->n_records = 1;
	}
	return false;
}

/* Returns a record only if the account was a member when it was appended. */
static int query_record(struct fsm *m, uint64_t group, uint64_t account, const struct query *q,
			struct result *r, struct buf *out, struct err *e)
{
	struct record_lookup lookup = { group, r, out };
	uint32_t n_entries, i;
	const uint8_t *row = members_row(m, group, &n_entries);
	int rv = 0;

	r->status = ST_NOT_FOUND;
	for (i = search_members(row, n_entries, account); i < n_entries; i++) {
		const uint8_t *entry = row + i * MEMBER_SIZE;
		uint64_t until = get_u64(entry + GM_UNTIL);

		if (get_u64(entry + GM_ACCOUNT) != account)
			return 0;
		if (get_u64(entry + GM_SINCE) >> 8 <= q->from && (!until || q->from < until))
			break;
	}
	if (i < n_entries && q->from >= store_inbox_start(m->store))
		rv = store_read(m->store, q->from, 1, on_record, &lookup, e);
	if (r->n_records)
		r->status = ST_OK;
	return rv;
}

static int execute_query(struct fsm *m, const struct query *q, struct result *r, struct buf *out,
			 struct err *e)
{
	uint64_t account = q->key_len == CHAT_QUERY_KEY_LEN ? get_u64(q->key + 1) : 0;

	r->status = ST_BAD_REQUEST;
	if (!account || !chat_is_group(q->account))
		return 0;
	/* Do not reveal to a non-member that the group exists. */
	r->status = ST_NOT_FOUND;
	if (!member_role(m, q->account, account) ||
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

const struct service_ops group_service = {
	.type = CMD_GROUP,
	.apply = apply_command,
	.query = execute_query,
	.allows_worker = allows_worker,
	.cost = estimate_cost,
	.consumer = &fanout_consumer,
};
