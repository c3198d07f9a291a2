/* The first half of an orderly stop: leaderships move away while everything goes on,
 * so that no client waits for a leader that nobody chose yet. */
#include "base/logf.h"
#include "consensus/cluster/leader_balancer.h"
#include "consensus/node.h"
#include "consensus/node_impl.h"

#include <inttypes.h>

#define STOP_MAX_MS 5000
#define LEAVE_MAX_MS 5000 /* then the rest is given up as the node stops */
#define LEAVE_MOVES_MAX 8 /* transfers under way: sends to such a shard wait */

/* Is a transfer under way, or begun now? */
static bool leader_gives_up(struct node *n, struct shard *s, uint64_t now_ms)
{
	struct group_info gi;
	unsigned k;

	group_info(s->group, &gi);
	if (gi.transferring)
		return true;
	for (k = 0; k < gi.n_voters; k++) {
		uint64_t to = gi.voters[(s->id + k) % gi.n_voters];

		if (to != n->cfg.id && node_peer_fit(n, s, to, now_ms, 0))
			return group_transfer(s->group, to) == 0;
	}
	return false;
}

static void node_give_up(struct node *n, uint64_t now_ms, unsigned at_once)
{
	unsigned moving = 0;
	uint32_t i;

	for (i = 0; i < n->n_shards && moving < at_once; i++) {
		struct shard *s = &n->loop.shards[i];

		if (shard_works(s) && s->role == GROUP_LEADER)
			moving += leader_gives_up(n, s, now_ms);
	}
}

/* How many shards this node leads yet, or knows no leader of. */
static unsigned leaders_left(const struct node *n)
{
	unsigned left = 0;
	uint32_t i;

	for (i = 0; i < n->n_shards; i++)
		left += shard_works(&n->loop.shards[i]) && shard_has_peers(&n->loop.shards[i]) &&
			(n->loop.shards[i].role == GROUP_LEADER || !n->loop.shards[i].leader);
	return left;
}

/* Is anybody there who could lead?  Not when the whole cluster is stopped. */
static bool has_heir(const struct node *n)
{
	uint64_t id;

	for (id = 1; id < NET_NODE_MAX; id++)
		if (n->peers[id].connected_ms && !n->peers[id].draining)
			return true;
	return false;
}

static void node_leave_look(struct node *n, uint64_t now_ms)
{
	void (*left)(void *) = n->drain.done;
	unsigned rest = leaders_left(n);

	if (rest && has_heir(n) && now_ms - n->drain.started_ms < LEAVE_MAX_MS) {
		node_give_up(n, now_ms, LEAVE_MOVES_MAX);
		return;
	}
	n->drain.done = NULL;
	log_event(rest ? LOG_WARN : LOG_INFO, "leadership_drained", "left=%u ms=%" PRIu64, rest,
		  now_ms - n->drain.started_ms);
	left(n->drain.arg);
}

void node_leave(struct node *n, void (*done)(void *arg), void *arg)
{
	n->draining = true;
	n->drain.done = done;
	n->drain.arg = arg;
	n->drain.started_ms = n->loop.next_tick_ms = clock_ms(n->env.clock);
	if (n->env.net)
		node_announce_draining(n, 0);
}

void node_stop(struct node *n, void (*done)(void *arg), void *arg)
{
	uint64_t now_ms = clock_ms(n->env.clock);
	uint32_t i;

	n->draining = n->stopping = true;
	n->drain.done = NULL;
	n->stop.done = done;
	n->stop.arg = arg;
	n->stop.started_ms = now_ms;
	n->loop.next_tick_ms = now_ms;
	/* The others go on, so a checkpoint is never of everything: what was
	 * applied by now will do. */
	for (i = 0; i < n->n_shards; i++)
		if (shard_works(&n->loop.shards[i]))
			n->loop.shards[i].stop_index =
				store_meta(n->loop.shards[i].store)->applied_index;
	if (n->env.net)
		node_announce_draining(n, 0);
	node_give_up(n, now_ms, n->n_shards);
}

void node_drain_tick(struct node *n, uint64_t now_ms)
{
	if (n->stopping)
		node_give_up(n, now_ms, n->n_shards); /* who was behind */
	if (n->drain.done)
		node_leave_look(n, now_ms);
}

/* Nothing is left to hand over or to make durable. */
static bool stop_may_end(const struct node *n, uint64_t now_ms)
{
	uint32_t i;

	if (now_ms >= n->stop.started_ms + STOP_MAX_MS)
		return true;
	for (i = 0; i < n->n_shards; i++)
		if (shard_works(&n->loop.shards[i]) &&
		    ((n->loop.shards[i].role == GROUP_LEADER &&
		      shard_has_peers(&n->loop.shards[i])) ||
		     n->loop.shards[i].stop_index > n->loop.shards[i].durable_index))
			return false;
	return true;
}

/* Then the node goes deaf: the others send on, and the journal would never be
 * idle. */
static bool stop_is_done(struct node *n, uint64_t now_ms)
{
	n->quiesced |= stop_may_end(n, now_ms);
	if (!n->quiesced || n->loop.checkpoint_shard != UINT32_MAX || n->loop.helper_jobs)
		return false;
	/* Entries that wait in a full ring for a leader that we no longer hear
	 * would wait for ever: nobody was told that they are here. */
	return journal_idle(n->loop.journal) ||
	       (now_ms >= n->stop.started_ms + STOP_MAX_MS && journal_stalled(n->loop.journal));
}

bool node_finish_stop(struct node *n, uint64_t now_ms)
{
	void (*done)(void *) = n->stop.done;

	if (!done || !stop_is_done(n, now_ms))
		return false;
	n->stop.done = NULL;
	done(n->stop.arg);
	return true;
}
