/* Keeps the tables of resend requests and answers in step with the messages and the consent that
 * they depend on. client/timeline/exchange/resend.c describes the protocol. */
#include "client/timeline/model/resend_rows.h"
#include "client/timeline/model/state.h"

void resend_recheck_answers(struct quipu *q)
{
	q->timeline->answers_checked = false;
}

void resend_discard_floors(struct quipu *q, uint64_t group, uint64_t until)
{
	db_exec(q->db,
		"DELETE FROM resend_floors INDEXED BY resend_floors_age"
		" WHERE conversation = ?1 AND change <= ?2"
		" AND NOT EXISTS (SELECT 1 FROM conversations WHERE id = ?1 AND sent_position)",
		"ii", group, until);
}

void resend_on_new_device(struct quipu *q)
{
	db_exec(q->db, "DELETE FROM resend_requests", "");
	db_exec(q->db, "DELETE FROM resend_missed", "");
	db_exec(q->db, "DELETE FROM resend_answers", "");
}

bool resend_author_lost_right(struct quipu *q, const struct msgrow *row)
{
	const struct groupstate *s = is_group_id(row->conversation) && row->author != q->account ?
					     runtime_group_state(q, row->conversation) :
					     NULL;

	return s && !groupstate_may_send(s, row->author, msgrow_class(row));
}

bool resend_has_lost_messages(struct quipu *q, uint64_t conversation)
{
	return db_scalar(q->db, "SELECT 1" RESEND_LOST_IN, "i", conversation);
}

void resend_cancel(struct quipu *q, const struct msgrow *row)
{
	if (row->kind == QUIPU_MESSAGE_UNDECRYPTABLE)
		db_exec(q->db, "DELETE FROM resend_requests WHERE message = ?", "i", row->id);
	else if (db_scalar(q->db,
			   "SELECT 1 FROM resend_answers INDEXED BY resend_answers_queued"
			   " WHERE entry <> 0 AND message = ?",
			   "i", row->id))
		resend_recheck_answers(q);
}

/* The requests are held again if consent is still missing. 0 means all conversations. */
void timeline_on_consent(struct quipu *q, uint64_t conversation)
{
	if (db_scalar(q->db, "SELECT 1 FROM resend_requests WHERE due_ms = 0", ""))
		db_exec(q->db,
			"UPDATE resend_requests SET due_ms = 1"
			" WHERE due_ms = 0 AND ?1 IN (0, conversation, account)",
			"i", conversation);
	if (db_scalar(q->db, "SELECT 1 FROM resend_missed WHERE due_ms = 0", ""))
		db_exec(q->db, "UPDATE resend_missed SET due_ms = 1 WHERE due_ms = 0", "");
	q->timeline->requests_ms = 0;
	q->timeline->invitations_checked = q->timeline->withheld_checked = false;
	resend_recheck_answers(q);
}
