/* The work of one event loop iteration: shards, subsystem handlers, timers and checkpoints. */
#include "base/minmax.h"
#include "consensus/client/rpc.h"
#include "consensus/node.h"
#include "consensus/node_drain.h"
#include "consensus/replica/checkpoint.h"
#include "consensus/replica/runner.h"
#include "consensus/retention/retention.h"
#include "consensus/runtime/loop.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/schedule.h"
#include "consensus/shard/shard_loop.h"

#define POLL_ROUNDS_MAX 16
#define POLL_READ_MAX (512u << 10) /* read cost after which no further round starts */
/* After applying this many bytes, the loop yields to sockets and timers. */
#define POLL_APPLY_MAX (8u << 20)

void node_poll(struct node *n)
{
	struct node_loop *loop = node_loop(n);
	bool progress = true;
	unsigned round;

	loop->iteration++;
	loop->read_cost = 0;
	shard_loops_poll(shard_set_loops(n));
	loop->applied_bytes = 0;
	shard_set_retry_blocked(n);
	for (round = 0; progress && round < POLL_ROUNDS_MAX && !node_is_halted(n) &&
			loop->applied_bytes < POLL_APPLY_MAX && loop->read_cost < POLL_READ_MAX;
	     round++) {
		loop->poll_requested = false;
		progress = shard_set_poll(n, shard_poll);
		if (node_is_halted(n))
			return;
		FOREACH_HANDLER(h, n, poll)
			progress |= h->ops->poll(h->arg);
		progress |= shard_set_has_work(n);
	}
	if (node_is_halted(n))
		return;
	shard_loops_start_jobs(shard_set_loops(n));
	/* The peers come first, because the journal's thread can preempt this one when it wakes. */
	if (node_env(n)->net)
		node_env(n)->net->ops->flush(node_env(n)->net);
	if (node_journal(n))
		journal_flush(node_journal(n));
}

uint64_t node_deadline_us(const struct node *n)
{
	struct node_loop *loop = node_loop(n);
	uint64_t ms = loop->next_tick_ms, journal_us;

	if (loop->poll_requested || checkpoint_just_ended(n) || shard_set_has_work(n) ||
	    shard_client_has_callbacks(node_modules(n)->shard_client))
		return 0;
	if (!node_is_detached(n))
		ms = min_u64(ms, shard_set_deadline_ms(n));
	FOREACH_HANDLER(h, n, deadline_ms) {
		uint64_t due_ms = h->ops->deadline_ms(h->arg);

		if (due_ms < ms)
			ms = due_ms;
	}
	/* Rounding up aligns the timers of all shards, so their heartbeats share one write per
	 * peer. */
	ms = (ms + NODE_TICK_MS - 1) / NODE_TICK_MS * NODE_TICK_MS;
	if (node_is_worker(n))
		return ms * 1000;
	journal_us = journal_tick(node_journal(n), clock_us(node_env(n)->clock));
	return ms * 1000 < journal_us ? ms * 1000 : journal_us;
}

void node_tick(struct node *n)
{
	struct node_loop *loop = node_loop(n);
	uint64_t now_ms = node_now_ms(n);

	if (now_ms >= loop->next_tick_ms || checkpoint_just_ended(n)) {
		/* Maintenance reads the state of all active shards. */
		shard_loops_wait(shard_set_loops(n));
		shard_loops_poll(shard_set_loops(n));
	}
	if (node_is_halted(n))
		return;
	if (!node_is_detached(n))
		shard_set_run_timers(n, now_ms);
	if (node_journal(n))
		journal_tick(node_journal(n), clock_us(node_env(n)->clock));
	if (now_ms >= loop->next_tick_ms) {
		loop->next_tick_ms = now_ms +
				     (node_is_draining(n) ? NODE_TICK_MS : 5 * NODE_TICK_MS);
		if (!node_is_worker(n))
			shard_set_tick(n);
		FOREACH_HANDLER(h, n, tick)
			h->ops->tick(h->arg, now_ms);
		node_drain_tick(n, now_ms);
		checkpoint_release_entries(n, now_ms);
		if (!node_is_worker(n))
			disk_monitor_tick(n, now_ms);
		if (node_journal(n) && !node_is_draining(n) && !node_is_halted(n))
			journal_continue_purge(node_journal(n));
		if (node_finish_stop(n, now_ms))
			return;
	}
	FOREACH_HANDLER(h, n, timer)
		h->ops->timer(h->arg, now_ms);
	if (node_is_worker(n))
		return;
	retention_tick(n, now_ms);
	if (!node_is_halted(n))
		checkpoint_start_due(n, now_ms);
}
