/* Group changes in the timeline, and the check of deletions by admins.
 *
 * Two sources report a change, in either order. The session manager reports that it is authentic,
 * and the server's notice in the inbox gives its timestamp. A change that has only a notice
 * is a hidden row. A verified change without a notice is shown after
 * the group's last message until the notice arrives, so the server cannot conceal it.
 *
 * The group's shard orders its changes and messages together. A deletion of another account's
 * message is valid if its author was an admin at that point of the order. A device that catches up
 * later thus reaches the same result as one that was online. `group_admins` holds the rows of the
 * changes that granted and revoked each term of office. */
#include "base/map.h"
#include "client/timeline/exchange/group_changes.h"
#include "client/timeline/exchange/invitations.h"
#include "client/timeline/exchange/resend_answers.h"
#include "client/timeline/model/consent.h"
#include "client/timeline/model/controls.h"
#include "client/timeline/model/pools.h"
#include "client/timeline/model/state.h"

#define TERMS_CHECKED "64" /* per deletion; an admin can create any number */

/* ---- Rows -------------------------------------------------------------------------------- */

static bool find_change(struct quipu *q, uint64_t group, const uint8_t hash[SHA256_LEN],
			struct msgrow *row)
{
	return msgrow_find_key(q, group, msgrow_key(q, group, hash), row) &&
	       row->kind == QUIPU_MESSAGE_GROUP_CHANGE &&
	       memcmp(row->mid, hash, sizeof row->mid) == 0;
}

static void init_change(struct quipu *q, const struct groupchange *c, struct msgrow *row)
{
	*row = (struct msgrow){ .conversation = c->group,
				.author = c->actor,
				.device = c->device,
				.key = msgrow_key(q, c->group, c->hash),
				.kind = QUIPU_MESSAGE_GROUP_CHANGE,
				.flags = ROW_UNPLACED,
				.time_ms = clock_wall_ms(q->clock) };
	memcpy(row->mid, c->hash, sizeof row->mid);
}

static void insert_change(struct quipu *q, const struct groupchange *c, struct msgrow *row)
{
	struct buf body = BUF_INIT;

	if (!timeline_is_accepted(q, c->group))
		row->flags |= ROW_REQUEST;
	groupchange_encode(&body, c);
	msgrow_insert(q, row, buf_bytes(&body));
	buf_release(&body);
	pools_trim(q, row->pool, row->author);
}

static void set_place(struct msgrow *row, uint64_t lamport, uint64_t time_ms, uint64_t inbox)
{
	row->flags &= ~(unsigned)ROW_UNPLACED;
	row->lamport = lamport < LAMPORT_MAX ? lamport : LAMPORT_MAX;
	row->position = position_of(row->lamport);
	row->time_ms = time_ms < CLOCK_UNIX_MAX_MS ? time_ms : CLOCK_UNIX_MAX_MS;
	row->inbox = inbox;
}

static void move_change(struct quipu *q, struct msgrow *row, uint64_t lamport, uint64_t time_ms,
			uint64_t inbox)
{
	if (!(row->flags & ROW_UNPLACED))
		return;
	set_place(row, lamport, time_ms, inbox);
	msgrow_update(q, row);
	if (row->lane == LANE_VISIBLE)
		runtime_emit_change(q, QUIPU_EVENT_TIMELINE, row->conversation);
	db_exec(q->db,
		"UPDATE messages INDEXED BY messages_task SET task = ?"
		" WHERE task <> 0 AND task = ? AND conversation = ?",
		"iii", TASK_CHECK_ADMIN, TASK_AWAIT_NOTICE, row->conversation);
}

static bool adds_this_account(const struct quipu *q, const struct groupchange *c)
{
	bool joins = c->action == GROUPCHANGE_CREATE && c->actor == q->account;
	uint32_t i;

	if (c->action != GROUPCHANGE_CREATE && c->action != GROUPCHANGE_ADD)
		return false;
	for (i = 0; i < c->n; i++)
		joins = joins || c->targets[i] == q->account;
	return joins;
}

/* Only the latest addition counts. An import brings the older ones last. */
static void record_inviter(struct quipu *q, const struct groupchange *c, unsigned flags)
{
	struct summary s;

	if (!adds_this_account(q, c) || is_group_id(c->actor))
		return;
	summary_get(q, c->group, &s);
	if (s.inviter && flags & ROW_IMPORTED)
		return;
	s.inviter = c->actor;
	if (flags & ROW_REMOVED_SIGNER || (c->actor == q->account && !(flags & ROW_IMPORTED) &&
					   !sessions_change_is_own(q->sessions, c)))
		s.inviter = 0;
	summary_put(q, &s);
	q->timeline->invitations_checked = false;
}

static bool concerns_only_keys(const struct groupchange *c)
{
	return c->action == GROUPCHANGE_DEVICE || c->action == GROUPCHANGE_REKEY;
}

/* Makes a verified change visible, and returns false if it already was. A hidden row is replaced
 * by one with a new ID, which causes QUIPU_EVENT_MESSAGE. */
static bool show_change(struct quipu *q, const struct groupchange *c, unsigned flags,
			struct msgrow *row)
{
	struct msgrow stored;
	bool known = find_change(q, c->group, c->hash, &stored);

	record_inviter(q, c, flags);
	if (known && stored.lane != LANE_HIDDEN) {
		*row = stored;
		return false;
	}
	init_change(q, c, row);
	row->flags |= flags;
	if (known)
		msgrow_delete(q, &stored);
	if (concerns_only_keys(c))
		return false;
	if (known && !(stored.flags & ROW_UNPLACED)) {
		set_place(row, stored.lamport, stored.time_ms, stored.inbox);
	} else {
		row->position = msgrow_last_position(q, c->group) + 1;
		row->lamport = row->position >> 8;
	}
	insert_change(q, c, row);
	return true;
}

static bool admits_member(const struct groupchange *c)
{
	return groupchange_admits(c) ||
	       (c->action == GROUPCHANGE_JOIN && !groupchange_concerns_request(c));
}

void group_changes_on_notice(struct quipu *q, const struct client_record *r)
{
	struct groupchange c;
	struct msgrow row;
	bool valid, known;

	valid = is_group_id(r->group) && r->body.len &&
		!groupchange_decode(&c, r->body.data, r->body.len, NULL) && c.group == r->group;
	if (r->flags & CLIENT_RECORD_REQUEST && valid && adds_this_account(q, &c))
		invitations_on_added(q, r, c.actor,
				     find_change(q, c.group, c.hash, &row) &&
					     (row.inbox || row.flags & ROW_IMPORTED));
	else if (r->flags & CLIENT_RECORD_REQUEST)
		invitations_on_request(q, r);
	else if (valid && adds_this_account(q, &c))
		invitations_on_added_by_contact(q, c.group, r->lamport);
	if (!valid || concerns_only_keys(&c))
		return;
	known = find_change(q, c.group, c.hash, &row);
	if (!known)
		init_change(q, &c, &row);
	if (r->flags & CLIENT_RECORD_REPLAYED && admits_member(&c))
		resend_on_lost_admission(q, &row, r->lamport);
	if (known) {
		move_change(q, &row, r->lamport, r->time_ms, r->n);
		return;
	}
	set_place(&row, r->lamport, r->time_ms, r->n);
	msgrow_hide(q, &row, HIDDEN_ROW_MS);
	insert_change(q, &c, &row);
}

bool group_changes_import(struct quipu *q, const struct groupchange *c, uint64_t lamport,
			  uint64_t time_ms)
{
	struct msgrow row;
	bool is_new = show_change(q, c, ROW_IMPORTED, &row);

	if (row.id)
		move_change(q, &row, lamport, time_ms, 0);
	return is_new;
}

/* ---- Admins ------------------------------------------------------------------------------ */

/* Makes the open terms of office match the group's state after the change in row `id`. */
static void update_admins(struct quipu *q, const struct groupstate *state, uint64_t id)
{
	sqlite3_stmt *s = db_query(q->db,
				   "SELECT account FROM group_admins"
				   " INDEXED BY group_admins_revoked"
				   " WHERE conversation = ? AND revoked = 0",
				   "i", state->group);
	struct map admins;
	uint32_t i;

	map_init(&admins);
	while (db_step(q->db, s))
		map_put(&admins, db_u64(s, 0), q);
	for (i = 0; i < state->n; i++)
		if (state->roles[i] >= GROUP_ROLE_ADMIN && !map_del(&admins, state->members[i]))
			db_exec(q->db, "REPLACE INTO group_admins VALUES(?, ?, ?, 0)", "iii",
				state->group, state->members[i], id);
	MAP_FOREACH(slot, &admins)
		db_exec(q->db,
			"UPDATE group_admins INDEXED BY group_admins_revoked SET revoked = ?"
			" WHERE conversation = ? AND account = ? AND revoked = 0",
			"iii", id, state->group, slot->key);
	map_release(&admins);
}

/* A change affects only the roles of its actor and its targets. If that includes this account,
 * it may have missed earlier changes. */
static bool affects_admins(struct quipu *q, const struct groupstate *state,
			   const struct groupchange *c)
{
	for (uint32_t i = 0; i <= c->n; i++) {
		uint64_t account = i < c->n ? c->targets[i] : c->actor;
		bool was_admin = db_scalar(q->db,
					   "SELECT 1 FROM group_admins WHERE conversation = ?"
					   " AND revoked = 0 AND account = ?",
					   "ii", c->group, account);

		if (account == q->account ||
		    was_admin != (groupstate_role(state, account) >= GROUP_ROLE_ADMIN))
			return true;
	}
	return false;
}

void group_changes_on_applied(struct quipu *q, const struct groupchange *c)
{
	const struct groupstate *state;
	struct msgrow row;

	show_change(q, c, sessions_signer_was_removed(q->sessions, c) ? ROW_REMOVED_SIGNER : 0,
		    &row);
	state = runtime_group_state(q, c->group);
	if (state && row.id && affects_admins(q, state, c))
		update_admins(q, state, row.id);
}

enum verdict { VERDICT_DENIED, VERDICT_UNKNOWN, VERDICT_ALLOWED };

/* The server could backdate the timestamp of a deletion, so one that arrived after the notice of
 * the revocation is denied in any case. */
static enum verdict check_term(struct quipu *q, const struct msgrow *deletion, uint64_t granted,
			       uint64_t revoked)
{
	struct msgrow change;

	/* A grant is missing if it was discarded before the user accepted the group. */
	if (msgrow_get(q, granted, &change) && change.position > deletion->position)
		return change.flags & ROW_UNPLACED ? VERDICT_UNKNOWN : VERDICT_DENIED;
	if (!revoked)
		return VERDICT_ALLOWED;
	if (!msgrow_get(q, revoked, &change))
		return VERDICT_DENIED;
	if (change.flags & ROW_UNPLACED)
		return VERDICT_UNKNOWN;
	if (change.position <= deletion->position ||
	    (change.inbox && change.inbox < deletion->inbox))
		return VERDICT_DENIED;
	return VERDICT_ALLOWED;
}

static enum verdict check_deletion(struct quipu *q, const struct msgrow *deletion)
{
	sqlite3_stmt *s = db_query(q->db,
				   "SELECT granted, revoked FROM group_admins"
				   " WHERE conversation = ? AND account = ?"
				   " ORDER BY granted DESC LIMIT " TERMS_CHECKED,
				   "ii", deletion->conversation, deletion->author);
	enum verdict best = VERDICT_DENIED;

	while (db_step(q->db, s)) {
		enum verdict verdict = check_term(q, deletion, db_u64(s, 0), db_u64(s, 1));

		if (verdict > best)
			best = verdict;
	}
	return best;
}

void group_changes_check_deletions(struct quipu *q)
{
	struct msgrow row;

	while (db_write(q->db) && msgrow_next_task(q, TASK_CHECK_ADMIN, &row)) {
		enum verdict verdict = check_deletion(q, &row);
		bool concealed = row.effect == EFFECT_DELETE; /* it was queued on this device */

		row.task = verdict == VERDICT_UNKNOWN ? TASK_AWAIT_NOTICE : TASK_NONE;
		row.effect = verdict == VERDICT_ALLOWED ? EFFECT_DELETE : EFFECT_NONE;
		msgrow_update(q, &row);
		controls_apply(q, &row, !concealed);
	}
}

bool group_changes_made_since(struct quipu *q, uint64_t group, uint64_t since_ms)
{
	return db_scalar(q->db,
			 "SELECT 1 FROM messages INDEXED BY messages_conversation"
			 " WHERE conversation = ? AND kind = ? AND author = ? AND time_ms >= ?",
			 "iiii", group, QUIPU_MESSAGE_GROUP_CHANGE, q->account, since_ms);
}
