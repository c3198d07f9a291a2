/* The leader of an added shard lists the consumers of each initial shard, which includes every
 * group's home shard. It commits consumer_inherit for each that the added shard lacks, and finally
 * consumer_end_inheritance. A new leader starts again from the first shard. */
#include "services/audit/consumer_inherit.h"
#include "consensus/client/consumer.h"
#include "consensus/runtime/subsystem.h"
#include "services/audit/consumer_fsm.h"
#include "services/client.h"
#include "services/events.h"

#include <stdlib.h>

#define RETRY_MS 200

struct inherit_task {
	struct consumer_task task; /* must be first */
	uint32_t source;	   /* the next shard to list */
	struct service_call call;
	bool querying;
	uint64_t retry_ms;
	struct buf listing;
	struct bytes unread; /* the rest of `listing` */
};

static void on_listing(void *arg, const struct consumer_list_response *res)
{
	struct inherit_task *t = arg;

	t->querying = false;
	consumer_wake(t->task.consumer);
	if (res->status) {
		t->retry_ms = clock_ms(t->task.consumer->clock) + RETRY_MS;
		return;
	}
	buf_clear(&t->listing);
	buf_put(&t->listing, res->states.data, res->states.len);
	t->unread = buf_bytes(&t->listing);
	t->source++;
}

static void list_consumers(struct inherit_task *t)
{
	const struct consumer_list_request all = { 0 };

	t->querying = true;
	service_start(node_client(t->task.consumer->node), t->source,
		      consumer_list(&all, on_listing), t, &t->call);
}

/* Finds the next consumer in the listing that needs a command. */
static bool next_missing(struct inherit_task *t, struct consumer_state *state)
{
	struct fsm *m = consumer_fsm(&t->task);
	struct consumer_state own;

	while (consumer_state_next(&t->unread, state))
		if (state->id.auditor[0] ?
			    !consumer_fsm_get(m, &state->id, &own) :
			    state->paused && !consumer_fsm_is_paused(m, state->id.name))
			return true;
	return false;
}

static bool poll_task(struct consumer_task *task)
{
	struct inherit_task *t = (struct inherit_task *)task;
	struct consumer_state state;

	if (t->querying || !consumer_can_commit(task) ||
	    !consumer_fsm_is_inheriting(consumer_fsm(task)) ||
	    consumer_must_wait(task->consumer, t->retry_ms))
		return false;
	if (next_missing(t, &state)) {
		struct consumer_inherit_request req = { state.id, state.paused };

		service_commit(task, consumer_inherit(&req, NULL));
	} else if (t->source < consumer_fsm(task)->initial_shards) {
		list_consumers(t);
	} else {
		service_commit(task, consumer_end_inheritance(NULL, NULL));
	}
	return true;
}

static bool has_work(struct consumer *consumer, struct fsm *m, struct consumer_backlog *backlog)
{
	(void)consumer;
	(void)backlog;
	return consumer_fsm_is_inheriting(m);
}

static void stop_task(struct consumer_task *task)
{
	struct inherit_task *t = (struct inherit_task *)task;

	if (t->querying && task->consumer->node)
		service_cancel(node_client(task->consumer->node), &t->call);
	buf_release(&t->listing);
	free(t);
}

void consumer_inherit_start(struct node *node)
{
	static const struct consumer_ops ops = {
		.name = "inherit",
		.events = EVENT_CONSUMERS_INHERITED,
		.has_work = has_work,
		.task_size = sizeof(struct inherit_task),
		.poll = poll_task,
		.stop = stop_task,
	};

	consumer_spawn(&ops, node);
}
