/* The work of one event loop iteration: shards, subsystem handlers, timers and checkpoints. */
#include "consensus/node_loop.h"
#include "consensus/disk_monitor.h"
#include "consensus/node_impl.h"
#include "consensus/rpc.h"
#include "consensus/shard/retention.h"

#include <string.h>

#define TICK_MS 20 /* timer granularity */
#define JOURNAL_RELEASE_MS 1000
#define POLL_ROUNDS_MAX 16
#define POLL_READ_MAX (512u << 10) /* read cost after which no further round starts */
/* After applying this many bytes, the loop yields to sockets and timers. */
#define POLL_APPLY_MAX (8u << 20)

struct node_loop *node_loop(struct node *n)
{
	return &n->loop;
}

void node_nonce(struct node *n, uint8_t out[16])
{
	if (n->loop.nonces_left < 16) {
		rand_fill(n->env.rand, n->loop.nonces, sizeof n->loop.nonces);
		n->loop.nonces_left = sizeof n->loop.nonces;
	}
	n->loop.nonces_left -= 16;
	memcpy(out, n->loop.nonces + n->loop.nonces_left, 16);
	memset(n->loop.nonces + n->loop.nonces_left, 0, 16);
}

void node_poll(struct node *n)
{
	bool progress = true;
	unsigned round;
	uint32_t i;

	n->loop.applied_bytes = n->loop.read_cost = 0;
	n->loop.iteration++;
	for (round = 0; progress && round < POLL_ROUNDS_MAX && !n->halted &&
			n->loop.applied_bytes < POLL_APPLY_MAX && n->loop.read_cost < POLL_READ_MAX;
	     round++) {
		progress = n->loop.poll_requested = false;
		for (i = 0; i < n->n_shards && !n->halted; i++)
			progress |= shard_poll(&n->loop.shards[i]);
		if (n->halted)
			return;
		FOREACH_HANDLER(h, n, poll)
			progress |= h->ops->poll(h->arg);
	}
	if (n->halted)
		return;
	if (n->loop.journal)
		journal_flush(n->loop.journal);
	if (n->env.net)
		n->env.net->ops->flush(n->env.net);
}

static bool has_pending_work(const struct node *n)
{
	uint32_t i;

	if (n->loop.poll_requested || shard_client_has_callbacks(n->modules.shard_client))
		return true;
	for (i = 0; i < n->n_shards; i++)
		if (shard_is_healthy(&n->loop.shards[i]) &&
		    (!list_empty(&n->loop.shards[i].streams.ready) ||
		     !list_empty(&n->loop.shards[i].queries) ||
		     raft_group_wants_run(n->loop.shards[i].group)))
			return true;
	return false;
}

uint64_t node_deadline_us(const struct node *n)
{
	uint64_t ms = n->loop.next_tick_ms, journal_us;
	uint32_t i;

	if (has_pending_work(n))
		return 0;
	for (i = 0; i < n->n_shards && !n->quiesced; i++)
		if (n->loop.shards[i].deadline_ms < ms)
			ms = n->loop.shards[i].deadline_ms;
	FOREACH_HANDLER(h, n, deadline_ms) {
		uint64_t due_ms = h->ops->deadline_ms(h->arg);

		if (due_ms < ms)
			ms = due_ms;
	}
	/* Rounding up aligns the timers of all shards, so their heartbeats share one write per
	 * peer. */
	ms = (ms + TICK_MS - 1) / TICK_MS * TICK_MS;
	if (node_is_worker(n))
		return ms * 1000;
	journal_us = journal_tick(n->loop.journal, clock_us(n->env.clock));
	return ms * 1000 < journal_us ? ms * 1000 : journal_us;
}

/* Lets the journal discard the entries that are checkpointed and that no lagging replica needs.
 * Followers also retain such entries, because they may become the leader. */
static void release_journal_entries(struct node *n, uint64_t now_ms)
{
	uint32_t i;

	if (now_ms < n->loop.next_journal_release_ms)
		return;
	n->loop.next_journal_release_ms = now_ms + JOURNAL_RELEASE_MS;
	for (i = 0; i < n->n_shards; i++) {
		struct shard *s = &n->loop.shards[i];

		if (!shard_is_healthy(s))
			continue;
		shard_record_checkpoint(s);
		raft_group_send_needed_index(s->group);
		raft_group_announce(s->group);
		journal_hold(n->loop.journal, i, raft_group_needed_index(s->group));
	}
}

static void start_due_checkpoint(struct node *n, uint64_t now_ms)
{
	uint32_t i, best = UINT32_MAX;

	if (n->loop.checkpoint_shard != UINT32_MAX)
		return;
	for (i = 0; i < n->n_shards; i++)
		if (shard_checkpoint_due(&n->loop.shards[i], now_ms) &&
		    (best == UINT32_MAX ||
		     n->loop.shards[i].bytes_since_ckpt > n->loop.shards[best].bytes_since_ckpt))
			best = i;
	if (best != UINT32_MAX)
		shard_checkpoint_start(&n->loop.shards[best]);
}

void node_tick(struct node *n)
{
	uint64_t now_ms = clock_ms(n->env.clock);
	uint32_t i;

	if (n->halted)
		return;
	for (i = 0; i < n->n_shards; i++) {
		struct shard *s = &n->loop.shards[i];

		if (s->deadline_ms <= now_ms && !n->quiesced) {
			raft_group_timeout(s->group);
			shard_refresh_deadline(s);
		}
	}
	if (n->loop.journal)
		journal_tick(n->loop.journal, clock_us(n->env.clock));
	if (now_ms >= n->loop.next_tick_ms) {
		n->loop.next_tick_ms = now_ms + (n->draining ? TICK_MS : 5 * TICK_MS);
		FOREACH_HANDLER(h, n, tick)
			h->ops->tick(h->arg, now_ms);
		node_drain_tick(n, now_ms);
		release_journal_entries(n, now_ms);
		if (!node_is_worker(n))
			disk_monitor_tick(n, now_ms);
		if (node_finish_stop(n, now_ms))
			return;
	}
	FOREACH_HANDLER(h, n, timer)
		h->ops->timer(h->arg, now_ms);
	if (node_is_worker(n))
		return;
	retention_tick(n, now_ms);
	if (n->halted)
		return;
	if (!n->quiesced)
		start_due_checkpoint(n, now_ms);
}
