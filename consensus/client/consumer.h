/* Consumers: side effects that the leader of a shard performs on behalf of its log.
 *
 * A state machine is deterministic, so it can only record that work is due. A consumer performs
 * the work and commits its progress to the same shard. A new leader resumes from the committed
 * progress. Work is therefore done at least once, and must be idempotent.
 *
 * This module provides what all consumers need:
 *
 *   Leadership  A task exists for each shard that this node leads and that has pending work. It
 *               starts after the entries of earlier terms are applied, and stops when it is idle
 *               or the leadership ends. A shard without work costs nothing.
 *   Reading     Records are read from the committed offset while the task has room. The backlog
 *               stays in the log, so memory use is bounded.
 *   Commits     A task has one progress command in flight, which is retried until it is applied.
 *   Scheduling  Delayed and failed work items wait in a timer wheel.
 *
 * Call every function from the node's event loop. Times are monotonic milliseconds. */
#ifndef QUIPU_CONSENSUS_CLIENT_CONSUMER_H
#define QUIPU_CONSENSUS_CLIENT_CONSUMER_H

#include "base/clock.h"
#include "base/rand.h"
#include "base/timer_wheel.h"
#include "consensus/fsm/fsm.h"
#include "consensus/shard/waiter.h"

struct consumer;
struct consumer_shard;
struct node;

/* A consumer's work on one shard. The implementation embeds it in its per-shard state and treats
 * the fields as read-only. */
struct consumer_task {
	struct list link; /* in consumer->tasks */
	struct consumer *consumer;
	uint32_t shard;
	uint64_t leader_since_ms;
	uint64_t read_offset;	       /* first record that has not been read */
	enum deferral commit_deferral; /* set by the consumer */
};

/* The offsets [committed, end) of the records that may still need work. */
struct consumer_backlog {
	uint64_t committed, end;
};

struct consumer_ops {
	const char *name;
	/* The bits of fsm->events by which the state machine announces new work. */
	uint32_t events;

	/* Returns true if the shard has pending work. A consumer of records also sets *backlog. */
	bool (*has_work)(struct consumer *consumer, struct fsm *fsm,
			 struct consumer_backlog *backlog);
	/* Optional. Returns true if an operator has paused the consumer `name` on this shard, which
	 * stops its task. The state machine raises one of `events` when that changes. */
	bool (*is_paused)(struct fsm *fsm, const char *name);
	/* Allocates a task that resumes at offset `committed`. If NULL, a task is task_size zeroed
\t * bytes that begin with struct consumer_task. */
	struct consumer_task *(*start)(struct consumer *consumer, uint64_t committed);
	size_t task_size;
	/* Optional. Loads work that is kept in rows. Runs when the state machine has raised
	 * `events`, and after start() with all of the consumer's event bits set. Returns 0 or a
	 * store error. */
	int (*load)(struct consumer_task *task, uint32_t events, struct err *e);
	/* Advances the task and commits its progress. Returns true if it did anything. */
	bool (*poll)(struct consumer_task *task);
	/* Optional. The command passed to consumer_commit() has been applied. */
	void (*committed)(struct consumer_task *task, const struct fsm_result *result);
	/* Returns true if all work that the task has loaded or read is done and committed. If NULL,
\t * has_work() alone decides when the task stops. */
	bool (*is_idle)(struct consumer_task *task);
	/* Abandons the task's work items and frees it. Must not call consumer_fsm(). */
	void (*stop)(struct consumer_task *task);

	/* Consumers of records only. record() receives the backlog in order while has_room(). */
	bool (*has_room)(struct consumer_task *task);
	void (*record)(struct consumer_task *task, const struct record *record);
	unsigned read_batch;  /* records per shard and poll */
	unsigned read_budget; /* records per event loop iteration for all shards; 0 for no limit */

	/* Optional. Starts the work items in consumer->due. Returns true if it did anything. */
	bool (*dispatch)(struct consumer *consumer);
	/* Optional. The node is closing, and the consumer has been stopped. */
	void (*closed)(struct consumer *consumer);
};

/* A consumer on one node. The implementation embeds it in its own state. */
struct consumer {
	const struct consumer_ops *ops;
	struct node *node; /* NULL once stopped */
	struct clock *clock;
	struct rand *rand;
	struct list tasks;
	struct list due; /* wheel_timer of each work item that is ready to start */

	/* Private to consumer.c. */
	struct consumer_shard *shards;
	struct list active; /* shards with a task or with unprocessed events */
	struct timer_wheel wheel;
	uint64_t wake_ms;   /* earliest time passed to consumer_must_wait() */
	uint64_t iteration; /* the loop iteration that records_read refers to */
	unsigned records_read;
	bool spawned;
};

/* Starts a consumer. `ops` is not copied. */
void consumer_start(struct consumer *consumer, const struct consumer_ops *ops, struct node *node);

/* Like consumer_start(), for a consumer with no state outside its tasks. The node frees it. */
void consumer_spawn(const struct consumer_ops *ops, struct node *node);

/* Stops all tasks and detaches the consumer, which the caller may then free. Does nothing if the
 * node has already been closed. Must not be called from a callback of the node. */
void consumer_stop(struct consumer *consumer);

/* Returns the consumer that was started with `ops`, or NULL. */
struct consumer *consumer_find(const struct node *node, const struct consumer_ops *ops);

/* Returns the applied state of the task's shard. Do not modify it or keep the pointer. Outside of
 * the task's own callbacks, this may wait for the shard's loop. */
struct fsm *consumer_fsm(const struct consumer_task *task);

/* For dispatch(), which has taken `item` from consumer->due. If consumer_fsm() would wait, returns
 * true, and makes the item due again when the shard's loop is idle. */
bool consumer_postpone_if_busy(struct consumer_task *task, struct wheel_timer *item);

/* Returns the state machine of `shard` if this node leads it and has applied the entries of
 * earlier terms, or else NULL. Do not keep the pointer. */
struct fsm *consumer_leader_fsm(const struct consumer *consumer, uint32_t shard);

/* Returns true if the node is handing over its leaderships. The outcome of work that starts now
 * would probably not be committed. */
bool consumer_is_draining(const struct consumer *consumer);

/* Passes the records from `offset` on to the task again. `offset` must not exceed
 * task->read_offset. If this is called from record(), has_room() must then return false. */
void consumer_rewind(struct consumer_task *task, uint64_t offset);

/* Arranges another call of load() with `events`, for a task that loads its rows in pages. */
void consumer_reload(struct consumer_task *task, uint32_t events);

/* Returns true if the task has no progress command in flight. */
bool consumer_can_commit(const struct consumer_task *task);

/* Returns an empty buffer for the task's next progress command. The caller encodes an idempotent
 * command into it and calls consumer_commit(). Requires consumer_can_commit(). */
struct buf *consumer_commit_buffer(struct consumer_task *task);

/* Proposes the command, retrying with backoff until ops->committed() runs or the task stops. */
void consumer_commit(struct consumer_task *task);

/* Appends `item` to consumer->due at due_ms. Cancel it with list_remove(&item->link). */
void consumer_schedule(struct consumer *consumer, struct wheel_timer *item, uint64_t due_ms);

/* Returns the jittered delay before a failed proposal is repeated. `retry` starts at 0. */
uint64_t consumer_proposal_backoff_ms(struct consumer *consumer, unsigned retry);

/* Returns true if until_ms is in the future, and then arranges a poll for that time. Call it from
 * poll() or dispatch(), each time that they have to wait. */
bool consumer_must_wait(struct consumer *consumer, uint64_t until_ms);

/* Arranges a poll before the event loop blocks. Call it when an external operation completes. */
void consumer_wake(struct consumer *consumer);

#endif
