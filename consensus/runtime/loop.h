/* State that belongs to the main event loop: the shards, journal, scratch buffers and work budgets.
 *
 * Only the loop's own thread may access it. The stores and state machines belong to the shard
 * loops (shard/shard_loop.h). */
#ifndef QUIPU_CONSENSUS_RUNTIME_LOOP_H
#define QUIPU_CONSENSUS_RUNTIME_LOOP_H

#include "consensus/shard/shard_loop.h"

#define NODE_TICK_MS 20 /* timer granularity */

struct node_loop {
	struct journal *journal;
	struct shard *shards; /* indexed by shard number */
	struct shard_loops *shard_loops;
	struct cold_read_queue cold_reads;

	struct list ready;   /* shards to poll; see shard_schedule() */
	struct list blocked; /* shards whose open batch waits; polled once per iteration */
	struct timer_wheel raft_timers;
	uint64_t active[SHARDS_MAX / 64];  /* one bit per shard; see FOREACH_ACTIVE_SHARD */
	uint64_t unsaved[SHARDS_MAX / 64]; /* inactive shards that will need a checkpoint */
	uint64_t ticks;			   /* number of times that the tick() handlers have run */

	/* Scratch space that the shards share. */
	struct buf message;   /* see node_message_begin() */
	struct buf page;      /* records for a query or subscription; empty between uses */
	uint8_t nonces[4096]; /* random bytes, fetched in bulk to save system calls */
	unsigned nonces_left; /* bytes */

	/* The current iteration. */
	uint64_t iteration;
	uint64_t applied_bytes; /* size of the Raft entries applied */
	uint64_t read_cost;	/* of queries and subscriptions; see store_read_cost() */
	bool poll_requested;

	/* Background work. Times are monotonic. */
	uint64_t next_checkpoint_search_ms;
	uint64_t next_tick_ms;
	uint32_t checkpoint_shard; /* UINT32_MAX while no checkpoint is running */
	bool checkpoint_ended;	   /* so the next one need not wait for a tick */
	unsigned helper_jobs;	   /* see node_work_submit() */
};

/* Returns the state of the node's event loop. */
struct node_loop *node_loop(struct node *n);

/* Stores 16 random bytes in `out`. */
void node_nonce(struct node *n, uint8_t out[16]);

#endif
