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

#define READ_RECORDS 256
#define READ_TURN 1024 /* of all shards: after a start there may be millions */
#define MARK_MS 1000   /* from a mark to the next one that has no other reason */

static struct wakes *to_push_task(struct consumer_task *task)
{
	return container_of(task, struct wakes, task);
}

/* ---- spans ------------------------------------------------------------------------- */

static struct span *span_hold(struct wakes *k, uint64_t offset)
{
	struct span *s = list_empty(&k->spans) ? NULL :
						 container_of(k->spans.prev, struct span, link);

	if (!s || offset - s->from >= SPAN_RECORDS) {
		s = xcalloc(1, sizeof *s);
		s->from = offset;
		list_append(&k->spans, &s->link);
	}
	s->held++;
	return s;
}

void span_release(struct span **p)
{
	struct span *s = *p;

	*p = NULL;
	if (!s || --s->held)
		return;
	list_remove(&s->link);
	free(s);
}

static uint64_t span_mark(const struct wakes *k)
{
	return list_empty(&k->spans) ? k->task.read_offset :
				       container_of(k->spans.next, struct span, link)->from;
}

/* ---- its life ---------------------------------------------------------------------- */

void sleeper_free(struct sleeper *s)
{
	struct wakes *k = s->of;
	struct sleeper *head = map_get(&k->sleepers, s->account), **pp = &head;

	while (*pp != s)
		pp = &(*pp)->next;
	*pp = s->next;
	if (head)
		map_put(&k->sleepers, s->account, head);
	else
		map_del(&k->sleepers, s->account);
	flight_end(k, s, true);
	span_release(&s->span);
	span_release(&s->later);
	list_remove(&s->timer.link);
	k->n--;
	metric_set(M_PUSH_TARGETS, metric_get(M_PUSH_TARGETS) - 1);
	free(s->why);
	free(s);
}

/* ---- who is to be woken, and when -------------------------------------------------- */

static struct sleeper *sleeper_of(struct wakes *k, uint64_t account, uint32_t device)
{
	struct sleeper *s = map_get(&k->sleepers, account);

	while (s && s->device != device)
		s = s->next;
	return s;
}

static struct sleeper *sleeper_new(struct wakes *k, uint64_t account, uint32_t device)
{
	struct sleeper *s = xcalloc(1, sizeof *s);

	s->of = k;
	s->account = account;
	s->device = device;
	s->timer.due_ms = s->want_ms = s->quiet_ms = s->edge = UINT64_MAX;
	s->deaf_ms = clock_ms(k->task.consumer->clock) + k->waker->cfg.deaf_ms;
	list_init(&s->timer.link);
	s->next = map_get(&k->sleepers, account);
	map_put(&k->sleepers, account, s);
	k->n++;
	metric_set(M_PUSH_TARGETS, metric_get(M_PUSH_TARGETS) + 1);
	return s;
}

/* Devices of a new leader need a while to find it. */
static uint64_t settled_ms(const struct wakes *k)
{
	const struct wake_config *c = &k->waker->cfg;

	return k->task.leader_since_ms + max_u64(c->settle_ms, c->grace_ms);
}

/* When a record wants its device woken.  Clocks of nodes differ: it is never longer from
 * now than it may be at most. */
static uint64_t want_ms(const struct wakes *k, const struct record *r, enum sleeper_call call,
			const struct machine_sleeper *who)
{
	const struct wake_config *c = &k->waker->cfg;
	struct clock *clock = k->task.consumer->clock;
	uint64_t wait = call == SLEEPER_QUIET ? c->quiet_ms : c->grace_ms, at, now, most;

	if (call == SLEEPER_RINGS &&
	    !inbox_device_connected(k->task.consumer->node, k->task.shard, r->key, who->device))
		wait = 0;
	at = r->time_ms + wait;
	most = wait;
	if (call != SLEEPER_RINGS && who->woken_ms) {
		uint64_t again = call == SLEEPER_QUIET ? c->quiet_ms : c->again_ms;

		at = max_u64(at, who->woken_ms + again);
		most = max_u64(wait, again);
	}
	now = clock_wall_ms(clock);
	at = at > now ? min_u64(at - now, most) : 0;
	return max_u64(clock_ms(clock) + at, settled_ms(k));
}

static void sleeper_hears(struct wakes *k, const struct record *r, enum sleeper_call call,
			  const struct machine_sleeper *who)
{
	struct sleeper *s = sleeper_of(k, r->key, who->device);
	uint64_t want = want_ms(k, r, call, who), ttl = r->ttl ? r->ttl : TTL_MAX_S;

	if (!s) {
		s = sleeper_new(k, r->key, who->device);
		s->cursor = who->cursor;
	}
	s->newest = r->n;
	if (call >= SLEEPER_LOUD)
		s->loud = r->n;
	if (call == SLEEPER_RINGS)
		s->rings = r->n;
	else if (call == SLEEPER_LOUD) /* unless its row has counted it */
		s->unread += r->n > s->row_newest;
	else
		s->quiet_ms = min_u64(s->quiet_ms, want);
	s->until_ms = max_u64(s->until_ms, r->time_ms + ttl * 1000);
	if (r->n > s->edge && !s->later)
		s->later = span_hold(k, r->offset);
	else if (r->n <= s->edge && !s->span)
		s->span = span_hold(k, r->offset);
	s->want_ms = min_u64(s->want_ms, want);
	if (s->state == SLEEP_WAITS && !s->tries && want < s->timer.due_ms) {
		sleeper_wait(s, want);
	}
}

static void on_record(struct consumer_task *task, const struct record *r)
{
	struct machine_sleeper who[DEVICES_MAX];
	enum sleeper_call call = sleeper_call(r);
	struct wakes *k = to_push_task(task);
	unsigned i, n;

	n = call ? machine_sleepers(k->task.fsm, r->key, who) : 0;
	for (i = 0; i < n; i++)
		if (who[i].cursor < r->n && who[i].n < r->n)
			sleeper_hears(k, r, call, &who[i]);
}

/* ---- those that were late under a former leader ------------------------------------ */

static void on_late(void *arg, const struct machine_late *l)
{
	struct wakes *k = arg;
	struct sleeper *s = sleeper_of(k, l->account, l->device);
	uint64_t now = clock_ms(k->task.consumer->clock);

	if (s && (s->late || s->state != SLEEP_WAITS))
		return;
	if (!s)
		s = sleeper_new(k, l->account, l->device);
	s->late = true;
	s->row_newest = l->newest;
	s->unread += l->unread;
	s->n = l->n;
	s->newest = max_u64(s->newest, l->newest);
	s->loud = max_u64(s->loud, l->newest);
	s->since_ms = l->since_ms;
	s->tries = l->tries;
	s->until_ms = max_u64(s->until_ms, l->since_ms + WAKE_DEAD_MS);
	sleeper_wait(s, max_u64(now, settled_ms(k)) +
				rand_below(k->task.consumer->rand, k->waker->cfg.retry_ms));
}

static int load_retries(struct consumer_task *task, uint32_t events, struct err *e)
{
	uint64_t committed, end, retrying;

	if (!(events & EVENT_PUSH_REQUEUED))
		return 0;
	machine_wake(task->fsm, &committed, &end, &retrying);
	return retrying ? machine_late(task->fsm, on_late, to_push_task(task), e) : 0;
}

/* ---- into the log ------------------------------------------------------------------ */

/* Nothing is under way for it any more. */
static void sleeper_rests(struct sleeper *s)
{
	s->tries = 0;
	s->since_ms = 0;
	s->n = 0;
}

/* The log has it: what comes next for this one? */
static void sleeper_next(struct sleeper *s)
{
	struct waker *w = s->of->waker;
	uint64_t now = clock_ms(w->consumer.clock), wait;

	list_remove(&s->timer.link);
	if (s->told.outcome == SLEEPER_GONE) { /* unless it has another place by now */
		sleeper_rests(s);
		sleeper_wait(s, now);
		return;
	}
	holds_move(s);
	if (s->told.outcome == SLEEPER_LATE) {
		s->late = true;
		s->row_newest = s->told.newest;
		sleeper_wait(s, s->timer.due_ms);
		return;
	}
	if (s->told.outcome == SLEEPER_CAME || s->row_newest <= s->told.n)
		s->late = false;
	sleeper_rests(s);
	if (s->newest <= s->told.n ||
	    (s->told.outcome == SLEEPER_CAME && s->newest <= s->told.newest)) {
		sleeper_free(s);
		return;
	}
	/* There is more by now. */
	wait = s->told.outcome != SLEEPER_WOKEN || s->rings > s->told.n ? 0 :
	       s->loud > s->told.n					? w->cfg.again_ms :
									  w->cfg.quiet_ms;
	sleeper_wait(s, s->want_ms == UINT64_MAX ? now + wait : max_u64(s->want_ms, now + wait));
}

static void on_committed(struct consumer_task *task, const struct fsm_result *result)
{
	struct wakes *k = to_push_task(task);

	(void)result;
	k->marked = k->mark;
	k->mark_ms = clock_ms(task->consumer->clock) + MARK_MS;
	while (!list_empty(&k->asked))
		sleeper_next(container_of(k->asked.next, struct sleeper, timer.link));
}

static bool commit_progress(struct consumer_task *task)
{
	struct wakes *k = to_push_task(task);
	struct buf *body = &k->waker->scratch;
	uint64_t offset = span_mark(k);
	struct cmd cmd;
	unsigned n = 0;

	if (!consumer_can_commit(task))
		return false;
	if (list_empty(&k->told) &&
	    (offset == k->marked || consumer_must_wait(task->consumer, k->mark_ms)))
		return false;
	k->mark = offset;
	sleeper_told_begin(offset, body);
	while (!list_empty(&k->told) && n++ < WAKE_TOLD_MAX && body->len < SLEEPER_TOLD_BYTES) {
		struct list *l = list_pop(&k->told);

		sleeper_told_put(body, &container_of(l, struct sleeper, timer.link)->told);
		list_append(&k->asked, l);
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
	struct wakes *k = xcalloc(1, sizeof *k);

	k->waker = container_of(consumer, struct waker, consumer);
	k->marked = committed;
	k->mark_ms = clock_ms(consumer->clock) + MARK_MS;
	map_init(&k->sleepers);
	list_init(&k->spans);
	list_init(&k->told);
	list_init(&k->asked);
	return &k->task;
}

static bool has_room(struct consumer_task *task)
{
	return to_push_task(task)->n < WAKE_SLEEPERS_MAX;
}

static bool is_idle(struct consumer_task *task)
{
	const struct wakes *k = to_push_task(task);

	return !k->n && span_mark(k) == k->marked;
}

static void stop_task(struct consumer_task *task)
{
	struct wakes *k = to_push_task(task);
	struct sleeper *s;

	while ((s = map_any(&k->sleepers)) != NULL)
		sleeper_free(s);
	map_release(&k->sleepers);
	free(k);
}

static void free_consumer(struct consumer *consumer)
{
	struct waker *w = container_of(consumer, struct waker, consumer);

	buf_release(&w->scratch);
	free(w);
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
	.read_batch = READ_RECORDS,
	.read_budget = READ_TURN,
	.dispatch = wakes_go,
	.closed = free_consumer,
};

static void set_default(uint64_t *setting, uint64_t value)
{
	if (!*setting)
		*setting = value;
}

void node_wake_by(struct node *n, struct wake_out *out, const struct wake_config *cfg)
{
	struct consumer *previous = consumer_find(n, &push_consumer_ops);
	struct waker *w;

	if (previous) {
		consumer_stop(previous);
		free_consumer(previous);
	}
	if (!out)
		return;
	w = xcalloc(1, sizeof *w);
	w->out = out;
	w->cfg = *cfg;
	set_default(&w->cfg.settle_ms, WAKE_SETTLE_MS);
	set_default(&w->cfg.deaf_ms, WAKE_DEAF_MS);
	set_default(&w->cfg.retry_ms, WAKE_RETRY_MS);
	set_default(&w->cfg.retry_max_ms, WAKE_RETRY_MAX_MS);
	set_default(&w->cfg.flying, WAKE_FLYING_MAX);
	consumer_start(&w->consumer, &push_consumer_ops, n);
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
