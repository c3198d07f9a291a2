/* Consent to the groups to which non-contacts have added this account.
 *
 * The server flags the records of such a group, and summary.requested is the timestamp of the
 * latest. An answer covers the records up to a timestamp, so an account that is added again is
 * asked again. The account state carries the answers to the other devices. As on the server, a user
 * also accepts a group by writing to it, by changing it, or by accepting its inviter.
 *
 * A restore can make the server forget an acceptance, or repeat an addition. Such records do not
 * ask the user again. The device accepts the group on the server instead. */
#include "base/map.h"
#include "base/minmax.h"
#include "client/contacts/contact_list.h"
#include "client/sessions/account_state.h"
#include "client/timeline/exchange/invitations.h"
#include "client/timeline/model/consent.h"
#include "client/timeline/model/resend_rows.h"
#include "client/timeline/model/state.h"

/* Twice the server's limit, which does not count the invitations that were withdrawn. */
#define UNACCEPTED_GROUPS_MAX 512

struct invitations {
	struct buf awaited_groups; /* u64 each; checked again when one is current */
	uint64_t consent_checksum; /* of the names and acceptances in the account state */
};

void invitations_open(struct quipu *q)
{
	q->timeline->invitations = runtime_alloc(q, sizeof(struct invitations));
}

void invitations_close(struct quipu *q)
{
	buf_release(&q->timeline->invitations->awaited_groups);
}

/* ---- Records ----------------------------------------------------------------------------- */

void invitations_on_added(struct quipu *q, const struct client_record *r, uint64_t inviter,
			  bool is_repeated)
{
	struct summary s;
	bool was_accepted;

	summary_get(q, r->group, &s);
	if (r->lamport <= s.requested || r->lamport > LAMPORT_MAX)
		return;
	was_accepted = is_repeated && sessions_is_after_restore(q->sessions) &&
		       !invitations_lacks_consent(q, &s, s.requested);
	if (was_accepted)
		contact_list_repeat_acceptance(q, r->group, r->time_ms);
	s.requested = r->lamport;
	if (r->n <= s.accepted_inbox || was_accepted)
		s.accepted = max_u64(s.accepted, r->lamport);
	if (s.inviter != inviter)
		s.inviter = 0; /* until the addition is verified */
	summary_put(q, &s);
	runtime_emit_change(q, QUIPU_EVENT_CONVERSATION, r->group);
	q->timeline->invitations_checked = false;
}

void invitations_on_added_by_contact(struct quipu *q, uint64_t group, uint64_t lamport)
{
	struct summary s;

	summary_get(q, group, &s);
	if (!s.requested || lamport <= s.accepted || lamport > LAMPORT_MAX)
		return;
	s.accepted = lamport;
	summary_put(q, &s);
	timeline_on_consent(q, group);
}

/* Every flagged record counts, because the notice of a new addition may have expired, or exceeded
 * the inviter's budget. */
void invitations_on_request(struct quipu *q, const struct client_record *r)
{
	struct summary s;

	summary_get(q, r->group, &s);
	if (is_group_id(r->group))
		invitations_on_added(q, r, s.requested ? s.inviter : 0,
				     s.requested && sessions_group_has_member(q->sessions, r->group,
									      q->account));
}

/* ---- Answers ----------------------------------------------------------------------------- */

/* The server drops the notices of a pending group if its inviter is blocked or over a limit. */
static void apply_acceptance(struct quipu *q, struct summary *s)
{
	s->accepted = max_u64(s->accepted, s->requested);
	summary_put(q, s);
	runtime_consent_changed(q, s->id);
	sessions_on_group_notice(q->sessions, s->id, NULL, 0);
}

void timeline_answer_invitation(struct quipu *q, uint64_t group, bool accept)
{
	enum crdt_table table = accept ? CRDT_INVITATION : CRDT_DECLINED;
	struct summary s;
	struct crdt delta;
	uint8_t key[8];

	if (!db_write(q->db))
		return;
	summary_get(q, group, &s);
	if (s.requested <= invitation_answered_until(q, table, group))
		return;
	/* An answer that cannot cover the timestamp of a forged import would be repeated. */
	s.requested = min_u64(s.requested, account_state_lamport_limit(q->sessions));
	summary_put(q, &s);
	if (accept)
		apply_acceptance(q, &s);
	runtime_emit_change(q, QUIPU_EVENT_CONVERSATION, group);
	crdt_init(&delta);
	crdt_raise(&delta, table, crdt_conversation_key(key, group), s.requested);
	/* After a failure, the group's next record closes the invitation on the other devices. */
	account_state_update(q->sessions, &delta, NULL);
	crdt_release(&delta);
}

void timeline_on_group_accepted(struct quipu *q, uint64_t group, uint64_t last_record)
{
	struct summary s;

	if (!db_write(q->db))
		return;
	summary_get(q, group, &s);
	s.accepted_inbox = delivery_inbox_number(q->engine, last_record);
	summary_put(q, &s);
	timeline_answer_invitation(q, group, true);
	timeline_choose_group(q, group);
}

void timeline_choose_group(struct quipu *q, uint64_t group)
{
	struct crdt delta;
	uint8_t key[8];

	if (invitation_answered_until(q, CRDT_CHOSEN, group) || !db_write(q->db))
		return;
	crdt_init(&delta);
	crdt_raise(&delta, CRDT_CHOSEN, crdt_conversation_key(key, group), 1);
	account_state_update(q->sessions, &delta, NULL);
	crdt_release(&delta);
}

/* The server drops the records of an open invitation whose inviter is blocked, so this cannot wait
 * for one. */
void invitations_on_restore(struct quipu *q)
{
	sqlite3_stmt *s = db_query(
		q->db, "SELECT id FROM conversations WHERE id < 0 AND (requested OR inviter)", "");

	while (db_step(q->db, s))
		if (timeline_is_accepted(q, db_u64(s, 0)) &&
		    sessions_group_has_member(q->sessions, db_u64(s, 0), q->account))
			contact_list_repeat_acceptance(q, db_u64(s, 0), 0);
}

static bool has_accepted_inviter(struct quipu *q, const struct summary *s)
{
	return s->inviter && s->inviter != q->account && timeline_is_accepted(q, s->inviter) &&
	       invitations_is_open(q, s);
}

static void record_implicit_acceptance(struct quipu *q, struct summary *s)
{
	if (s->requested <= invitation_answered_until(q, CRDT_INVITATION, s->id)) {
		if (s->requested > s->accepted && db_write(q->db)) {
			summary_get(q, s->id, s); /* another process may have written it */
			apply_acceptance(q, s);
		}
	} else if (s->requested <= s->accepted) {
		timeline_answer_invitation(q, s->id, true);
	} else if (has_accepted_inviter(q, s)) {
		/* A change that is not verified yet may name another inviter. */
		if (sessions_group_is_behind(q->sessions, s->id))
			buf_u64(&q->timeline->invitations->awaited_groups, s->id);
		else if (runtime_group_state(q, s->id))
			timeline_answer_invitation(q, s->id, true);
	}
}

static void record_implicit_acceptances(struct quipu *q)
{
	sqlite3_stmt *st = db_query(q->db,
				    "SELECT id FROM conversations WHERE id < 0 AND requested", "");
	struct buf groups = BUF_INIT;
	struct summary s;

	while (db_step(q->db, st))
		buf_u64(&groups, db_u64(st, 0));
	for (size_t at = 0; at < groups.len; at += 8) {
		summary_get(q, get_u64(groups.data + at), &s);
		record_implicit_acceptance(q, &s);
	}
	buf_release(&groups);
}

/* ---- The limit --------------------------------------------------------------------------- */

/* If too many groups were never accepted, returns the oldest of the inviter that has the most. */
static uint64_t excess_invitation(struct quipu *q)
{
	sqlite3_stmt *st =
		db_query(q->db,
			 "SELECT id, inviter FROM conversations WHERE id < 0 AND requested"
			 " AND NOT (accepted OR answered OR sent_position)"
			 " ORDER BY requested DESC",
			 "");
	uintptr_t total = 0, most = 0;
	struct map by_inviter;
	uint64_t group = 0;

	map_init(&by_inviter);
	while (db_step(q->db, st)) {
		uint64_t id = db_u64(st, 0);
		uint64_t key = db_u64(st, 1) + 1; /* the inviter is 0 while it is unknown */
		uintptr_t n = (uintptr_t)map_get(&by_inviter, key) + 1;

		if (invitation_answered_until(q, CRDT_INVITATION, id))
			continue;
		map_put(&by_inviter, key, (void *)n);
		total++;
		if (n >= most) {
			most = n;
			group = id;
		}
	}
	map_release(&by_inviter);
	return total > UNACCEPTED_GROUPS_MAX ? group : 0;
}

static void discard_invitation(struct quipu *q, uint64_t group)
{
	struct msgrow row;

	while (msgrow_get(q,
			  db_scalar(q->db,
				    "SELECT id FROM messages INDEXED BY messages_conversation"
				    " WHERE conversation = ?",
				    "i", group),
			  &row)) {
		/* This drops the row's receipts, which msgrow_delete() keeps for a replacement. */
		msgrow_make_tombstone(q, &row);
		msgrow_delete(q, &row);
	}
	resend_discard_floors(q, group, INT64_MAX);
	db_exec(q->db, "DELETE FROM group_admins WHERE conversation = ?", "i", group);
	db_exec(q->db, "DELETE FROM conversations WHERE id = ?", "i", group);
	runtime_emit_change(q, QUIPU_EVENT_CONVERSATION, 0);
}

/* An invitation that is still pending on the server returns with the group's next record. Returns
 * false if a group is busy. */
static bool trim(struct quipu *q)
{
	uint64_t group;

	while ((group = excess_invitation(q)) && db_write(q->db)) {
		if (!sessions_forget_group(q->sessions, group))
			return false;
		discard_invitation(q, group);
	}
	return true;
}

void invitations_poll(struct quipu *q)
{
	const struct crdt *state = runtime_account_state(q);
	uint64_t checksum = state->checksums[CRDT_INVITATION] * 31 + state->checksums[CRDT_NAME];
	struct timeline *t = q->timeline;

	if (checksum != t->invitations->consent_checksum)
		runtime_consent_changed(q, 0); /* another device may have given it */
	t->invitations->consent_checksum = checksum;
	for (size_t at = 0; at < t->invitations->awaited_groups.len; at += 8)
		if (!sessions_group_is_behind(q->sessions,
					      get_u64(t->invitations->awaited_groups.data + at)))
			t->invitations_checked = false;
	if (t->invitations_checked)
		return;
	buf_clear(&t->invitations->awaited_groups);
	record_implicit_acceptances(q);
	t->invitations_checked = trim(q);
}
