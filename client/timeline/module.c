/* The hooks of libquipu's timeline module, which keeps a device's messages.
 *
 * The module caches no rows. It finds its work through partial indexes that are empty when there
 * is none, so it needs no reloading after a handover or a rollback. */
#include "base/minmax.h"
#include "client/contacts/contact_list.h"
#include "client/timeline/events.h"
#include "client/timeline/exchange/group_changes.h"
#include "client/timeline/exchange/identities.h"
#include "client/timeline/exchange/invitations.h"
#include "client/timeline/exchange/queue.h"
#include "client/timeline/exchange/read_times.h"
#include "client/timeline/exchange/receipts.h"
#include "client/timeline/exchange/receive.h"
#include "client/timeline/exchange/resend.h"
#include "client/timeline/exchange/resend_answers.h"
#include "client/timeline/exchange/unsupported.h"
#include "client/timeline/expiry.h"
#include "client/timeline/indexer.h"
#include "client/timeline/model/consent.h"
#include "client/timeline/model/resend_rows.h"
#include "client/timeline/model/state.h"

#define EXPIRY_INTERVAL_US 100000 /* batches the erasures, and paces retries on a full disk */
#define EXPIRY_SLEEP_MAX_MS 60000 /* the wall clock may jump, for example after a suspend */

static void on_open(struct quipu *q)
{
	q->timeline = runtime_alloc(q, sizeof *q->timeline);
	vault_derive(q->vault, "quipu/1 message key", q->timeline->key_secret,
		     sizeof q->timeline->key_secret);
	vault_derive(q->vault, "quipu/1 search index", q->timeline->search_secret,
		     sizeof q->timeline->search_secret);
	events_open(q);
	indexer_open(q);
	receipts_open(q);
	invitations_open(q);
}

static void on_invalidate(struct quipu *q)
{
	struct timeline *t = q->timeline;

	t->format_checked = t->answers_checked = t->invitations_checked = false;
	t->recalls_checked = t->withheld_checked = false;
	t->requests_ms = t->answers_us = 0;
	events_invalidate(q);
	receipts_invalidate(q);
}

static void on_new_device(struct quipu *q, const struct runtime_new_device *d)
{
	(void)d;
	if (q->account)
		queue_on_new_device(q);
}

static enum sessions_consent consent(struct quipu *q, uint64_t conversation)
{
	if (timeline_is_accepted(q, conversation))
		return SESSIONS_ACCEPTED;
	return contacts_is_blocked(q, conversation) ? SESSIONS_BLOCKED : SESSIONS_PENDING;
}

static void on_consent(struct quipu *q, uint64_t conversation)
{
	resend_on_consent(q, conversation);
	timeline_on_consent(q, conversation);
}

static void on_record(struct quipu *q, const struct client_record *r, const struct content *c)
{
	if (r->cls == CLASS_EVENT)
		group_changes_on_notice(q, r);
	else if (contacts_block_was_lost(q, r))
		return;
	else if (c && c->kind == CONTENT_RETRY && c->reason == CONTENT_MISSED)
		resend_on_missed(q, r, c);
	else if (c && c->kind == CONTENT_RETRY)
		resend_on_request(q, r, c);
	else if (c && c->kind == CONTENT_RESEND)
		resend_on_answer(q, r, c);
	else if (c && c->kind == CONTENT_READ_TIMES)
		read_times_on_received(q, r, c);
	else if (r->cls != CLASS_RECEIPT)
		receive_message(q, r, c);
	else if (c)
		receipts_on_received(q, r, c);
}

static void on_delivery(struct quipu *q, const struct delivery_event *ev,
			const struct content *content)
{
	if (ev->type == DELIVERY_EV_RECORD && db_write(q->db))
		on_record(q, ev->record, content);
	else if (ev->type == DELIVERY_EV_SETTLED && db_write(q->db))
		queue_on_settled(q, ev->settled);
	else if (ev->type == DELIVERY_EV_WAITING)
		queue_on_waiting(q, ev->to, ev->reason);
	else if (ev->type == DELIVERY_EV_GAP && db_write(q->db))
		receive_gap(q, ev);
}

static void on_sessions(struct quipu *q, const struct sessions_event *ev)
{
	if (ev->type == SESSIONS_EV_GROUP_CHANGE && db_write(q->db)) {
		resend_on_group_change(q, ev->change);
		group_changes_on_applied(q, ev->change);
	} else if (ev->type == SESSIONS_EV_UNSEEN_CHANGE && db_write(q->db)) {
		resend_on_unseen_group_change(q, ev->change);
	} else if (ev->type == SESSIONS_EV_INVITATION && db_write(q->db)) {
		invitations_on_request(q, ev->record);
	} else if (ev->type == SESSIONS_EV_UNREADABLE && !contacts_block_was_lost(q, ev->record) &&
		   db_write(q->db)) {
		resend_on_unreadable(q, ev->record, ev->reason);
	} else if (ev->type == SESSIONS_EV_ANSWER_UNREADABLE) {
		resend_on_unreadable_answer(q, ev->record);
	} else if (ev->type == SESSIONS_EV_REPEATED && db_write(q->db)) {
		receive_repeated(q, ev->record);
	} else if (ev->type == SESSIONS_EV_SENDER_GONE && db_write(q->db)) {
		resend_on_sender_gone(q, ev->record);
	} else if (ev->type == SESSIONS_EV_IDENTITY && ev->account != q->account &&
		   db_write(q->db)) {
		resend_on_identity_change(q, ev->account);
		identities_on_change(q, ev->account, ev->former_identity);
	} else if (ev->type == SESSIONS_EV_RESTORED && db_write(q->db)) {
		resend_on_restore(q, ev->time_ms);
		resend_repeat_missed(q);
		invitations_on_restore(q);
	} else if (ev->type == SESSIONS_EV_NEW_CONTACT && db_write(q->db)) {
		identities_on_first_key(q, ev->account);
	}
}

/* Deletions by admins wait until the changes before them have been fetched and verified. */
static bool can_check_deletions(struct quipu *q)
{
	return msgrow_has_task(q, TASK_CHECK_ADMIN) && runtime_caught_up(q);
}

static void on_poll(struct quipu *q)
{
	unsupported_decode(q);
	unsupported_replay(q);
	queue_recall(q);
	queue_drain(q);
	invitations_poll(q);
	read_times_send(q);
	receipts_send(q);
	receipts_check_unconfirmed(q);
	resend_send_requests(q);
	resend_send_answers(q);
	if (can_check_deletions(q))
		group_changes_check_deletions(q);
}

static uint64_t expiry_deadline_us(struct quipu *q)
{
	uint64_t next_ms = expiry_next_ms(q), now_ms = clock_wall_ms(q->clock);
	uint64_t wait_ms = next_ms > now_ms ? next_ms - now_ms : 0, due_us;

	if (!next_ms)
		return UINT64_MAX;
	due_us = clock_us(q->clock) +
		 1000 * (wait_ms < EXPIRY_SLEEP_MAX_MS ? wait_ms : EXPIRY_SLEEP_MAX_MS);
	return due_us > q->timeline->expiry_us ? due_us : q->timeline->expiry_us;
}

static void on_committed(struct quipu *q)
{
	uint64_t due_us = expiry_deadline_us(q);

	if (due_us <= clock_us(q->clock)) {
		q->timeline->expiry_us = clock_us(q->clock) + EXPIRY_INTERVAL_US;
		if (expiry_enter(q, 0, NULL) == QUIPU_OK)
			runtime_leave(q, QUIPU_OK, NULL);
	}
	indexer_run(q);
	events_deliver(q);
}

static uint64_t deadline_us(struct quipu *q)
{
	uint64_t expiry = expiry_deadline_us(q);

	if (!runtime_is_polling(q))
		return expiry;
	if (queue_can_drain(q) || can_check_deletions(q))
		return 0;
	return min_u64(min_u64(min_u64(expiry, indexer_deadline_us(q)), receipts_check_us(q)),
		       min_u64(receipts_deadline_us(q), resend_deadline_us(q)));
}

static bool is_busy(struct quipu *q)
{
	return queue_can_drain(q) || msgrow_has_task(q, TASK_CHECK_ADMIN) || receipts_due(q) ||
	       read_times_due(q);
}

static bool has_unsent(struct quipu *q, uint64_t conversation)
{
	struct msgrow row;

	return msgrow_first_task(q, TASK_QUEUED, conversation, &row) ||
	       msgrow_first_task(q, TASK_OUTBOX, conversation, &row);
}

const struct runtime_module timeline_module = {
	.open = on_open,
	.close = invitations_close,
	.started = on_invalidate,
	.invalidate = on_invalidate,
	.on_new_device = on_new_device,
	.consent = consent,
	.withholds = resend_withholds,
	.on_consent = on_consent,
	.has_unsent = has_unsent,
	.on_delivery = on_delivery,
	.on_sessions = on_sessions,
	.poll = on_poll,
	.committed = on_committed,
	.deadline_us = deadline_us,
	.busy = is_busy,
};
