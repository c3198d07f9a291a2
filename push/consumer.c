/* The log side of the push consumer (consumer.h). It creates a target for each device that may
 * need a notification, schedules the targets, and commits their outcomes together with the log
 * offset. delivery.c sends the notifications. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/server/metric.h"
#include "consensus/shard/shard_trace.h"
#include "push/consumer.h"
#include "push/consumer_impl.h"
#include "push/state/fsm.h"
#include "services/audit/consumer_fsm.h"
#include "services/chat/inbox.h"
#include "services/client.h"
#include "services/events.h"

#include <inttypes.h>
#include <stdlib.h>

#define READ_BATCH 256
#define READ_BUDGET 1024	/* per loop iteration; a new leader may face millions of records */
#define COMMIT_INTERVAL_MS 1000 /* minimum interval between commits that only advance the offset */
#define MOVED_BATCHES_MAX (PUSH_TARGETS_MAX / PUSH_MOVED_PAGE)

/* A page of moved records. They are tracked as if they were in the log at `offset`. */
struct moved_batch {
	struct list link; /* in the task's `moved_batches` */
	uint64_t offset;
	struct push_moved_page page;
};

static struct push_task *to_push_task(struct consumer_task *task)
{
	return container_of(task, struct push_task, task);
}

/* ---- Offset tracking --------------------------------------------------------------------- */

/* Prevents the committed offset from passing `offset`. Offsets must not decrease between calls. */
static struct span *span_hold(struct push_task *pt, uint64_t offset)
{
	struct span *span = container_of(pt->spans.prev, struct span, link);

	if (pt->spans.prev == &pt->spans || offset - span->first_offset >= SPAN_RECORDS) {
		span = xcalloc(1, sizeof *span);
		span->first_offset = offset;
		list_append(&pt->spans, &span->link);
	}
	span->refs++;
	return span;
}

void push_span_release(struct span **p)
{
	struct span *span = *p;

	*p = NULL;
	if (!span || --span->refs)
		return;
	list_remove(&span->link);
	free(span);
}

/* Returns the offset before which all records are fully handled. */
static uint64_t committable_offset(const struct push_task *pt)
{
	return list_empty(&pt->spans) ?
		       pt->task.read_offset :
		       container_of(pt->spans.next, struct span, link)->first_offset;
}

/* ---- Target lifecycle -------------------------------------------------------------------- */

void push_target_free(struct push_target *target)
{
	struct push_task *pt = target->owner;
	struct push_target *head = map_get(&pt->targets, target->account), **pp = &head;

	while (*pp != target)
		pp = &(*pp)->next;
	*pp = target->next;
	if (head)
		map_put(&pt->targets, target->account, head);
	else
		map_del(&pt->targets, target->account);
	push_target_end_attempt(pt, target, true);
	push_span_release(&target->span);
	push_span_release(&target->next_span);
	list_remove(&target->timer.link);
	pt->n_targets--;
	metric_set(M_PUSH_TARGETS, metric_get(M_PUSH_TARGETS) - 1);
	free(target->reason);
	free(target);
}

/* ---- Scheduling targets from records ----------------------------------------------------- */

static struct push_target *find_target(struct push_task *pt, uint64_t account, uint32_t device)
{
	struct push_target *target = map_get(&pt->targets, account);

	while (target && target->device != device)
		target = target->next;
	return target;
}

static struct push_target *add_target(struct push_task *pt, uint64_t account, uint32_t device)
{
	struct push_target *target = xcalloc(1, sizeof *target);

	target->owner = pt;
	target->account = account;
	target->device = device;
	target->timer.due_ms = target->record_due_ms = target->low_priority_due_ms =
		target->span_last_seq = UINT64_MAX;
	target->ack_deadline_ms = clock_ms(pt->task.consumer->clock) + pt->push->cfg.ack_timeout_ms;
	list_init(&target->timer.link);
	target->next = map_get(&pt->targets, account);
	map_put(&pt->targets, account, target);
	pt->n_targets++;
	metric_set(M_PUSH_TARGETS, metric_get(M_PUSH_TARGETS) + 1);
	return target;
}

/* Returns the earliest time for any notification. After a leader change, connected devices need
 * time to resubscribe. */
static uint64_t earliest_push_ms(const struct push_task *pt)
{
	const struct push_consumer_config *c = &pt->push->cfg;

	return pt->task.leader_since_ms + max_u64(c->settle_ms, c->grace_ms);
}

/* Returns the monotonic time at which a record calls for a notification. The record's timestamp
 * may come from another node's clock, so the delay is capped at its configured value. */
static uint64_t record_due_ms(const struct push_task *pt, const struct push_record *r,
			      const struct push_device *state)
{
	const enum push_priority priority = r->priority;
	const struct push_consumer_config *c = &pt->push->cfg;
	struct clock *clock = pt->task.consumer->clock;
	uint64_t delay_ms = priority == PUSH_PRIORITY_LOW ? c->low_priority_delay_ms : c->grace_ms,
		 due_ms, now, max_delay_ms;

	if (priority == PUSH_PRIORITY_CALL &&
	    !inbox_device_connected(pt->task.consumer->node, pt->task.shard, r->account,
				    state->device))
		delay_ms = 0;
	due_ms = r->time_ms + delay_ms;
	max_delay_ms = delay_ms;
	if (priority != PUSH_PRIORITY_CALL && state->notified_ms) {
		uint64_t interval_ms = priority == PUSH_PRIORITY_LOW ? c->low_priority_delay_ms :
								       c->min_interval_ms;

		due_ms = max_u64(due_ms, state->notified_ms + interval_ms);
		max_delay_ms = max_u64(delay_ms, interval_ms);
	}
	now = clock_wall_ms(clock);
	due_ms = due_ms > now ? min_u64(due_ms - now, max_delay_ms) : 0;
	return max_u64(clock_ms(clock) + due_ms, earliest_push_ms(pt));
}

/* `offset` is the record's place in the log, or the read offset if the record was `moved`. A moved
 * record can be added repeatedly, and after newer records. */
static void add_record_to_target(struct push_task *pt, const struct push_record *r, uint64_t offset,
				 bool moved, const struct push_device *state)
{
	struct push_target *target = find_target(pt, r->account, state->device);
	uint64_t due_ms = record_due_ms(pt, r, state), ttl = r->ttl ? r->ttl : TTL_MAX_S;
	const struct trace_context *trace = node_trace_of_record(pt->task.consumer->node,
								 pt->task.shard, offset);
	bool counted;

	if (!target) {
		target = add_target(pt, r->account, state->device);
		target->cursor = state->cursor;
	}
	counted = r->n <= max_u64(target->row_newest, target->newest_moved);
	if (moved) {
		target->newest_moved = max_u64(target->newest_moved, r->n);
		/* A connected device needs time to subscribe at this shard. */
		due_ms = max_u64(due_ms,
				 clock_ms(pt->task.consumer->clock) + pt->push->cfg.grace_ms);
	} else if (trace->span_id) {
		target->trace = *trace;
	}
	target->newest = max_u64(target->newest, r->n);
	if (r->priority >= PUSH_PRIORITY_HIGH)
		target->newest_urgent = max_u64(target->newest_urgent, r->n);
	if (r->priority == PUSH_PRIORITY_CALL)
		target->newest_call = max_u64(target->newest_call, r->n);
	else if (r->priority == PUSH_PRIORITY_HIGH)
		target->unread += !counted;
	else
		target->low_priority_due_ms = min_u64(target->low_priority_due_ms, due_ms);
	target->expires_ms = max_u64(target->expires_ms, r->time_ms + ttl * 1000);
	if (r->n > target->span_last_seq && !target->next_span)
		target->next_span = span_hold(pt, offset);
	else if (r->n <= target->span_last_seq && !target->span)
		target->span = span_hold(pt, offset);
	target->record_due_ms = min_u64(target->record_due_ms, due_ms);
	if (target->state == TARGET_WAITING && !target->attempts && due_ms < target->timer.due_ms) {
		push_target_schedule(target, due_ms);
	}
}

static void add_record(struct push_task *pt, const struct push_record *r, uint64_t offset,
		       bool moved)
{
	struct push_device state[DEVICES_MAX];
	unsigned n = r->priority ? push_fsm_devices(consumer_fsm(&pt->task), r->account, state) : 0;

	for (unsigned i = 0; i < n; i++)
		if (state[i].cursor < r->n && state[i].notified_seq < r->n)
			add_record_to_target(pt, r, offset, moved, &state[i]);
}

static void on_record(struct consumer_task *task, const struct record *r)
{
	const struct push_record record = { r->key, r->n, r->time_ms, r->ttl, push_priority_of(r) };

	if (!(r->flags & RECORD_MOVED))
		add_record(to_push_task(task), &record, r->offset, false);
}

/* ---- Slot moves -------------------------------------------------------------------------- */

static void free_moved_batch(struct push_task *pt)
{
	free(container_of(list_pop(&pt->moved_batches), struct moved_batch, link));
	pt->n_moved_batches--;
}

/* Drops the targets of accounts that have left the shard, and starts to load the records of those
 * that have arrived. */
static void on_slots_changed(struct push_task *pt)
{
	struct buf *departed = &pt->push->scratch;
	struct push_target *target;

	buf_clear(departed);
	MAP_FOREACH(entry, &pt->targets)
		if (!fsm_key_readable(consumer_fsm(&pt->task), entry->key))
			buf_u64(departed, entry->key);
	for (size_t at = 0; at < departed->len; at += 8)
		while ((target = map_get(&pt->targets, get_u64(departed->data + at))))
			push_target_free(target);
	while (pt->n_moved_batches)
		free_moved_batch(pt);
	pt->last_moved = (struct push_record){ 0 };
	pt->loading_moved = push_moved_count(consumer_fsm(&pt->task)) > 0;
}

static bool can_load_moved_records(const struct push_task *pt)
{
	return pt->loading_moved && pt->n_targets < PUSH_TARGETS_MAX &&
	       pt->n_moved_batches < MOVED_BATCHES_MAX;
}

static int load_moved_records(struct push_task *pt, struct err *e)
{
	struct moved_batch *batch = xcalloc(1, sizeof *batch);
	struct push_moved_page page;
	int rv = push_moved_list(consumer_fsm(&pt->task), &pt->last_moved, &page, e);

	batch->offset = pt->task.read_offset;
	for (unsigned i = 0; i < page.n; i++) {
		pt->last_moved = page.records[i];
		if (!fsm_key_readable(consumer_fsm(&pt->task), page.records[i].account))
			continue;
		batch->page.records[batch->page.n++] = page.records[i];
		add_record(pt, &page.records[i], batch->offset, true);
	}
	pt->loading_moved = !rv && page.n == PUSH_MOVED_PAGE;
	if (batch->page.n) {
		list_append(&pt->moved_batches, &batch->link);
		pt->n_moved_batches++;
	} else {
		free(batch);
	}
	return rv;
}

/* Returns the oldest page of moved records if no target depends on it any more, or else NULL. */
static const struct push_moved_page *handled_page(const struct push_task *pt)
{
	const struct moved_batch *batch;

	if (!pt->n_moved_batches)
		return NULL;
	batch = container_of(pt->moved_batches.next, struct moved_batch, link);
	return list_empty(&pt->spans) || committable_offset(pt) > batch->offset ? &batch->page :
										  NULL;
}

static_assert(PUSH_PROGRESS_BYTES + 128 + PUSH_REASON_MAX < CMD_MAX,
	      "a command must have room for the report that exceeds its size limit");

static void report_handled(struct buf *body, const struct push_moved_page *page)
{
	for (unsigned i = 0; i < page->n; i++)
		push_report_put(body, &(struct push_report){ .account = page->records[i].account,
							     .seq = page->records[i].n,
							     .outcome = PUSH_REPORT_HANDLED });
}

/* ---- Resuming committed retries ---------------------------------------------------------- */

static void on_retry_row(void *arg, const struct push_report *retry)
{
	struct push_task *pt = arg;
	struct push_target *target = find_target(pt, retry->account, retry->device);
	uint64_t now = clock_ms(pt->task.consumer->clock);

	if (!fsm_key_readable(consumer_fsm(&pt->task), retry->account))
		return;
	if (target && (target->has_retry_row || target->state != TARGET_WAITING))
		return;
	if (!target)
		target = add_target(pt, retry->account, retry->device);
	target->has_retry_row = true;
	target->row_newest = retry->newest;
	target->unread += retry->unread;
	target->seq = retry->seq;
	target->newest = max_u64(target->newest, retry->newest);
	target->newest_urgent = max_u64(target->newest_urgent, retry->newest);
	target->since_ms = retry->since_ms;
	target->attempts = retry->attempts;
	target->expires_ms = max_u64(target->expires_ms, retry->since_ms + PUSH_ABANDON_MS);
	push_target_schedule(target,
			     max_u64(now, earliest_push_ms(pt)) +
				     rand_below(pt->task.consumer->rand, pt->push->cfg.retry_ms));
}

static int load_rows(struct consumer_task *task, uint32_t events, struct err *e)
{
	struct push_task *pt = to_push_task(task);
	uint64_t committed, end, retrying = 0;
	int rv = 0;

	if (events & FSM_EVENT_SLOTS)
		on_slots_changed(pt);
	if (events & (EVENT_PUSH_REQUEUED | FSM_EVENT_SLOTS))
		push_fsm_backlog(consumer_fsm(task), &committed, &end, &retrying);
	if (retrying)
		rv = push_fsm_list_retries(consumer_fsm(task), on_retry_row, pt, e);
	return !rv && can_load_moved_records(pt) ? load_moved_records(pt, e) : rv;
}

/* ---- Committing outcomes ----------------------------------------------------------------- */

static void reset_attempts(struct push_target *target)
{
	target->attempts = 0;
	target->since_ms = 0;
	target->seq = 0;
}

/* Reschedules or frees a target whose outcome has been committed. */
static void advance_target(struct push_target *target)
{
	struct push_consumer *pc = target->owner->push;
	uint64_t now = clock_ms(pc->consumer.clock), delay_ms;

	list_remove(&target->timer.link);
	/* Check again at once, because the device may have registered a new endpoint. */
	if (target->report.outcome == PUSH_REPORT_GONE) {
		reset_attempts(target);
		push_target_schedule(target, now);
		return;
	}
	push_target_shift_spans(target);
	if (target->report.outcome == PUSH_REPORT_RETRY) {
		target->has_retry_row = true;
		target->row_newest = target->report.newest;
		push_target_schedule(target, target->timer.due_ms);
		return;
	}
	if (target->report.outcome == PUSH_REPORT_CANCELLED ||
	    target->row_newest <= target->report.seq)
		target->has_retry_row = false;
	reset_attempts(target);
	if (target->newest <= target->report.seq ||
	    (target->report.outcome == PUSH_REPORT_CANCELLED &&
	     target->newest <= target->report.newest)) {
		push_target_free(target);
		return;
	}
	/* Further records arrived during the attempt. */
	delay_ms = target->report.outcome != PUSH_REPORT_SENT ||
				   target->newest_call > target->report.seq ?
			   0 :
		   target->newest_urgent > target->report.seq ? pc->cfg.min_interval_ms :
								pc->cfg.low_priority_delay_ms;
	push_target_schedule(target, target->record_due_ms == UINT64_MAX ?
					     now + delay_ms :
					     max_u64(target->record_due_ms, now + delay_ms));
}

static void on_committed(struct consumer_task *task, const struct fsm_result *result)
{
	struct push_task *pt = to_push_task(task);

	(void)result;
	pt->committed = pt->proposed;
	pt->next_commit_ms = clock_ms(task->consumer->clock) + COMMIT_INTERVAL_MS;
	while (!list_empty(&pt->committing))
		advance_target(container_of(pt->committing.next, struct push_target, timer.link));
}

static bool commit_progress(struct consumer_task *task)
{
	struct push_task *pt = to_push_task(task);
	struct buf *body = &pt->push->scratch;
	const struct push_moved_page *handled = handled_page(pt);
	uint64_t offset = committable_offset(pt);
	struct push_progress_request progress = { .offset = offset };
	unsigned n = 0;
	bool urgent;

	if (!consumer_can_commit(task))
		return false;
	if (list_empty(&pt->finished) && !handled &&
	    (offset == pt->committed || consumer_must_wait(task->consumer, pt->next_commit_ms)))
		return false;
	pt->proposed = offset;
	buf_clear(body);
	if (handled) {
		report_handled(body, handled);
		free_moved_batch(pt);
	}
	while (!list_empty(&pt->finished) && n++ < PUSH_REPORTS_MAX &&
	       body->len < PUSH_PROGRESS_BYTES) {
		struct list *l = list_pop(&pt->finished);

		push_report_put(body, &container_of(l, struct push_target, timer.link)->report);
		list_append(&pt->committing, l);
	}
	progress.reports = buf_bytes(body);
	/* The time of an outcome shows whether a device is connected (decision 93). A backlog and a
	 * shutdown must not wait. */
	urgent = !list_empty(&pt->finished) || handled || consumer_is_draining(task->consumer);
	task->commit_deferral = urgent ? DEFER_NEVER : DEFER_FULLY;
	service_commit(task, push_progress(&progress, NULL));
	return true;
}

/* ---- Consumer interface ------------------------------------------------------------------ */

static bool poll_task(struct consumer_task *task)
{
	bool progress = commit_progress(task);

	if (can_load_moved_records(to_push_task(task)))
		consumer_reload(task, EVENT_PUSH_DUE);
	return progress;
}

static bool has_work(struct consumer *consumer, struct fsm *fsm, struct consumer_backlog *backlog)
{
	uint64_t retrying;

	(void)consumer;
	return push_fsm_backlog(fsm, &backlog->committed, &backlog->end, &retrying);
}

static struct consumer_task *start_task(struct consumer *consumer, uint64_t committed)
{
	struct push_task *pt = xcalloc(1, sizeof *pt);

	pt->push = container_of(consumer, struct push_consumer, consumer);
	pt->committed = committed;
	pt->next_commit_ms = clock_ms(consumer->clock) + COMMIT_INTERVAL_MS;
	map_init(&pt->targets);
	list_init(&pt->spans);
	list_init(&pt->finished);
	list_init(&pt->committing);
	list_init(&pt->moved_batches);
	return &pt->task;
}

static bool has_room(struct consumer_task *task)
{
	return to_push_task(task)->n_targets < PUSH_TARGETS_MAX;
}

static bool is_idle(struct consumer_task *task)
{
	const struct push_task *pt = to_push_task(task);

	return !pt->n_targets && !pt->n_moved_batches && !pt->loading_moved &&
	       committable_offset(pt) == pt->committed;
}

static void stop_task(struct consumer_task *task)
{
	struct push_task *pt = to_push_task(task);
	struct push_target *target;

	while ((target = map_any(&pt->targets)) != NULL)
		push_target_free(target);
	while (pt->n_moved_batches)
		free_moved_batch(pt);
	map_release(&pt->targets);
	free(pt);
}

static void free_consumer(struct consumer *consumer)
{
	struct push_consumer *pc = container_of(consumer, struct push_consumer, consumer);

	buf_release(&pc->scratch);
	free(pc);
}

static const struct consumer_ops push_consumer_ops = {
	.name = "push",
	.events = EVENT_PUSH_DUE | EVENT_PUSH_REQUEUED | FSM_EVENT_SLOTS,
	.has_work = has_work,
	.is_paused = consumer_fsm_is_paused,
	.start = start_task,
	.load = load_rows,
	.poll = poll_task,
	.committed = on_committed,
	.is_idle = is_idle,
	.stop = stop_task,
	.has_room = has_room,
	.record = on_record,
	.read_batch = READ_BATCH,
	.read_budget = READ_BUDGET,
	.dispatch = push_dispatch_targets,
	.closed = free_consumer,
};

static void set_default(uint64_t *setting, uint64_t value)
{
	if (!*setting)
		*setting = value;
}

void push_consumer_configure(struct node *n, struct push_sender *sender,
			     const struct push_consumer_config *cfg)
{
	struct consumer *previous = consumer_find(n, &push_consumer_ops);
	struct push_consumer *pc;

	if (previous) {
		consumer_stop(previous);
		free_consumer(previous);
	}
	if (!sender)
		return;
	pc = xcalloc(1, sizeof *pc);
	pc->sender = sender;
	pc->cfg = *cfg;
	set_default(&pc->cfg.settle_ms, PUSH_SETTLE_MS);
	set_default(&pc->cfg.ack_timeout_ms, PUSH_ACK_TIMEOUT_MS);
	set_default(&pc->cfg.retry_ms, PUSH_RETRY_MS);
	set_default(&pc->cfg.retry_max_ms, PUSH_RETRY_MAX_MS);
	set_default(&pc->cfg.max_in_flight, PUSH_IN_FLIGHT_MAX);
	consumer_start(&pc->consumer, &push_consumer_ops, n);
}

void push_consumer_get_info(struct node *n, struct push_consumer_info *out)
{
	struct consumer *consumer = consumer_find(n, &push_consumer_ops);

	*out = (struct push_consumer_info){ 0 };
	if (!consumer)
		return;
	out->in_flight = container_of(consumer, struct push_consumer, consumer)->in_flight;
	LIST_FOREACH(l, &consumer->tasks) {
		out->shards++;
		out->targets += container_of(l, struct push_task, task.link)->n_targets;
	}
	if (!list_empty(&consumer->due)) {
		uint64_t due_ms =
			container_of(consumer->due.next, struct wheel_timer, link)->due_ms;
		uint64_t now_ms = clock_ms(consumer->clock);

		out->lag_ms = now_ms > due_ms ? now_ms - due_ms : 0;
	}
}
