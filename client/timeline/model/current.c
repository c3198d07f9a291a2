/* Reads the current content of a message, which its latest control messages determine. */
#include "client/timeline/model/current.h"

uint64_t controls_latest(struct quipu *q, const struct msgrow *target, enum row_effect effect,
			 uint64_t account)
{
	return db_scalar(q->db,
			 "SELECT id" OF_TARGET " AND effect = ? AND author = ?"
			 " ORDER BY position DESC, id DESC",
			 "iiii", target->conversation, target->key, effect, account);
}

uint64_t controls_next_account(struct quipu *q, const struct msgrow *target, enum row_effect effect,
			       uint64_t after)
{
	return db_scalar(q->db,
			 "SELECT author" OF_TARGET " AND effect = ? AND author > ? ORDER BY author",
			 "iiii", target->conversation, target->key, effect, after);
}

static bool read_content(struct quipu *q, const struct msgrow *row, struct buf *body,
			 struct content *c)
{
	return msgrow_read_body(q, row, body) && msgrow_decode_body(q, row, body, c);
}

/* If the edit is corrupt, the original text is shown. */
static void apply_edit(struct quipu *q, const struct msgrow *row, struct current *c)
{
	struct content content;
	struct msgrow edit;

	c->edited = msgrow_get(q, controls_latest(q, row, EFFECT_EDIT, row->author), &edit);
	if (c->edited && read_content(q, &edit, &c->edit, &content)) {
		c->content.text = content.text;
		c->content.ranges = content.ranges;
	}
}

void current_load(struct quipu *q, const struct msgrow *row, struct current *c)
{
	memset(c, 0, sizeof *c);
	c->deleted_by = row->deleted_by;
	if (!c->deleted_by && row->flags & ROW_REPORTED_DELETED)
		c->deleted_by = row->author;
	if (!c->deleted_by && row->flags & ROW_TARGETED &&
	    controls_latest(q, row, EFFECT_DELETE, q->account))
		c->deleted_by = q->account;
	c->corrupt = row->kind == QUIPU_MESSAGE_CORRUPT;
	if (c->deleted_by || row->lane == LANE_HIDDEN || !message_kind(row->kind).has_content)
		return;
	c->readable = msgrow_is_spent(row) || read_content(q, row, &c->body, &c->content);
	c->corrupt = !c->readable;
	if (c->corrupt)
		memset(&c->content, 0, sizeof c->content);
	else if (row->flags & ROW_TARGETED && row->kind == QUIPU_MESSAGE_TEXT)
		apply_edit(q, row, c);
}

void current_release(struct current *c)
{
	prim_wipe(c->content.attachments,
		  c->content.attachments_n * sizeof c->content.attachments[0]);
	prim_wipe_buf(&c->body);
	prim_wipe_buf(&c->edit);
}
