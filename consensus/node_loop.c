/* The work of one event loop iteration: shards, subsystem handlers, timers and checkpoints.
 *
 * No step visits every shard. A shard is polled when an event has scheduled it, its Raft timer is
 * in a timer wheel, and periodic work covers only the active shards (subsystem.h). */
#include "base/minmax.h"
#include "consensus/client/rpc.h"
#include "consensus/node_impl.h"
#include "consensus/retention/retention.h"
#include "consensus/runtime/loop.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/quiescence.h"

#include <string.h>

#define ACTIVE_TICKS 3 /* lifetime of an activation */
/* Each tick activates SWEEP_SHARDS idle shards, within these limits on the period of the sweep. */
#define SWEEP_SHARDS 8
#define SWEEP_TICKS_MIN 50
#define SWEEP_TICKS_MAX 150
#define JOURNAL_RELEASE_MS 1000
#define CHECKPOINT_SEARCH_PER_MS 16 /* shards examined, on average, while none is due */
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

/* ---- Active shards ----------------------------------------------------------------------- */

void node_activate_shard(struct node *n, uint32_t shard)
{
	n->loop.active[shard / 64] |= 1ull << shard % 64;
	node_shard(n, shard)->activated_tick = n->loop.ticks;
}

/* Returns the first shard from `from` on that is in either bitmap, or UINT32_MAX. */
static uint32_t next_shard_in(const struct node *n, const uint64_t *a, const uint64_t *b,
			      uint32_t from)
{
	for (; from < n->n_shards && !n->halted; from = (from | 63) + 1) {
		uint64_t bits = (a[from / 64] | b[from / 64]) >> from % 64;

		if (bits)
			return from + (uint32_t)__builtin_ctzll(bits);
	}
	return UINT32_MAX;
}

uint32_t node_next_active_shard(const struct node *n, uint32_t from)
{
	return next_shard_in(n, n->loop.active, n->loop.active, from);
}

static bool stays_active(const struct shard *s)
{
	if (!shard_is_healthy(s))
		return s->faulty;
	return !list_empty(&s->raft_timer.link) || store_pending_deletes(shard_store(s));
}

static void deactivate_shard(struct node *n, const struct shard *s)
{
	uint64_t bit = 1ull << s->id % 64;

	n->loop.active[s->id / 64] &= ~bit;
	n->loop.unsaved[s->id / 64] &= ~bit;
	if (shard_is_healthy(s) && store_meta(shard_store(s))->applied_index > s->durable_index)
		n->loop.unsaved[s->id / 64] |= bit;
}

static void update_active_shards(struct node *n)
{
	uint32_t period = (uint32_t)min_u64(max_u64(n->n_shards / SWEEP_SHARDS, SWEEP_TICKS_MIN),
					    SWEEP_TICKS_MAX);

	n->loop.ticks++;
	FOREACH_ACTIVE_SHARD(i, n) {
		struct shard *s = node_shard(n, i);

		if (n->loop.ticks - s->activated_tick <= ACTIVE_TICKS)
			continue;
		if (stays_active(s))
			s->activated_tick = n->loop.ticks;
		else
			deactivate_shard(n, s);
	}
	for (uint32_t i = (uint32_t)(n->loop.ticks % period); i < n->n_shards; i += period)
		shard_schedule(node_shard(n, i));
}

/* ---- Polling ----------------------------------------------------------------------------- */

void shard_schedule(struct shard *s)
{
	if (s->scheduled)
		return;
	s->scheduled = true;
	list_remove(&s->poll_link);
	list_append(&s->node->loop.ready, &s->poll_link);
	node_activate_shard(s->node, s->id);
}

/* Arranges the next poll of a shard that has just been polled. */
static void reschedule(struct node *n, struct shard *s)
{
	uint64_t due_ms;

	s->scheduled = false;
	list_remove(&s->raft_timer.link);
	if (!shard_is_healthy(s))
		return;
	due_ms = raft_group_deadline_ms(s->group);
	if (due_ms != UINT64_MAX)
		timer_wheel_arm(&n->loop.raft_timers, &s->raft_timer, due_ms);
	/* An open batch may be waiting for journal space, which the events of other shards free. */
	if (s->open_batch.n)
		list_append(&n->loop.blocked, &s->poll_link);
}

/* Polls each scheduled shard once. A shard stays scheduled until it makes no progress. */
static bool poll_ready_shards(struct node *n)
{
	struct list *last = n->loop.ready.prev, *l = NULL;
	bool progress = false;

	while (l != last && !n->halted && (l = list_pop(&n->loop.ready))) {
		struct shard *s = container_of(l, struct shard, poll_link);
		bool progressed = shard_poll(s);

		reschedule(n, s);
		if (progressed)
			shard_schedule(s);
		progress |= progressed;
	}
	return progress;
}

void node_poll(struct node *n)
{
	bool progress = true;
	unsigned round;
	struct list *l;

	n->loop.iteration++;
	shard_loops_poll(n->loop.shard_loops);
	n->loop.applied_bytes = n->loop.read_cost = 0;
	while ((l = list_pop(&n->loop.blocked)))
		shard_schedule(container_of(l, struct shard, poll_link));
	for (round = 0; progress && round < POLL_ROUNDS_MAX && !n->halted &&
			n->loop.applied_bytes < POLL_APPLY_MAX && n->loop.read_cost < POLL_READ_MAX;
	     round++) {
		n->loop.poll_requested = false;
		progress = poll_ready_shards(n);
		if (n->halted)
			return;
		FOREACH_HANDLER(h, n, poll)
			progress |= h->ops->poll(h->arg);
		progress |= !list_empty(&n->loop.ready);
	}
	if (n->halted)
		return;
	shard_loops_start_jobs(n->loop.shard_loops);
	if (n->loop.journal)
		journal_flush(n->loop.journal);
	if (n->env.net)
		n->env.net->ops->flush(n->env.net);
}

/* ---- Timers ------------------------------------------------------------------------------ */

uint64_t node_deadline_us(const struct node *n)
{
	uint64_t ms = n->loop.next_tick_ms, journal_us;

	if (n->loop.poll_requested || n->loop.checkpoint_ended || !list_empty(&n->loop.ready) ||
	    shard_client_has_callbacks(n->modules.shard_client))
		return 0;
	if (!n->detached)
		ms = min_u64(ms, timer_wheel_deadline_ms(&n->loop.raft_timers));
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
	journal_us = journal_tick(n->loop.journal, clock_us(n->env.clock));
	return ms * 1000 < journal_us ? ms * 1000 : journal_us;
}

/* Lets the journal discard the entries that are checkpointed and that no lagging replica needs.
 * Followers also retain such entries, because they may become the leader. */
static void release_journal_entries(struct node *n, uint64_t now_ms)
{
	FOREACH_ACTIVE_SHARD(i, n) {
		struct shard *s = &n->loop.shards[i];

		if (!shard_is_healthy(s) || now_ms < s->journal_release_ms)
			continue;
		s->journal_release_ms = now_ms + JOURNAL_RELEASE_MS;
		shard_record_checkpoint(s);
		raft_group_send_needed_index(s->group);
		raft_group_announce(s->group);
		journal_hold(n->loop.journal, i, raft_group_needed_index(s->group));
	}
}

/* Returns how close the shard is to its nearest checkpoint threshold, in percent. */
static uint64_t checkpoint_urgency(const struct node *n, const struct shard *s)
{
	uint64_t rows = 100 * store_dirty_bytes(shard_store(s)) /
			max_u64(n->cfg.store.dirty_max_bytes / 2, 1);
	uint64_t applied = 100 * s->bytes_since_ckpt / max_u64(n->cfg.checkpoint_bytes, 1);
	uint64_t behind = journal_position(n->loop.journal) - s->replay_from;
	uint64_t limit = n->cfg.checkpoint_journal_bytes;

	return max_u64(max_u64(rows, applied), limit ? 100 * behind / limit : 0);
}

static void start_due_checkpoint(struct node *n, uint64_t now_ms)
{
	uint32_t best = UINT32_MAX, examined = 0;

	if (n->loop.checkpoint_shard != UINT32_MAX || now_ms < n->loop.next_checkpoint_search_ms)
		return;
	/* A job may have failed half-way through an entry, which only its completion reveals. */
	if (shard_loops_busy(n->loop.shard_loops))
		return;
	for (uint32_t i = 0;
	     (i = next_shard_in(n, n->loop.active, n->loop.unsaved, i)) != UINT32_MAX; i++) {
		examined++;
		if (shard_checkpoint_due(&n->loop.shards[i], now_ms) &&
		    (best == UINT32_MAX || checkpoint_urgency(n, node_shard(n, i)) >
						   checkpoint_urgency(n, node_shard(n, best))))
			best = i;
	}
	if (best != UINT32_MAX)
		shard_checkpoint_start(&n->loop.shards[best]);
	else
		n->loop.next_checkpoint_search_ms = now_ms + examined / CHECKPOINT_SEARCH_PER_MS;
}

static void run_raft_timers(struct node *n, uint64_t now_ms)
{
	struct list expired, *l;

	list_init(&expired);
	timer_wheel_advance(&n->loop.raft_timers, now_ms, &expired);
	while ((l = list_pop(&expired))) {
		struct shard *s = container_of(l, struct shard, raft_timer.link);

		if (!shard_is_healthy(s))
			continue;
		raft_group_timeout(s->group);
		quiescence_try(s);
		shard_schedule(s);
	}
}

void node_tick(struct node *n)
{
	uint64_t now_ms = clock_ms(n->env.clock);

	if (now_ms >= n->loop.next_tick_ms || n->loop.checkpoint_ended) {
		/* Maintenance reads the state of all active shards. */
		shard_loops_wait(n->loop.shard_loops);
		shard_loops_poll(n->loop.shard_loops);
	}
	n->loop.checkpoint_ended = false;
	if (n->halted)
		return;
	if (!n->detached)
		run_raft_timers(n, now_ms);
	if (n->loop.journal)
		journal_tick(n->loop.journal, clock_us(n->env.clock));
	if (now_ms >= n->loop.next_tick_ms) {
		n->loop.next_tick_ms = now_ms + (n->draining ? NODE_TICK_MS : 5 * NODE_TICK_MS);
		if (!node_is_worker(n))
			update_active_shards(n);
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
	if (!n->detached)
		start_due_checkpoint(n, now_ms);
}
