/* Runs consumers. A consumer is a task on a shard's leader that performs the side effects of the
 * log, such as push notifications, and commits its progress to the same shard. A new leader resumes
 * from there, so work is done at least once. This file starts and stops the tasks, feeds them
 * records and retries their commits. */
#include "base/alloc.h"
#include "base/backoff.h"
#include "base/minmax.h"
#include "base/server/logf.h"
#include "consensus/client/consumer.h"
#include "consensus/client/shard_client.h"
#include "consensus/cluster/feature.h"
#include "consensus/runtime/cold_read.h"
#include "consensus/runtime/loop.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard_loop.h"
#include "consensus/shard/shard_set.h"

#include <stdlib.h>

#define TIMER_SLOT_MS 20 /* the resolution of the node's own timers */
#define RESUME_BATCH 64	 /* postponed items per shard and poll */
#define PROPOSAL_BACKOFF_MIN_MS 20
#define PROPOSAL_BACKOFF_MAX_MS 1000

struct consumer_shard {
	struct list link; /* in consumer->active */
	struct shard *shard;
	struct consumer_task *task; /* NULL while there is no work */
	uint32_t events;	    /* raised since the last poll */
	uint64_t read_end;	    /* offset at which the backlog ends */
	struct cold_read cold;	    /* valid while there is a task */
	struct list postponed;	    /* see consumer_postpone_if_busy() */

	enum { COMMIT_NONE, COMMIT_PROPOSED, COMMIT_BACKOFF } commit;
	struct buf command;
	struct shard_call call;
	unsigned retries;
	uint64_t retry_at_ms;
};

/* ---- Scheduling -------------------------------------------------------------------------- */

void consumer_schedule(struct consumer *c, struct wheel_timer *item, uint64_t due_ms)
{
	timer_wheel_arm(&c->wheel, item, due_ms);
}

uint64_t consumer_proposal_backoff_ms(struct consumer *c, unsigned retry)
{
	uint64_t ms = backoff_delay(PROPOSAL_BACKOFF_MIN_MS, PROPOSAL_BACKOFF_MAX_MS, retry);

	return backoff_jitter_down(ms, c->rand);
}

bool consumer_must_wait(struct consumer *c, uint64_t until_ms)
{
	if (clock_ms(c->clock) >= until_ms)
		return false;
	c->wake_ms = min_u64(c->wake_ms, until_ms);
	return true;
}

void consumer_wake(struct consumer *c)
{
	node_request_poll(c->node);
}

/* ---- Commits ----------------------------------------------------------------------------- */

static void on_commit_result(struct shard_call *call, int status, const struct fsm_result *result)
{
	struct consumer_shard *cs = call->arg;
	struct consumer *c = cs->task->consumer;

	consumer_wake(c);
	if (status || result->status) {
		cs->commit = COMMIT_BACKOFF;
		cs->retry_at_ms = clock_ms(c->clock) +
				  consumer_proposal_backoff_ms(c, cs->retries++);
		return;
	}
	cs->commit = COMMIT_NONE;
	if (c->ops->committed)
		c->ops->committed(cs->task, result);
}

static void propose_commit(struct consumer *c, struct consumer_shard *cs)
{
	cs->commit = COMMIT_PROPOSED;
	cs->call = (struct shard_call){ .cb = on_commit_result,
					.arg = cs,
					.deferral = cs->task->commit_deferral };
	shard_client_propose(node_client(c->node), cs->shard->id, cs->command.data, cs->command.len,
			     &cs->call);
}

bool consumer_can_commit(const struct consumer_task *task)
{
	return task->consumer->shards[task->shard].commit == COMMIT_NONE;
}

struct buf *consumer_commit_buffer(struct consumer_task *task)
{
	struct buf *command = &task->consumer->shards[task->shard].command;

	AN(consumer_can_commit(task));
	buf_clear(command);
	return command;
}

void consumer_commit(struct consumer_task *task)
{
	struct consumer_shard *cs = &task->consumer->shards[task->shard];

	cs->retries = 0;
	propose_commit(task->consumer, cs);
}

/* ---- Tasks ------------------------------------------------------------------------------- */

struct fsm *consumer_fsm(const struct consumer_task *task)
{
	return shard_fsm(task->consumer->shards[task->shard].shard);
}

bool consumer_postpone_if_busy(struct consumer_task *task, struct wheel_timer *item)
{
	if (!node_shard_is_busy(task->consumer->node, task->shard))
		return false;
	list_append(&task->consumer->shards[task->shard].postponed, &item->link);
	return true;
}

struct fsm *consumer_leader_fsm(const struct consumer *c, uint32_t shard)
{
	struct shard *s = c->shards[shard].shard;

	if (!shard_is_healthy(s) || s->role != RAFT_GROUP_LEADER ||
	    !raft_group_leader_ready(s->group))
		return NULL;
	return shard_fsm(s);
}

bool consumer_is_draining(const struct consumer *c)
{
	return node_is_draining(c->node);
}

static void resume_reading(struct cold_read *r)
{
	consumer_wake(container_of(r, struct consumer_shard, cold)->task->consumer);
}

void consumer_rewind(struct consumer_task *task, uint64_t offset)
{
	task->read_offset = offset;
	consumer_wake(task->consumer);
}

void consumer_reload(struct consumer_task *task, uint32_t events)
{
	task->consumer->shards[task->shard].events |= events;
	consumer_wake(task->consumer);
}

static void start_task(struct consumer *c, struct consumer_shard *cs, uint64_t committed)
{
	cold_read_init(&cs->cold, c->node, resume_reading);
	cs->task = c->ops->start ? c->ops->start(c, committed) : xcalloc(1, c->ops->task_size);
	*cs->task = (struct consumer_task){ .consumer = c,
					    .shard = cs->shard->id,
					    .leader_since_ms = cs->shard->leader_since_ms,
					    .read_offset = committed };
	list_append(&c->tasks, &cs->task->link);
}

static void deactivate_shard(struct consumer *c, struct consumer_shard *cs)
{
	list_remove(&cs->link);
	if (cs->commit == COMMIT_PROPOSED && c->node)
		shard_client_cancel(node_client(c->node), &cs->call);
	cs->commit = COMMIT_NONE;
	buf_release(&cs->command);
	if (!cs->task)
		return;
	cold_read_cancel(&cs->cold);
	list_remove(&cs->task->link);
	c->ops->stop(cs->task);
	cs->task = NULL;
}

/* Checks the state machine for new work, and starts a task if there is some. */
static int process_events(struct consumer *c, struct consumer_shard *cs, struct err *e)
{
	struct consumer_backlog backlog = { 0 };
	uint32_t events = cs->events;

	cs->events = 0;
	if (c->ops->is_paused && c->ops->is_paused(shard_fsm(cs->shard), c->ops->name)) {
		deactivate_shard(c, cs);
		return 0;
	}
	if (c->ops->has_work(c, shard_fsm(cs->shard), &backlog) && !cs->task) {
		start_task(c, cs, backlog.committed);
		events = c->ops->events;
	}
	if (!cs->task)
		return 0;
	cs->task->read_offset = max_u64(cs->task->read_offset, backlog.committed);
	cs->read_end = backlog.end;
	return c->ops->load ? c->ops->load(cs->task, events, e) : 0;
}

static bool on_record(void *arg, const struct record *record)
{
	struct consumer_task *task = arg;
	struct consumer *c = task->consumer;

	task->read_offset = record->offset + 1;
	c->records_read++;
	c->ops->record(task, record);
	return c->ops->has_room(task) && !store_check(consumer_fsm(task)->store, NULL);
}

/* Passes one batch of records to the task. Returns 0 or a store error. */
static int read_records(struct consumer *c, struct consumer_shard *cs, struct err *e)
{
	struct consumer_task *task = cs->task;
	struct store *store = shard_store(cs->shard);
	uint64_t count;
	int rv;

	/* Skip records that retention has already deleted. */
	task->read_offset = max_u64(task->read_offset,
				    min_u64(store_trim_offset(store), cs->read_end));
	if (task->read_offset >= cs->read_end || cold_read_is_suspended(&cs->cold) ||
	    !c->ops->has_room(task))
		return 0;
	if (c->ops->read_budget && c->records_read >= c->ops->read_budget) {
		consumer_wake(c);
		return 0;
	}
	count = min_u64(c->ops->read_batch, cs->read_end - task->read_offset);
	cold_read_begin(&cs->cold, store);
	rv = store_read(store, task->read_offset, (unsigned)count, on_record, task, e);
	return cold_read_end(&cs->cold, store, rv) ? 0 : rv;
}

/* Gives the task its new work. Corruption ends the leadership, and with it the task. */
static void fetch_work(struct consumer *c, struct consumer_shard *cs)
{
	struct shard *s = cs->shard;
	struct err e = { 0 };
	int rv = cs->events ? process_events(c, cs, &e) : 0;

	if (!rv && cs->task)
		rv = read_records(c, cs, &e);
	if (rv) {
		log_event(LOG_ERROR, "consumer_read_failed", "consumer=%s shard=%u reason=%s",
			  c->ops->name, s->id, log_quote(e.msg));
		cs->read_end = 0; /* retry only after the next event */
		shard_read_failed(s, rv, &e);
	}
	/* A corrupt row reads as a missing row, so the task may have skipped work. It must not
	 * commit that as progress. */
	if (shard_is_healthy(s) && store_check(shard_store(s), &e))
		shard_fail(s, FAULT_STATE, &e);
}

static bool is_idle(struct consumer *c, struct consumer_task *task)
{
	if (c->ops->is_idle)
		return c->ops->is_idle(task);
	return !c->ops->has_work(c, consumer_fsm(task), &(struct consumer_backlog){ 0 });
}

static bool poll_shard(struct consumer *c, struct consumer_shard *cs)
{
	unsigned read_before = c->records_read;
	bool progress;

	if (shard_loop_is_busy(cs->shard->loop))
		return false;
	/* Unapplied entries of earlier terms may hold the previous leader's last commits. A node
	 * that has just joined must also learn the cluster epoch, which commands may carry. */
	if (!cs->task && (!consumer_leader_fsm(c, cs->shard->id) || !feature_epoch(c->node)))
		return false;
	fetch_work(c, cs);
	if (!cs->task) {
		deactivate_shard(c, cs);
		return false;
	}
	progress = c->ops->poll(cs->task) || c->records_read != read_before;
	if (cs->commit == COMMIT_BACKOFF && !consumer_must_wait(c, cs->retry_at_ms))
		propose_commit(c, cs);
	if (cs->commit == COMMIT_NONE && cs->task->read_offset >= cs->read_end &&
	    is_idle(c, cs->task))
		deactivate_shard(c, cs);
	return progress;
}

/* ---- Node events ------------------------------------------------------------------------- */

/* Items that the consumer does not start before the loop's next job are postponed again, so only a
 * few are moved at a time. Returns true if there was one. */
static bool resume_postponed(struct consumer *c)
{
	if (!list_empty(&c->due))
		return false;
	LIST_FOREACH(l, &c->active) {
		struct consumer_shard *cs = container_of(l, struct consumer_shard, link);

		if (shard_loop_is_busy(cs->shard->loop))
			continue;
		for (unsigned i = 0; i < RESUME_BATCH && !list_empty(&cs->postponed); i++)
			list_append(&c->due, list_pop(&cs->postponed));
	}
	return !list_empty(&c->due);
}

static bool on_poll(void *arg)
{
	struct consumer *c = arg;
	bool progress = false;

	if (node_is_stopping(c->node))
		return false;
	if (c->iteration != node_loop(c->node)->iteration) {
		c->iteration = node_loop(c->node)->iteration;
		/* The shards take turns at being the first to use the budget. */
		if (c->ops->read_budget && c->records_read >= c->ops->read_budget &&
		    !list_empty(&c->active))
			list_append(&c->active, list_pop(&c->active));
		c->records_read = 0;
	}
	LIST_FOREACH_SAFE(l, &c->active)
		progress |= poll_shard(c, container_of(l, struct consumer_shard, link));
	resume_postponed(c);
	progress |= c->ops->dispatch && c->ops->dispatch(c);
	return resume_postponed(c) || progress;
}

static void on_fsm_events(void *arg, uint32_t shard, uint32_t events)
{
	struct consumer *c = arg;
	struct consumer_shard *cs = &c->shards[shard];

	if (!(events & c->ops->events) || cs->shard->role != RAFT_GROUP_LEADER)
		return;
	cs->events |= events & c->ops->events;
	if (list_empty(&cs->link))
		list_append(&c->active, &cs->link);
}

static void on_leadership(void *arg, uint32_t shard, bool leading)
{
	struct consumer *c = arg;

	if (leading)
		on_fsm_events(c, shard, c->ops->events);
	else
		deactivate_shard(c, &c->shards[shard]);
}

static void on_shard_added(void *arg, uint32_t shard)
{
	struct consumer *c = arg;

	list_init(&c->shards[shard].link);
	list_init(&c->shards[shard].postponed);
	c->shards[shard].shard = node_shard(c->node, shard);
	on_fsm_events(c, shard, c->ops->events);
}

static uint64_t next_deadline_ms(void *arg)
{
	struct consumer *c = arg;

	return min_u64(c->wake_ms, timer_wheel_deadline_ms(&c->wheel));
}

static void on_timer(void *arg, uint64_t now_ms)
{
	struct consumer *c = arg;

	if (now_ms < next_deadline_ms(c))
		return;
	c->wake_ms = UINT64_MAX;
	timer_wheel_advance(&c->wheel, now_ms, &c->due);
	consumer_wake(c);
}

static void release_shards(struct consumer *c)
{
	LIST_FOREACH_SAFE(l, &c->active)
		deactivate_shard(c, container_of(l, struct consumer_shard, link));
	free(c->shards);
	c->shards = NULL;
}

static void on_close(void *arg)
{
	struct consumer *c = arg;

	c->node = NULL; /* the node has already dropped its requests, so do not cancel them */
	release_shards(c);
	if (c->spawned)
		free(c);
	else if (c->ops->closed)
		c->ops->closed(c);
}

static const struct subsystem_ops consumer_subsystem = {
	.poll = on_poll,
	.deadline_ms = next_deadline_ms,
	.timer = on_timer,
	.leadership = on_leadership,
	.shard_added = on_shard_added,
	.fsm_events = on_fsm_events,
	.close = on_close,
};

void consumer_start(struct consumer *c, const struct consumer_ops *ops, struct node *node)
{
	uint32_t i;

	*c = (struct consumer){ .ops = ops,
				.node = node,
				.clock = node_env(node)->clock,
				.rand = node_env(node)->rand,
				.wake_ms = UINT64_MAX };
	list_init(&c->tasks);
	list_init(&c->due);
	list_init(&c->active);
	timer_wheel_init(&c->wheel, TIMER_SLOT_MS, clock_ms(c->clock));
	c->shards = xcalloc(SHARDS_MAX, sizeof *c->shards);
	for (i = 0; i < node_shard_count(node); i++)
		on_shard_added(c, i);
	node_register(node, &consumer_subsystem, c);
	consumer_wake(c);
}

void consumer_spawn(const struct consumer_ops *ops, struct node *node)
{
	struct consumer *c = xcalloc(1, sizeof *c);

	consumer_start(c, ops, node);
	c->spawned = true;
}

void consumer_stop(struct consumer *c)
{
	if (!c->node)
		return;
	release_shards(c);
	node_unregister(c->node, c);
	c->node = NULL;
}

struct consumer *consumer_find(const struct node *node, const struct consumer_ops *ops)
{
	struct consumer *c;
	unsigned position = 0;

	while ((c = node_next_subsystem(node, &consumer_subsystem, &position)))
		if (c->ops == ops)
			return c;
	return NULL;
}
