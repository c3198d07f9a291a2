/* Applies control messages (edits, reactions and deletions) to a device's timeline.
 *
 * A control message is a row that names the key of its target. Edits and reactions never modify
 * the target: a reader looks up the latest of each in the order of the timeline. The result
 * therefore does not depend on the order of arrival, and a rejected edit needs no undoing.
 *
 * An author's control message, except for EFFECTS_OF_ANYONE, has an effect only if the identity key
 * that authenticated it has also authenticated its target.
 *
 * A deletion erases the target and its edits and reactions. That is irreversible, so a deletion
 * from this device only conceals its target until the server has accepted it. */
#include "client/timeline/model/call_records.h"
#include "client/timeline/model/controls.h"
#include "client/timeline/model/current.h"
#include "client/timeline/model/pools.h"
#include "client/timeline/model/resend_rows.h"
#include "client/timeline/model/view_once.h"

#include <stdio.h>

bool controls_may_alter(const struct msgrow *target, uint64_t account, uint64_t identity)
{
	return account != target->author || !target->identity || identity == target->identity;
}

void controls_erase(struct quipu *q, const struct msgrow *target, bool keep_deletions)
{
	sqlite3_stmt *s = db_query(q->db, "SELECT id" OF_TARGET, "ii", target->conversation,
				   target->key);
	struct buf ids = BUF_INIT;
	struct msgrow control;
	size_t i;

	while (db_step(q->db, s))
		buf_u64(&ids, db_u64(s, 0));
	for (i = 0; i < ids.len; i += 8)
		if (msgrow_get(q, get_u64(ids.data + i), &control) &&
		    !msgrow_is_pending(&control) &&
		    !(keep_deletions && control.kind == QUIPU_MESSAGE_DELETE))
			msgrow_make_tombstone(q, &control);
	buf_release(&ids);
}

void controls_delete(struct quipu *q, struct msgrow *target, uint64_t deleted_by)
{
	if (!target->deleted_by) {
		msgrow_erase_body(q, target);
		controls_erase(q, target, true);
		target->kind = QUIPU_MESSAGE_TEXT;
	}
	/* A placeholder takes the identity of its deletion, which its export then passes on. */
	if (!target->identity)
		target->identity = db_scalar(
			q->db, "SELECT identity" OF_TARGET " AND effect = ? AND author = ?", "iiii",
			target->conversation, target->key, EFFECT_DELETE, target->author);
	/* If several accounts delete a message, all devices name the same one. */
	if (!target->deleted_by || deleted_by < target->deleted_by)
		target->deleted_by = deleted_by;
	msgrow_update(q, target);
}

void controls_apply(struct quipu *q, struct msgrow *control, bool announce)
{
	struct msgrow target;

	if (!control->target ||
	    !msgrow_find_key(q, control->conversation, control->target, &target))
		return;
	if (target.lane == LANE_HIDDEN ||
	    (target.deleted_by && control->kind != QUIPU_MESSAGE_DELETE)) {
		/* The deletion of a cancelled message may have to be resent. */
		if (!msgrow_is_pending(control) &&
		    !(control->kind == QUIPU_MESSAGE_DELETE && target.flags & ROW_REJECTED))
			msgrow_make_tombstone(q, control);
		return;
	}
	if (!msgrow_is_chat(&target))
		return;
	if (!(1u << control->effect & EFFECTS_OF_ANYONE) &&
	    !controls_may_alter(&target, control->author, control->identity)) {
		control->effect = EFFECT_NONE;
		msgrow_update(q, control);
		return;
	}
	if (control->effect == EFFECT_DELETE && control->author == q->account)
		resend_recheck_answers(q);
	if (call_records_is_withdrawn(q, &target, control)) {
		controls_erase(q, &target, false);
		msgrow_make_tombstone(q, &target);
		expiry_announce(q, target.conversation);
		return;
	}
	if (control->effect == EFFECT_EDIT && !msgrow_is_pending(control) &&
	    control->time_ms >= target.time_ms + EDIT_WINDOW_MS) {
		control->effect = EFFECT_NONE;
		if (control->settled) { /* this device has sent it, and has been showing it */
			control->flags |= ROW_REJECTED;
			snprintf(control->problem, sizeof control->problem, "edit-too-late");
			announce = true;
		}
		msgrow_update(q, control);
	}
	if (announce && !target.deleted_by && (control->effect || control->flags & ROW_REJECTED))
		target.updated = counter_add(q, COUNTER_CHANGES, 1);
	target.flags |= ROW_TARGETED;
	call_records_update_flags(q, &target);
	view_once_erase_if_opened(q, &target);
	if (control->effect == EFFECT_DELETE && control->task == TASK_NONE)
		controls_delete(q, &target, control->author);
	else
		msgrow_update(q, &target);
}

static void adopt_orphans(struct quipu *q, const struct msgrow *target)
{
	sqlite3_stmt *s = db_query(q->db, "SELECT id" OF_TARGET " AND flags & ?", "iii",
				   target->conversation, target->key, ROW_ORPHAN);
	struct buf ids = BUF_INIT;
	struct msgrow control;

	while (db_step(q->db, s))
		buf_u64(&ids, db_u64(s, 0));
	for (size_t at = 0; at < ids.len && msgrow_get(q, get_u64(ids.data + at), &control);
	     at += 8) {
		control.flags &= ~(unsigned)ROW_ORPHAN;
		msgrow_update(q, &control);
	}
	buf_release(&ids);
	if (msgrow_get(q, controls_latest(q, target, EFFECT_EDIT, target->author), &control))
		pools_trim_controls(q, &control);
}

void controls_adopt(struct quipu *q, struct msgrow *target)
{
	uint64_t deleted_by;

	if (!msgrow_is_chat(target) ||
	    !db_scalar(q->db, "SELECT 1" OF_TARGET, "ii", target->conversation, target->key))
		return;
	db_exec(q->db,
		"UPDATE messages SET effect = 0 WHERE id IN"
		" (SELECT id" OF_TARGET " AND effect = ? AND time_ms >= ?)",
		"iiii", target->conversation, target->key, EFFECT_EDIT,
		target->time_ms + EDIT_WINDOW_MS);
	if (target->identity)
		db_exec(q->db,
			"UPDATE messages SET effect = 0 WHERE id IN"
			" (SELECT id" OF_TARGET
			" AND (1 << effect) & ? = 0 AND author = ? AND identity <> ?)",
			"iiiii", target->conversation, target->key, EFFECTS_OF_ANYONE,
			target->author, target->identity);
	adopt_orphans(q, target);
	/* The edits now share the lifetime of their target; see limit_orphaned_edit(). */
	if (msgrow_has_known_timer(target))
		db_exec(q->db,
			"UPDATE messages SET expires_ms = 0 WHERE id IN"
			" (SELECT id" OF_TARGET " AND lane = ? AND expires_ms <> 0)",
			"iii", target->conversation, target->key, LANE_CONTROL);
	deleted_by = db_scalar(
		q->db, "SELECT author" OF_TARGET " AND effect = ? AND task = 0 ORDER BY author",
		"iii", target->conversation, target->key, EFFECT_DELETE);
	target->flags |= ROW_TARGETED;
	call_records_update_flags(q, target);
	if (deleted_by)
		controls_delete(q, target, deleted_by);
	else
		msgrow_update(q, target);
}
