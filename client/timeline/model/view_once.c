/* View-once messages. Opening one erases its body, which has the key, and so releases its file. The
 * row stays, and makes the device ignore any further copy of the message.
 *
 * The opening device reports that twice. CONTENT_OPENED goes to the conversation, and is resent if
 * it cannot be decrypted. The conversation may take no messages, so the account's other devices
 * also get the entry of a played voice note (read_times.c). Either one erases their copies.
 *
 * The author keeps the body for resends, but not the file, until its only recipient has opened the
 * message. */
#include "client/timeline/model/current.h"
#include "client/timeline/model/view_once.h"

static bool is_used_up(struct quipu *q, const struct msgrow *row)
{
	if (row->author != q->account)
		return (row->kind == QUIPU_MESSAGE_VIEW_ONCE && row->flags & ROW_PLAYED) ||
		       controls_latest(q, row, EFFECT_OPENED, q->account);
	return !msgrow_is_pending(row) && !is_group_id(row->conversation) &&
	       controls_latest(q, row, EFFECT_OPENED, row->conversation);
}

/* The placeholder of an opened message would wait for ever, because no device resends it. */
void view_once_erase_if_opened(struct quipu *q, struct msgrow *row)
{
	bool placeholder = row->kind == QUIPU_MESSAGE_UNDECRYPTABLE && row->author != q->account;

	if ((row->kind != QUIPU_MESSAGE_VIEW_ONCE && !placeholder) || row->lane != LANE_VISIBLE ||
	    (msgrow_is_spent(row) && row->flags & ROW_PLAYED) || !is_used_up(q, row))
		return;
	msgrow_erase_body(q, row);
	row->kind = QUIPU_MESSAGE_VIEW_ONCE;
	row->flags |= ROW_PLAYED;
	if (placeholder)
		row->problem[0] = 0;
	msgrow_update(q, row);
}

static enum quipu_media media_of(const struct content *c)
{
	if (!c->attachments_n)
		return QUIPU_MEDIA_UNKNOWN;
	if (attachment_has_type(c->attachments, "image/"))
		return QUIPU_MEDIA_PHOTO;
	return attachment_has_type(c->attachments, "video/") ? QUIPU_MEDIA_VIDEO :
							       QUIPU_MEDIA_AUDIO;
}

const struct quipu_view_once *view_once_describe(struct quipu *q, void *result,
						 const struct msgrow *row, const struct content *c)
{
	struct quipu_view_once *v = result_alloc(result, sizeof *v);
	struct buf accounts = BUF_INIT;
	uint64_t account = 0;

	while (row->author == q->account && v->n_opened_by < GROUPSTATE_MEMBERS_MAX &&
	       (account = controls_next_account(q, row, EFFECT_OPENED, account))) {
		buf_put(&accounts, &account, sizeof account);
		v->n_opened_by++;
	}
	if (accounts.len)
		v->opened_by = memcpy(result_alloc(result, accounts.len), accounts.data,
				      accounts.len);
	buf_release(&accounts);
	v->media = media_of(c);
	if (v->n_opened_by || row->flags & ROW_PLAYED)
		v->state = QUIPU_VIEW_OPENED;
	else if (row->author != q->account && msgrow_is_spent(row))
		v->state = QUIPU_VIEW_ELSEWHERE;
	return v;
}
