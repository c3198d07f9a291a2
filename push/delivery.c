/* Handles push targets that are due: checks whether the device still needs a notification,
 * sends it, and turns the provider's response into an outcome for consumer.c to commit. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/backoff.h"
#include "base/crypto/hash.h"
#include "base/logf.h"
#include "base/metric.h"
#include "push/consumer_impl.h"
#include "push/fsm.h"
#include "services/chat/inbox.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SENDER_FULL_DELAY_MS 50 /* delay after the sender's queue was full */
#define DISPATCH_BATCH 1024	/* targets per call of the dispatch function */

/* A notification in flight, with its own copy of the endpoint. */
struct flight {
	struct wake_job job;
	struct sleeper *target;
	uint64_t registered_ms, started_us;
	uint32_t unread;
	uint8_t endpoint[];
};

void flight_end(struct wakes *pt, struct sleeper *target, bool cancel)
{
	struct flight *attempt = target->flight;

	if (!attempt)
		return;
	if (cancel)
		pt->waker->out->cancel(pt->waker->out, &attempt->job);
	pt->waker->flying--;
	target->flight = NULL;
	free(attempt);
}

/* ---- Outcomes ---------------------------------------------------------------------------- */

void sleeper_wait(struct sleeper *target, uint64_t due_ms)
{
	target->state = SLEEP_WAITS;
	consumer_schedule(target->of->task.consumer, &target->timer, due_ms);
}

void sleeper_tell(struct sleeper *target, enum sleeper_outcome outcome)
{
	target->state = SLEEP_TOLD;
	if (target->edge == UINT64_MAX)
		target->edge = target->newest;
	target->told = (struct sleeper_told){ .account = target->account,
					      .device = target->device,
					      .outcome = outcome,
					      .n = target->n,
					      .newest = target->newest,
					      .unread = outcome == SLEEPER_LATE ? target->unread :
										  target->sent,
					      .tries = target->tries,
					      .since_ms = target->since_ms };
	list_remove(&target->timer.link);
	list_append(&target->of->told, &target->timer.link);
	consumer_wake(target->of->task.consumer);
}

void holds_move(struct sleeper *target)
{
	span_release(&target->span);
	target->span = target->later;
	target->later = NULL;
	target->edge = target->span ? target->newest : UINT64_MAX;
}

/* Keeps only the oldest span, because one outcome will cover all records read so far. */
static void merge_spans(struct sleeper *target)
{
	if (target->span) {
		span_release(&target->later);
	} else {
		target->span = target->later;
		target->later = NULL;
	}
	target->edge = target->newest;
}

/* Ends a target that no longer needs a notification. Its retry row, if any, must be deleted
 * first. */
static void finish_target(struct sleeper *target)
{
	if (target->late)
		sleeper_tell(target, SLEEPER_CAME);
	else
		sleeper_free(target);
}

static void abandon_target(struct sleeper *target, const char *reason)
{
	struct waker *pc = target->of->waker;
	uint64_t now = clock_ms(pc->consumer.clock);

	free(target->why);
	target->why = xstrdup(reason);
	sleeper_tell(target, SLEEPER_DEAD);
	target->told.why = target->why;
	target->told.why_len = (uint32_t)min_u64(strlen(reason), SLEEPER_WHY_MAX);
	if (now < pc->log_abandoned_ms)
		return;
	pc->log_abandoned_ms = now + 10000;
	log_event(LOG_WARN, "push_abandoned", "shard=%u attempts=%u reason=%s",
		  target->of->task.shard, target->tries, log_quote(reason));
}

/* Exponential backoff, but no shorter than the delay that the provider requested. */
static uint64_t retry_delay_ms(struct waker *pc, unsigned attempts, uint32_t requested_ms)
{
	uint64_t ms = backoff_delay(pc->cfg.retry_ms, pc->cfg.retry_max_ms, attempts - 1);

	return backoff_jitter_up(max_u64(ms, requested_ms), pc->consumer.rand);
}

static void retry_target(struct sleeper *target, uint32_t retry_ms, const char *reason)
{
	struct waker *pc = target->of->waker;
	uint64_t expiry_ms = clock_expiry_ms(pc->consumer.clock);

	target->tries++;
	if (!target->since_ms)
		target->since_ms = clock_wall_ms(pc->consumer.clock);
	if (target->tries >= pc->cfg.tries ||
	    (expiry_ms > target->since_ms && expiry_ms - target->since_ms >= WAKE_DEAD_MS)) {
		abandon_target(target, reason);
		return;
	}
	target->timer.due_ms = clock_ms(pc->consumer.clock) +
			       retry_delay_ms(pc, target->tries, retry_ms);
	/* The retry row also covers the records that arrived during the attempt. */
	merge_spans(target);
	sleeper_tell(target, SLEEPER_LATE);
}

static void on_sent(struct wake_job *j, enum push_outcome outcome, uint32_t retry_ms,
		    uint64_t gone_ms, const char *reason)
{
	static const char *const names[] = { "sent", "gone", "rejected", "retry" };
	struct flight *attempt = container_of(j, struct flight, job);
	struct sleeper *target = attempt->target;
	struct waker *pc = target->of->waker;
	uint64_t registered = attempt->registered_ms;
	uint32_t unread = attempt->unread;
	char text[SLEEPER_WHY_MAX + 1];

	snprintf(text, sizeof text, "%s", reason ? reason : "");
	metric_add_label(M_PUSH_ATTEMPTS, names[outcome], 1);
	metric_observe_us(M_PUSH_DISPATCH_SECONDS,
			  clock_us(pc->consumer.clock) - attempt->started_us);
	flight_end(target->of, target, false);
	/* The device registered again after the provider invalidated the token, so the
	 * provider's information may be stale. */
	if (outcome == PUSH_GONE && gone_ms && registered >= gone_ms)
		outcome = PUSH_LATER;
	switch (outcome) {
	case PUSH_SENT:
		target->unread -= unread;
		sleeper_tell(target, SLEEPER_WOKEN);
		break;
	case PUSH_GONE:
		sleeper_tell(target, SLEEPER_GONE);
		target->told.registered_ms = registered;
		break;
	case PUSH_REFUSED:
		abandon_target(target, text);
		break;
	case PUSH_LATER:
		retry_target(target, retry_ms, text);
		break;
	}
}

/* ---- Sending ----------------------------------------------------------------------------- */

void wake_id(const uint8_t salt[16], uint32_t shard, uint64_t account, uint32_t device, uint64_t n,
	     uint8_t id[16])
{
	uint8_t b[40], hash[SHA256_LEN];

	memcpy(b, salt, 16);
	put_u32(b + 16, shard);
	put_u64(b + 20, account);
	put_u32(b + 28, device);
	put_u64(b + 32, n);
	sha256(b, sizeof b, hash);
	memcpy(id, hash, 16);
}

/* Sends the target's notification. Returns ERR_FULL if the caller must try again later, and
 * otherwise 0, even if the target was abandoned. */
static int send_notification(struct sleeper *target, const struct machine_sleeper *state,
			     bool urgent)
{
	struct waker *pc = target->of->waker;
	uint64_t wall = clock_wall_ms(pc->consumer.clock), previous_seq = target->n;
	const uint8_t *endpoint;
	struct flight *attempt;
	uint32_t len;
	int rv;

	endpoint = machine_place(target->of->task.fsm, target->account, target->device, &len);
	if (!endpoint) {
		finish_target(target);
		return 0;
	}
	/* An attempt without a response may have been delivered, so a retry uses the same ID.
	 * If newer records exist, one notification with a new ID covers them all. */
	target->n = target->newest;
	attempt = xcalloc(1, sizeof *attempt + len);
	memcpy(attempt->endpoint, endpoint, len);
	attempt->target = target;
	attempt->registered_ms = state->registered_ms;
	attempt->started_us = clock_us(pc->consumer.clock);
	attempt->unread = target->unread;
	attempt->job = (struct wake_job){
		.place = attempt->endpoint, .place_len = len, .urgent = urgent, .done = on_sent
	};
	wake_id(state->salt, target->of->task.shard, target->account, target->device, target->n,
		attempt->job.id);
	target->sent = target->unread + (state->cursor < state->n ? state->unread : 0);
	target->sent = (uint32_t)min_u64(target->sent, target->newest - state->cursor);
	attempt->job.badge = target->sent;
	if (wall > target->until_ms) /* the record has expired only by an untrusted clock */
		wall = min_u64(clock_expiry_ms(pc->consumer.clock), target->until_ms);
	attempt->job.ttl_s = (uint32_t)min_u64((target->until_ms - wall) / 1000 + 1,
					       WAKE_TTL_MAX_S);
	rv = pc->out->send(pc->out, &attempt->job);
	if (rv) {
		free(attempt);
		if (rv == ERR_FULL)
			target->n = previous_seq;
		else
			abandon_target(target,
				       "no provider is configured in [push] for this endpoint");
		return rv == ERR_FULL ? rv : 0;
	}
	metric_observe_us(M_PUSH_QUEUE_SECONDS,
			  attempt->started_us > target->timer.due_ms * 1000 ?
				  attempt->started_us - target->timer.due_ms * 1000 :
				  0);
	target->flight = attempt;
	pc->flying++;
	target->state = SLEEP_FLIES;
	target->want_ms = target->quiet_ms = UINT64_MAX;
	merge_spans(target);
	return 0;
}

static const struct machine_sleeper *find_device_state(struct sleeper *target,
						       struct machine_sleeper *devices)
{
	unsigned n = machine_sleepers(target->of->task.fsm, target->account, devices), i;

	for (i = 0; i < n; i++)
		if (devices[i].device == target->device)
			return &devices[i];
	return NULL;
}

/* Finishes, postpones or notifies a due target. Returns 0 or ERR_FULL. */
static int process_target(struct sleeper *target, uint64_t now_ms)
{
	const struct wake_config *c = &target->of->waker->cfg;
	struct machine_sleeper devices[DEVICES_MAX];
	const struct machine_sleeper *state = find_device_state(target, devices);

	if (!state || state->cursor >= target->newest || state->n >= target->newest ||
	    clock_expiry_ms(target->of->task.consumer->clock) >= target->until_ms) {
		finish_target(target);
		return 0;
	}
	if (state->cursor > target->cursor) { /* the device is making progress */
		target->cursor = state->cursor;
		target->deaf_ms = now_ms + c->deaf_ms;
		if (target->edge == UINT64_MAX)
			target->edge = target->newest;
		else if (target->cursor >= target->edge)
			holds_move(target);
	}
	if (inbox_device_connected(target->of->task.consumer->node, target->of->task.shard,
				   target->account, target->device) &&
	    now_ms < target->deaf_ms) {
		sleeper_wait(target, min_u64(now_ms + max_u64(c->grace_ms, 1000), target->deaf_ms));
		return 0;
	}
	if (state->cursor >= target->loud && target->quiet_ms != UINT64_MAX &&
	    now_ms < target->quiet_ms) {
		sleeper_wait(target, target->quiet_ms);
		return 0;
	}
	return send_notification(target, state, state->cursor < target->loud);
}

/* A draining node sends nothing: it could not commit the outcome, and the next leader would
 * send a duplicate. */
bool wakes_go(struct consumer *consumer)
{
	struct waker *pc = container_of(consumer, struct waker, consumer);
	unsigned budget = DISPATCH_BATCH;

	while (!list_empty(&consumer->due) && !consumer_is_draining(consumer) &&
	       pc->flying < pc->cfg.flying && !consumer_must_wait(consumer, pc->full_ms)) {
		uint64_t now_ms = clock_ms(consumer->clock);
		struct list *l;

		if (!budget--) { /* let the event loop serve connected clients first */
			consumer_wake(consumer);
			return false;
		}
		l = list_pop(&consumer->due);
		if (process_target(container_of(l, struct sleeper, timer.link), now_ms)) {
			list_prepend(&consumer->due, l);
			pc->full_ms = now_ms + SENDER_FULL_DELAY_MS;
		}
	}
	return budget < DISPATCH_BATCH;
}
