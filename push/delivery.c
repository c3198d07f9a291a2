/* Handles push targets (devices with unacknowledged records) that are due: checks whether the
 * device still needs a notification, sends it, and turns the provider's response into an outcome
 * for consumer.c to commit. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/backoff.h"
#include "base/crypto/hash.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "push/consumer_impl.h"
#include "push/provider/address_key.h"
#include "push/state/fsm.h"
#include "services/chat/inbox.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SENDER_FULL_DELAY_MS 50 /* delay after the sender's queue was full */
#define FROZEN_DELAY_MS 100	/* delay while the account's slot is frozen */
#define DISPATCH_BATCH 1024	/* targets per call of the dispatch function */

/* A notification in flight, with its own copy of the endpoint. */
struct push_attempt {
	struct push_notification job;
	struct push_target *target;
	uint64_t registered_ms, started_us;
	struct trace_span span;
	uint32_t unread;
	uint8_t endpoint[];
};

void push_target_end_attempt(struct push_task *pt, struct push_target *target, bool cancel)
{
	struct push_attempt *attempt = target->attempt;

	if (!attempt)
		return;
	if (cancel)
		pt->push->sender->cancel(pt->push->sender, &attempt->job);
	TRACE_END(&attempt->span, SPAN_PUSH_NOTIFY, .number = target->attempts + 1,
		  .error = "cancelled");
	pt->push->in_flight--;
	target->attempt = NULL;
	free(attempt);
}

/* ---- Outcomes ---------------------------------------------------------------------------- */

void push_target_schedule(struct push_target *target, uint64_t due_ms)
{
	target->state = TARGET_WAITING;
	consumer_schedule(target->owner->task.consumer, &target->timer, due_ms);
}

void push_target_report(struct push_target *target, enum push_report_outcome outcome)
{
	target->state = TARGET_COMMITTING;
	if (target->span_last_seq == UINT64_MAX)
		target->span_last_seq = target->newest;
	target->report = (struct push_report){ .account = target->account,
					       .device = target->device,
					       .outcome = outcome,
					       .seq = target->seq,
					       .newest = target->newest,
					       .unread = target->unread,
					       .badge = target->badge,
					       .attempts = target->attempts,
					       .since_ms = target->since_ms };
	list_remove(&target->timer.link);
	list_append(&target->owner->finished, &target->timer.link);
	consumer_wake(target->owner->task.consumer);
}

void push_target_shift_spans(struct push_target *target)
{
	push_span_release(&target->span);
	target->span = target->next_span;
	target->next_span = NULL;
	target->span_last_seq = target->span ? target->newest : UINT64_MAX;
}

/* Keeps only the oldest span, because one outcome will cover all records read so far. */
static void merge_spans(struct push_target *target)
{
	if (target->span) {
		push_span_release(&target->next_span);
	} else {
		target->span = target->next_span;
		target->next_span = NULL;
	}
	target->span_last_seq = target->newest;
}

/* Ends a target that no longer needs a notification. Its retry row, if any, must be deleted
 * first. */
static void finish_target(struct push_target *target)
{
	if (target->has_retry_row)
		push_target_report(target, PUSH_REPORT_CANCELLED);
	else
		push_target_free(target);
}

static void abandon_target(struct push_target *target, const char *reason)
{
	struct push_consumer *pc = target->owner->push;
	uint64_t now = clock_ms(pc->consumer.clock);

	free(target->reason);
	target->reason = xstrdup(reason);
	push_target_report(target, PUSH_REPORT_ABANDONED);
	target->report.reason = bytes_of(target->reason, strnlen(reason, PUSH_REASON_MAX));
	if (now < pc->log_abandoned_ms)
		return;
	pc->log_abandoned_ms = now + 10000;
	log_event(LOG_WARN, "push_abandoned", "shard=%u attempts=%u reason=%s",
		  target->owner->task.shard, target->attempts, log_quote(reason));
}

/* Exponential backoff, but no shorter than the delay that the provider requested. */
static uint64_t retry_delay_ms(struct push_consumer *pc, unsigned attempts, uint32_t requested_ms)
{
	uint64_t ms = backoff_delay(pc->cfg.retry_ms, pc->cfg.retry_max_ms, attempts - 1);

	return backoff_jitter_up(max_u64(ms, requested_ms), pc->consumer.rand);
}

static void retry_target(struct push_target *target, uint32_t retry_ms, const char *reason)
{
	struct push_consumer *pc = target->owner->push;
	uint64_t expiry_ms = clock_expiry_ms(pc->consumer.clock);

	target->attempts++;
	if (!target->since_ms)
		target->since_ms = clock_wall_ms(pc->consumer.clock);
	if (target->attempts >= pc->cfg.max_attempts ||
	    (expiry_ms > target->since_ms && expiry_ms - target->since_ms >= PUSH_ABANDON_MS)) {
		abandon_target(target, reason);
		return;
	}
	target->timer.due_ms = clock_ms(pc->consumer.clock) +
			       retry_delay_ms(pc, target->attempts, retry_ms);
	/* The retry row also covers the records that arrived during the attempt. */
	merge_spans(target);
	push_target_report(target, PUSH_REPORT_RETRY);
}

static void on_sent(struct push_notification *notification, enum push_outcome outcome,
		    uint32_t retry_ms, uint64_t gone_ms, const char *reason)
{
	const char *name = push_outcome_name(outcome);
	struct push_attempt *attempt = container_of(notification, struct push_attempt, job);
	struct push_target *target = attempt->target;
	struct push_consumer *pc = target->owner->push;
	uint64_t registered = attempt->registered_ms;
	uint32_t unread = attempt->unread;
	char text[PUSH_REASON_MAX + 1];

	snprintf(text, sizeof text, "%s", reason ? reason : "");
	metric_add_label(M_PUSH_ATTEMPTS, name, 1);
	metric_observe_us(M_PUSH_DISPATCH_SECONDS,
			  clock_us(pc->consumer.clock) - attempt->started_us);
	/* A retry continues the trace, unless a newer record has replaced it. */
	if (outcome != PUSH_RETRY && target->trace.span_id == attempt->span.parent_id)
		target->trace.span_id = 0;
	TRACE_END(&attempt->span, SPAN_PUSH_NOTIFY, .number = target->attempts + 1,
		  .text = { name }, .error = outcome == PUSH_SENT ? NULL : name);
	push_target_end_attempt(target->owner, target, false);
	/* The device registered again after the provider invalidated the token, so the
	 * provider's information may be stale. */
	if (outcome == PUSH_GONE && gone_ms && registered >= gone_ms)
		outcome = PUSH_RETRY;
	switch (outcome) {
	case PUSH_SENT:
		target->unread -= unread;
		push_target_report(target, PUSH_REPORT_SENT);
		break;
	case PUSH_GONE:
		push_target_report(target, PUSH_REPORT_GONE);
		target->report.registered_ms = registered;
		break;
	case PUSH_REJECTED:
		abandon_target(target, text);
		break;
	case PUSH_RETRY:
		retry_target(target, retry_ms, text);
		break;
	}
}

/* ---- Sending ----------------------------------------------------------------------------- */

void push_notification_id(const uint8_t salt[16], uint64_t account, uint32_t device, uint64_t n,
			  uint8_t id[16])
{
	uint8_t b[36], hash[SHA256_LEN];

	memcpy(b, salt, 16);
	put_u64(b + 16, account);
	put_u32(b + 24, device);
	put_u64(b + 28, n);
	sha256(b, sizeof b, hash);
	memcpy(id, hash, 16);
}

/* Sends the target's notification. Returns ERR_FULL if the caller must try again later, and
 * otherwise 0, even if the target was abandoned. */
static int send_notification(struct push_target *target, const struct push_device *state,
			     bool urgent)
{
	struct push_consumer *pc = target->owner->push;
	uint64_t wall = clock_wall_ms(pc->consumer.clock), previous_seq = target->seq;
	const uint8_t *endpoint;
	struct push_attempt *attempt;
	uint32_t len;
	int rv;

	endpoint = push_fsm_endpoint(consumer_fsm(&target->owner->task), target->account,
				     target->device, &len);
	if (!endpoint) {
		finish_target(target);
		return 0;
	}
	if (!push_stored_belongs_to(endpoint, len, target->account, target->device)) {
		target->seq = target->newest;
		abandon_target(target, "the endpoint was encrypted for another device");
		return 0;
	}
	/* An attempt without a response may have been delivered, so a retry uses the same ID.
	 * If newer records exist, one notification with a new ID covers them all. */
	target->seq = target->newest;
	attempt = xcalloc(1, sizeof *attempt + len);
	memcpy(attempt->endpoint, endpoint, len);
	attempt->target = target;
	attempt->registered_ms = state->registered_ms;
	attempt->started_us = clock_us(pc->consumer.clock);
	attempt->unread = target->unread;
	attempt->job = (struct push_notification){ .endpoint = attempt->endpoint,
						   .endpoint_len = len,
						   .urgent = urgent,
						   .done = on_sent };
	attempt->job.call = target->newest_call > max_u64(state->cursor, state->notified_seq);
	push_notification_id(state->salt, target->account, target->device, target->seq,
			     attempt->job.id);
	target->badge = target->unread + (state->cursor < state->notified_seq ? state->unread : 0);
	target->badge = (uint32_t)min_u64(target->badge, target->newest - state->cursor);
	attempt->job.badge = target->badge;
	if (wall > target->expires_ms) /* this node's clock is ahead of the trusted expiry time */
		wall = min_u64(clock_expiry_ms(pc->consumer.clock), target->expires_ms);
	attempt->job.ttl_s = (uint32_t)min_u64((target->expires_ms - wall) / 1000 + 1,
					       PUSH_TTL_MAX_S);
	trace_start(&attempt->span, &target->trace);
	attempt->job.trace = attempt->span.context;
	rv = pc->sender->send(pc->sender, &attempt->job);
	if (rv) {
		free(attempt);
		if (rv == ERR_FULL)
			target->seq = previous_seq;
		else
			abandon_target(target,
				       "no provider is configured in [push] for this endpoint");
		return rv == ERR_FULL ? rv : 0;
	}
	metric_observe_us(M_PUSH_QUEUE_SECONDS,
			  attempt->started_us > target->timer.due_ms * 1000 ?
				  attempt->started_us - target->timer.due_ms * 1000 :
				  0);
	target->attempt = attempt;
	pc->in_flight++;
	target->state = TARGET_SENDING;
	target->record_due_ms = target->low_priority_due_ms = UINT64_MAX;
	merge_spans(target);
	return 0;
}

static const struct push_device *find_device_state(struct push_target *target,
						   struct push_device *devices)
{
	unsigned n = push_fsm_devices(consumer_fsm(&target->owner->task), target->account, devices),
		 i;

	for (i = 0; i < n; i++)
		if (devices[i].device == target->device)
			return &devices[i];
	return NULL;
}

/* Finishes, postpones or notifies a due target. Returns 0 or ERR_FULL. */
static int process_target(struct push_target *target, uint64_t now_ms)
{
	const struct push_consumer_config *c = &target->owner->push->cfg;
	struct push_device devices[DEVICES_MAX];
	const struct push_device *state = find_device_state(target, devices);

	if (!state || state->cursor >= target->newest || state->notified_seq >= target->newest ||
	    clock_expiry_ms(target->owner->task.consumer->clock) >= target->expires_ms) {
		finish_target(target);
		return 0;
	}
	/* The outcome would arrive after the move, and the new shard would send a duplicate. */
	if (!fsm_key_writable(consumer_fsm(&target->owner->task), target->account)) {
		push_target_schedule(target, now_ms + FROZEN_DELAY_MS);
		return 0;
	}
	if (state->cursor > target->cursor) { /* the device is making progress */
		target->cursor = state->cursor;
		target->ack_deadline_ms = now_ms + c->ack_timeout_ms;
		if (target->span_last_seq == UINT64_MAX)
			target->span_last_seq = target->newest;
		else if (target->cursor >= target->span_last_seq)
			push_target_shift_spans(target);
	}
	if (inbox_device_connected(target->owner->task.consumer->node, target->owner->task.shard,
				   target->account, target->device) &&
	    now_ms < target->ack_deadline_ms) {
		push_target_schedule(target, min_u64(now_ms + max_u64(c->grace_ms, 1000),
						     target->ack_deadline_ms));
		return 0;
	}
	if (state->cursor >= target->newest_urgent && target->low_priority_due_ms != UINT64_MAX &&
	    now_ms < target->low_priority_due_ms) {
		push_target_schedule(target, target->low_priority_due_ms);
		return 0;
	}
	return send_notification(target, state, state->cursor < target->newest_urgent);
}

/* A draining node sends nothing: it could not commit the outcome, and the next leader would
 * send a duplicate. */
bool push_dispatch_targets(struct consumer *consumer)
{
	struct push_consumer *pc = container_of(consumer, struct push_consumer, consumer);
	unsigned budget = DISPATCH_BATCH;

	while (!list_empty(&consumer->due) && !consumer_is_draining(consumer) &&
	       pc->in_flight < pc->cfg.max_in_flight &&
	       !consumer_must_wait(consumer, pc->resume_ms)) {
		uint64_t now_ms = clock_ms(consumer->clock);
		struct push_target *target;

		if (!budget) { /* let the event loop serve connected clients first */
			consumer_wake(consumer);
			return false;
		}
		target = container_of(list_pop(&consumer->due), struct push_target, timer.link);
		if (consumer_postpone_if_busy(&target->owner->task, &target->timer))
			continue;
		budget--;
		if (process_target(target, now_ms)) {
			list_prepend(&consumer->due, &target->timer.link);
			pc->resume_ms = now_ms + SENDER_FULL_DELAY_MS;
		}
	}
	return budget < DISPATCH_BATCH;
}
