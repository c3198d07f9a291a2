/* The log side of the push consumer (consumer.h): turns records into targets, schedules them,
 * and commits their outcomes together with the offset. delivery.c sends the notifications. */
#include "push/consumer.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/logf.h"
#include "base/metric.h"
#include "push/consumer_impl.h"
#include "push/fsm.h"
#include "services/chat/inbox.h"
#include "services/events.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define READ_BATCH 256
#define READ_BUDGET 1024	/* per loop iteration; a new leader may face millions of records */
#define COMMIT_INTERVAL_MS 1000 /* minimum interval between commits that only advance the offset */

static struct wakes *to_push_task(struct consumer_task *task)
{
	return container_of(task, struct wakes, task);
}

/* ---- Offset tracking --------------------------------------------------------------------- */

/* Prevents the committed offset from passing `offset`. Offsets must not decrease between calls. */
static struct span *span_hold(struct wakes *pt, uint64_t offset)
{
	struct span *span = list_empty(&pt->spans) ?
				    NULL :
				    container_of(pt->spans.prev, struct span, link);

	if (!span || offset - span->from >= SPAN_RECORDS) {
		span = xcalloc(1, sizeof *span);
		span->from = offset;
		list_append(&pt->spans, &span->link);
	}
	span->held++;
	return span;
}

void span_release(struct span **p)
{
	struct span *span = *p;

	*p = NULL;
	if (!span || --span->held)
		return;
	list_remove(&span->link);
	free(span);
}

/* Returns the offset before which all records are fully handled. */
static uint64_t committable_offset(const struct wakes *pt)
{
	return list_empty(&pt->spans) ? pt->task.read_offset :
					container_of(pt->spans.next, struct span, link)->from;
}

/* ---- Target lifecycle -------------------------------------------------------------------- */

void sleeper_free(struct sleeper *target)
{
	struct wakes *pt = target->of;
	struct sleeper *head = map_get(&pt->sleepers, target->account), **pp = &head;

	while (*pp != target)
		pp = &(*pp)->next;
	*pp = target->next;
	if (head)
		map_put(&pt->sleepers, target->account, head);
	else
		map_del(&pt->sleepers, target->account);
	flight_end(pt, target, true);
	span_release(&target->span);
	span_release(&target->later);
	list_remove(&target->timer.link);
	pt->n--;
	metric_set(M_PUSH_TARGETS, metric_get(M_PUSH_TARGETS) - 1);
	free(target->why);
	free(target);
}

/* ---- Scheduling targets from records ----------------------------------------------------- */

static struct sleeper *find_target(struct wakes *pt, uint64_t account, uint32_t device)
{
	struct sleeper *target = map_get(&pt->sleepers, account);

	while (target && target->device != device)
		target = target->next;
	return target;
}

static struct sleeper *add_target(struct wakes *pt, uint64_t account, uint32_t device)
{
	struct sleeper *target = xcalloc(1, sizeof *target);

	target->of = pt;
	target->account = account;
	target->device = device;
	target->timer.due_ms = target->want_ms = target->quiet_ms = target->edge = UINT64_MAX;
	target->deaf_ms = clock_ms(pt->task.consumer->clock) + pt->waker->cfg.deaf_ms;
	list_init(&target->timer.link);
	target->next = map_get(&pt->sleepers, account);
	map_put(&pt->sleepers, account, target);
	pt->n++;
	metric_set(M_PUSH_TARGETS, metric_get(M_PUSH_TARGETS) + 1);
	return target;
}

/* Returns the earliest time for any notification. After a leader change, connected devices need
 * time to resubscribe. */
static uint64_t earliest_push_ms(const struct wakes *pt)
{
	const struct wake_config *c = &pt->waker->cfg;

	return pt->task.leader_since_ms + max_u64(c->settle_ms, c->grace_ms);
}

/* Returns the monotonic time at which a record calls for a notification. The record's timestamp
 * may come from another node's clock, so the delay is capped at its configured value. */
static uint64_t record_due_ms(const struct wakes *pt, const struct record *r,
			      enum sleeper_call priority, const struct machine_sleeper *state)
{
	const struct wake_config *c = &pt->waker->cfg;
	struct clock *clock = pt->task.consumer->clock;
	uint64_t delay_ms = priority == SLEEPER_QUIET ? c->quiet_ms : c->grace_ms, due_ms, now,
		 max_delay_ms;

	if (priority == SLEEPER_RINGS &&
	    !inbox_device_connected(pt->task.consumer->node, pt->task.shard, r->key, state->device))
		delay_ms = 0;
	due_ms = r->time_ms + delay_ms;
	max_delay_ms = delay_ms;
	if (priority != SLEEPER_RINGS && state->woken_ms) {
		uint64_t interval_ms = priority == SLEEPER_QUIET ? c->quiet_ms : c->again_ms;

		due_ms = max_u64(due_ms, state->woken_ms + interval_ms);
		max_delay_ms = max_u64(delay_ms, interval_ms);
	}
	now = clock_wall_ms(clock);
	due_ms = due_ms > now ? min_u64(due_ms - now, max_delay_ms) : 0;
	return max_u64(clock_ms(clock) + due_ms, earliest_push_ms(pt));
}

static void add_record_to_target(struct wakes *pt, const struct record *r,
				 enum sleeper_call priority, const struct machine_sleeper *state)
{
	struct sleeper *target = find_target(pt, r->key, state->device);
	uint64_t due_ms = record_due_ms(pt, r, priority, state), ttl = r->ttl ? r->ttl : TTL_MAX_S;

	if (!target) {
		target = add_target(pt, r->key, state->device);
		target->cursor = state->cursor;
	}
	target->newest = r->n;
	if (priority >= SLEEPER_LOUD)
		target->loud = r->n;
	if (priority == SLEEPER_RINGS)
		target->rings = r->n;
	else if (priority == SLEEPER_LOUD) /* the retry row may already include this record */
		target->unread += r->n > target->row_newest;
	else
		target->quiet_ms = min_u64(target->quiet_ms, due_ms);
	target->until_ms = max_u64(target->until_ms, r->time_ms + ttl * 1000);
	if (r->n > target->edge && !target->later)
		target->later = span_hold(pt, r->offset);
	else if (r->n <= target->edge && !target->span)
		target->span = span_hold(pt, r->offset);
	target->want_ms = min_u64(target->want_ms, due_ms);
	if (target->state == SLEEP_WAITS && !target->tries && due_ms < target->timer.due_ms) {
		sleeper_wait(target, due_ms);
	}
}

static void on_record(struct consumer_task *task, const struct record *r)
{
	struct machine_sleeper state[DEVICES_MAX];
	enum sleeper_call priority = sleeper_call(r);
	struct wakes *pt = to_push_task(task);
	unsigned i, n;

	n = priority ? machine_sleepers(pt->task.fsm, r->key, state) : 0;
	for (i = 0; i < n; i++)
		if (state[i].cursor < r->n && state[i].n < r->n)
			add_record_to_target(pt, r, priority, &state[i]);
}

/* ---- Resuming committed retries ---------------------------------------------------------- */

static void on_retry_row(void *arg, const struct machine_late *retry)
{
	struct wakes *pt = arg;
	struct sleeper *target = find_target(pt, retry->account, retry->device);
	uint64_t now = clock_ms(pt->task.consumer->clock);

	if (target && (target->late || target->state != SLEEP_WAITS))
		return;
	if (!target)
		target = add_target(pt, retry->account, retry->device);
	target->late = true;
	target->row_newest = retry->newest;
	target->unread += retry->unread;
	target->n = retry->n;
	target->newest = max_u64(target->newest, retry->newest);
	target->loud = max_u64(target->loud, retry->newest);
	target->since_ms = retry->since_ms;
	target->tries = retry->tries;
	target->until_ms = max_u64(target->until_ms, retry->since_ms + WAKE_DEAD_MS);
	sleeper_wait(target, max_u64(now, earliest_push_ms(pt)) +
				     rand_below(pt->task.consumer->rand, pt->waker->cfg.retry_ms));
}

static int load_retries(struct consumer_task *task, uint32_t events, struct err *e)
{
	uint64_t committed, end, retrying;

	if (!(events & EVENT_PUSH_REQUEUED))
		return 0;
	machine_wake(task->fsm, &committed, &end, &retrying);
	return retrying ? machine_late(task->fsm, on_retry_row, to_push_task(task), e) : 0;
}

/* ---- Committing outcomes ----------------------------------------------------------------- */

static void reset_attempts(struct sleeper *target)
{
	target->tries = 0;
	target->since_ms = 0;
	target->n = 0;
}

/* Reschedules or frees a target whose outcome has been committed. */
static void advance_target(struct sleeper *target)
{
	struct waker *pc = target->of->waker;
	uint64_t now = clock_ms(pc->consumer.clock), delay_ms;

	list_remove(&target->timer.link);
	/* recheck: the device may have registered a new endpoint. */
	if (target->told.outcome == SLEEPER_GONE) {
		reset_attempts(target);
		sleeper_wait(target, now);
		return;
	}
	holds_move(target);
	if (target->told.outcome == SLEEPER_LATE) {
		target->late = true;
		target->row_newest = target->told.newest;
		sleeper_wait(target, target->timer.due_ms);
		return;
	}
	if (target->told.outcome == SLEEPER_CAME || target->row_newest <= target->told.n)
		target->late = false;
	reset_attempts(target);
	if (target->newest <= target->told.n ||
	    (target->told.outcome == SLEEPER_CAME && target->newest <= target->told.newest)) {
		sleeper_free(target);
		return;
	}
	/* Further records arrived during the attempt. */
	delay_ms = target->told.outcome != SLEEPER_WOKEN || target->rings > target->told.n ? 0 :
		   target->loud > target->told.n ? pc->cfg.again_ms :
						   pc->cfg.quiet_ms;
	sleeper_wait(target, target->want_ms == UINT64_MAX ?
				     now + delay_ms :
				     max_u64(target->want_ms, now + delay_ms));
}

static void on_committed(struct consumer_task *task, const struct fsm_result *result)
{
	struct wakes *pt = to_push_task(task);

	(void)result;
	pt->marked = pt->mark;
	pt->mark_ms = clock_ms(task->consumer->clock) + COMMIT_INTERVAL_MS;
	while (!list_empty(&pt->asked))
		advance_target(container_of(pt->asked.next, struct sleeper, timer.link));
}

static bool commit_progress(struct consumer_task *task)
{
	struct wakes *pt = to_push_task(task);
	struct buf *body = &pt->waker->scratch;
	uint64_t offset = committable_offset(pt);
	struct cmd cmd;
	unsigned n = 0;

	if (!consumer_can_commit(task))
		return false;
	if (list_empty(&pt->told) &&
	    (offset == pt->marked || consumer_must_wait(task->consumer, pt->mark_ms)))
		return false;
	pt->mark = offset;
	sleeper_told_begin(offset, body);
	while (!list_empty(&pt->told) && n++ < WAKE_TOLD_MAX && body->len < SLEEPER_TOLD_BYTES) {
		struct list *l = list_pop(&pt->told);

		sleeper_told_put(body, &container_of(l, struct sleeper, timer.link)->told);
		list_append(&pt->asked, l);
	}
	sleeper_told_end(&cmd, body);
	cmd_encode(consumer_commit_buffer(task), &cmd);
	consumer_commit(task);
	return true;
}

/* ---- Consumer interface ------------------------------------------------------------------ */

static bool has_work(struct consumer *consumer, struct machine *fsm,
		     struct consumer_backlog *backlog)
{
	uint64_t retrying;

	(void)consumer;
	return machine_wake(fsm, &backlog->committed, &backlog->end, &retrying);
}

static struct consumer_task *start_task(struct consumer *consumer, uint64_t committed)
{
	struct wakes *pt = xcalloc(1, sizeof *pt);

	pt->waker = container_of(consumer, struct waker, consumer);
	pt->marked = committed;
	pt->mark_ms = clock_ms(consumer->clock) + COMMIT_INTERVAL_MS;
	map_init(&pt->sleepers);
	list_init(&pt->spans);
	list_init(&pt->told);
	list_init(&pt->asked);
	return &pt->task;
}

static bool has_room(struct consumer_task *task)
{
	return to_push_task(task)->n < WAKE_SLEEPERS_MAX;
}

static bool is_idle(struct consumer_task *task)
{
	const struct wakes *pt = to_push_task(task);

	return !pt->n && committable_offset(pt) == pt->marked;
}

static void stop_task(struct consumer_task *task)
{
	struct wakes *pt = to_push_task(task);
	struct sleeper *target;

	while ((target = map_any(&pt->sleepers)) != NULL)
		sleeper_free(target);
	map_release(&pt->sleepers);
	free(pt);
}

static void free_consumer(struct consumer *consumer)
{
	struct waker *pc = container_of(consumer, struct waker, consumer);

	buf_release(&pc->scratch);
	free(pc);
}

static const struct consumer_ops push_consumer_ops = {
	.name = "push",
	.events = EVENT_PUSH_DUE | EVENT_PUSH_REQUEUED,
	.has_work = has_work,
	.start = start_task,
	.load = load_retries,
	.poll = commit_progress,
	.committed = on_committed,
	.is_idle = is_idle,
	.stop = stop_task,
	.has_room = has_room,
	.record = on_record,
	.read_batch = READ_BATCH,
	.read_budget = READ_BUDGET,
	.dispatch = wakes_go,
	.closed = free_consumer,
};

static void set_default(uint64_t *setting, uint64_t value)
{
	if (!*setting)
		*setting = value;
}

void node_wake_by(struct node *n, struct wake_out *sender, const struct wake_config *cfg)
{
	struct consumer *previous = consumer_find(n, &push_consumer_ops);
	struct waker *pc;

	if (previous) {
		consumer_stop(previous);
		free_consumer(previous);
	}
	if (!sender)
		return;
	pc = xcalloc(1, sizeof *pc);
	pc->out = sender;
	pc->cfg = *cfg;
	set_default(&pc->cfg.settle_ms, WAKE_SETTLE_MS);
	set_default(&pc->cfg.deaf_ms, WAKE_DEAF_MS);
	set_default(&pc->cfg.retry_ms, WAKE_RETRY_MS);
	set_default(&pc->cfg.retry_max_ms, WAKE_RETRY_MAX_MS);
	set_default(&pc->cfg.flying, WAKE_FLYING_MAX);
	consumer_start(&pc->consumer, &push_consumer_ops, n);
}

void node_wake_info(struct node *n, struct wake_info *out)
{
	struct consumer *consumer = consumer_find(n, &push_consumer_ops);

	*out = (struct wake_info){ 0 };
	if (!consumer)
		return;
	out->flying = container_of(consumer, struct waker, consumer)->flying;
	LIST_FOREACH(l, &consumer->tasks) {
		out->shards++;
		out->sleepers += container_of(l, struct wakes, task.link)->n;
	}
	if (!list_empty(&consumer->due)) {
		uint64_t due_ms =
			container_of(consumer->due.next, struct wheel_timer, link)->due_ms;
		uint64_t now_ms = clock_ms(consumer->clock);

		out->lag_ms = now_ms > due_ms ? now_ms - due_ms : 0;
	}
}
