/* The consumer of T_KEYLOG_QUEUE.
 *
 * For each queued label, the relay reads the latest version in the key log, asks the label's
 * current shard for the value that must follow, and appends it, until there is none. The log
 * rejects a value if the label has gained a version meanwhile. Several shards can therefore relay
 * one label at the same time, and the queue does not have to move with the slot.
 *
 * The relay cycles through the queue in rounds. A label that fails stays queued for the next cycle,
 * so an unavailable shard does not block the others. */
#include "services/keys/keylog_relay.h"
#include "consensus/client/consumer.h"
#include "consensus/runtime/subsystem.h"
#include "services/account/keylog_queue.h"
#include "services/client.h"
#include "services/events.h"
#include "services/keys/keys.h"

#include <stdlib.h>
#include <string.h>

#define ROUND_TIMEOUT_MS 2000
#define RETRY_MS 50 /* the pause after a round in which no label was finished */

struct item {
	struct relay_task *task;
	struct service_call call;
	struct keys_queued queued;
	uint32_t versions; /* of the label, in the log */
	enum { ITEM_FAILED, ITEM_RUNNING, ITEM_DONE } state;
};

struct relay_task {
	struct consumer_task task; /* must be first */
	struct item items[KEYS_DEQUEUE_MAX];
	unsigned n_items, n_running;
	struct keys_queued last; /* the next round starts after this label */
	uint64_t due_ms;	 /* the timeout of the round, or the start of the next one */
};

/* ---- One label --------------------------------------------------------------------------- */

static void compare_item(struct item *item, int status, const struct keys_logged *logged);

static struct shard_client *client_of(const struct item *item)
{
	return node_client(item->task->task.consumer->node);
}

static void finish_item(struct item *item, bool done)
{
	item->state = done ? ITEM_DONE : ITEM_FAILED;
	if (!--item->task->n_running)
		consumer_wake(item->task->task.consumer);
}

static void on_appended(void *item, const struct keys_log_append_response *res)
{
	compare_item(item, res->status, &res->latest);
}

static void on_compared(void *arg, const struct keys_log_compare_response *res)
{
	struct item *item = arg;
	struct keys_log_append_request req = { .versions = item->versions };

	if (res->status || !res->behind) {
		finish_item(item, !res->status);
		return;
	}
	memcpy(req.label, item->queued.label, sizeof req.label);
	memcpy(req.value, res->next, sizeof req.value);
	service_start(client_of(item), KEYLOG_SHARD, keys_log_append(&req, on_appended), item,
		      &item->call);
}

static void compare_item(struct item *item, int status, const struct keys_logged *logged)
{
	struct keys_log_compare_request req = { .logged = *logged };

	if (status) {
		finish_item(item, false);
		return;
	}
	item->versions = logged->versions;
	memcpy(req.label, item->queued.label, sizeof req.label);
	service_start(client_of(item),
		      shard_client_shard_of(client_of(item), keys_label_shard_key(req.label)),
		      keys_log_compare(&req, on_compared), item, &item->call);
}

static void on_latest(void *item, const struct keys_log_get_latest_response *res)
{
	compare_item(item, res->status, &res->latest);
}

static void start_item(struct item *item)
{
	struct keys_log_get_latest_request req;

	memcpy(req.label, item->queued.label, sizeof req.label);
	item->state = ITEM_RUNNING;
	item->task->n_running++;
	service_start(client_of(item), KEYLOG_SHARD, keys_log_get_latest(&req, on_latest), item,
		      &item->call);
}

/* ---- Rounds ------------------------------------------------------------------------------ */

static bool add_item(void *arg, const void *key, unsigned key_len, const void *value, uint32_t len)
{
	struct relay_task *t = arg;

	if (key_len <= KEYS_LABEL_MAX && len == 8) {
		t->items[t->n_items] = (struct item){ .task = t, .queued.serial = get_u64(value) };
		memcpy(t->items[t->n_items++].queued.label, key, key_len);
	}
	return t->n_items < KEYS_DEQUEUE_MAX;
}

static void start_round(struct relay_task *t)
{
	uint64_t now_ms = clock_ms(t->task.consumer->clock);
	struct err e;

	/* With its NUL, the last label is the smallest key after it. */
	if (row_walk_from(consumer_fsm(&t->task)->store, T_KEYLOG_QUEUE, t->last.label,
			  (unsigned)strlen(t->last.label) + 1, add_item, t, &e))
		t->n_items = 0;
	t->last = t->n_items == KEYS_DEQUEUE_MAX ? t->items[t->n_items - 1].queued :
						   (struct keys_queued){ 0 };
	t->due_ms = now_ms + (t->n_items ? ROUND_TIMEOUT_MS : RETRY_MS);
	for (unsigned i = 0; i < t->n_items; i++)
		start_item(&t->items[i]);
}

static void cancel_items(struct relay_task *t)
{
	for (unsigned i = 0; i < t->n_items; i++)
		if (t->items[i].state == ITEM_RUNNING)
			service_cancel(client_of(&t->items[i]), &t->items[i].call);
	t->n_items = t->n_running = 0;
}

static void end_round(struct relay_task *t)
{
	struct buf done = BUF_INIT;

	for (const struct item *item = t->items; item < t->items + t->n_items; item++)
		if (item->state == ITEM_DONE)
			keys_queued_put(&done, &item->queued);
	cancel_items(t);
	t->due_ms = done.len ? 0 : clock_ms(t->task.consumer->clock) + RETRY_MS;
	if (done.len) {
		struct keys_log_dequeue_request req = { buf_bytes(&done) };

		service_commit(&t->task, keys_log_dequeue(&req, NULL));
	}
	buf_release(&done);
}

/* ---- The consumer ------------------------------------------------------------------------ */

static bool poll_task(struct consumer_task *task)
{
	struct relay_task *t = (struct relay_task *)task;
	bool round_finished = t->n_items && !t->n_running;

	if (!consumer_can_commit(task) || !keylog_queue_length(consumer_fsm(task)) ||
	    (!round_finished && consumer_must_wait(task->consumer, t->due_ms)))
		return false;
	if (t->n_items)
		end_round(t);
	else
		start_round(t);
	consumer_must_wait(task->consumer, t->due_ms);
	return true;
}

static bool has_work(struct consumer *consumer, struct fsm *m, struct consumer_backlog *backlog)
{
	(void)consumer;
	(void)backlog;
	return keylog_queue_length(m) > 0;
}

static void stop_task(struct consumer_task *task)
{
	if (task->consumer->node)
		cancel_items((struct relay_task *)task);
	free(task);
}

void keylog_relay_start(struct node *node)
{
	static const struct consumer_ops ops = {
		.name = "key-log",
		.events = EVENT_KEYLOG_QUEUED,
		.has_work = has_work,
		.task_size = sizeof(struct relay_task),
		.poll = poll_task,
		.stop = stop_task,
	};

	consumer_spawn(&ops, node);
}
