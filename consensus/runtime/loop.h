/* The work budgets and scratch space that the subsystems share within one iteration of the main
 * event loop. Only the loop's own thread may access them. */
#ifndef QUIPU_CONSENSUS_RUNTIME_LOOP_H
#define QUIPU_CONSENSUS_RUNTIME_LOOP_H

#include "base/buf.h"

#define NODE_TICK_MS 20 /* timer granularity */

struct node;

struct node_loop {
	uint64_t iteration;
	uint64_t applied_bytes; /* size of the Raft entries applied */
	uint64_t read_cost;	/* of queries and subscriptions; see store_read_cost() */
	bool poll_requested;	/* see node_request_poll() */
	uint64_t next_tick_ms;	/* monotonic time at which the tick() handlers are due */
	unsigned helper_jobs;	/* see node_work_submit() */
	uint64_t store_full_us; /* when a command was last refused until the next checkpoint */
	struct buf page;	/* records for a query or subscription; empty between uses */
};

struct node_loop *node_loop(const struct node *n);

#endif
