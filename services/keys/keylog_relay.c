/* The consumer of T_KEYLOG_QUEUE: adds moved accounts' device lists to the key transparency log.
 *
 * For each queued account, the relay reads the epoch in the key log, fetches the next list from the
 * account's current shard, and appends its hash, until the log has reached the queued epoch. The
 * log accepts only the next epoch. Several shards can therefore relay one account at the same time,
 * and the queue does not have to move with the slot.
 *
 * The relay cycles through the queue in rounds. An account that fails stays queued for the next
 * cycle, so an unavailable shard does not block the logs of the others. */
#include "services/keys/keylog_relay.h"
#include "base/codec/big_endian.h"
#include "base/proto/devlist.h"
#include "consensus/client/consumer.h"
#include "consensus/runtime/subsystem.h"
#include "services/client.h"
#include "services/events.h"
#include "services/keys/keylog_queue.h"
#include "services/keys/keys.h"

#include <stdlib.h>

#define ROUND_TIMEOUT_MS 2000
#define RETRY_MS 50 /* the pause after a round in which no account was finished */

struct item {
	struct relay_task *task;
	struct service_call call;
	uint64_t account;
	uint32_t epoch; /* that the log must reach */
	enum { ITEM_FAILED, ITEM_RUNNING, ITEM_DONE } state;
};

struct relay_task {
	struct consumer_task task; /* must be first */
	struct item items[KEYS_DEQUEUE_MAX];
	unsigned n_items, n_running;
	uint64_t next_account; /* where the next round starts */
	uint64_t due_ms;       /* the timeout of the round, or the start of the next one */
};

/* ---- One account ------------------------------------------------------------------------- */

static void advance_item(struct item *item, int status, uint32_t logged);

static struct shard_client *client_of(const struct item *item)
{
	return node_client(item->task->task.consumer->node);
}

static uint32_t log_shard(const struct item *item)
{
	return keylog_shard(item->account, shard_client_initial_shard_count(client_of(item)));
}

static void finish_item(struct item *item, bool done)
{
	item->state = done ? ITEM_DONE : ITEM_FAILED;
	if (!--item->task->n_running)
		consumer_wake(item->task->task.consumer);
}

static void on_appended(void *item, const struct keys_log_append_response *res)
{
	advance_item(item, res->status, res->epoch);
}

static void append_entry(struct item *item, uint32_t epoch, const uint8_t list[SHA256_LEN])
{
	struct keys_log_append_request req = { .account = item->account, .epoch = epoch };

	if (list)
		memcpy(req.list_hash, list, SHA256_LEN);
	service_start(client_of(item), log_shard(item), keys_log_append(&req, on_appended), item,
		      &item->call);
}

static void on_lists(void *arg, const struct keys_get_lists_response *res)
{
	struct item *item = arg;
	struct devlist list;

	if (res->status && res->status != ST_UNKNOWN_RECIPIENT)
		finish_item(item, false);
	/* The account was erased, which queued it again, or a restore lost the list. */
	else if (!res->lists.len)
		finish_item(item, true);
	else if (!keys_first_list(res, &list))
		finish_item(item, false);
	else
		append_entry(item, list.epoch, list.hash);
}

/* Takes the next step, given the epoch that the account's log has reached. */
static void advance_item(struct item *item, int status, uint32_t logged)
{
	struct keys_get_lists_request req = { .account = item->account, .from = logged + 1 };

	if (status || logged >= item->epoch)
		finish_item(item, !status);
	else if (item->epoch == KEYS_EPOCH_ERASED)
		append_entry(item, KEYS_EPOCH_ERASED, NULL);
	else
		service_start(client_of(item), shard_client_shard_of(client_of(item), req.account),
			      keys_get_lists(&req, on_lists), item, &item->call);
}

static void on_log_epoch(void *item, const struct keys_log_get_epoch_response *res)
{
	advance_item(item, res->status, res->epoch);
}

static void start_item(struct item *item)
{
	struct keys_log_get_epoch_request req = { item->account };

	item->state = ITEM_RUNNING;
	item->task->n_running++;
	service_start(client_of(item), log_shard(item), keys_log_get_epoch(&req, on_log_epoch),
		      item, &item->call);
}

/* ---- Rounds ------------------------------------------------------------------------------ */

static bool add_item(void *arg, const void *key, unsigned key_len, const void *value, uint32_t len)
{
	struct relay_task *t = arg;

	if (key_len == 8 && len == 4)
		t->items[t->n_items++] = (struct item){ .task = t,
							.account = get_be64(key),
							.epoch = get_u32(value) };
	return t->n_items < KEYS_DEQUEUE_MAX;
}

static void start_round(struct relay_task *t)
{
	uint64_t now_ms = clock_ms(t->task.consumer->clock);
	uint8_t from[8];
	struct err e;

	put_be64(from, t->next_account);
	if (row_walk_from(consumer_fsm(&t->task)->store, T_KEYLOG_QUEUE, from, sizeof from,
			  add_item, t, &e))
		t->n_items = 0;
	t->next_account = t->n_items == KEYS_DEQUEUE_MAX ? t->items[t->n_items - 1].account + 1 : 0;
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
			keys_logged_put(&done, &(struct keys_logged){ item->account, item->epoch });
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
