/* Graceful shutdown. The node first drains: it transfers its leaderships while it still serves
 * requests, so that clients do not have to wait for elections. It then stops: it writes
 * checkpoints and waits for outstanding disk I/O. */
#include "base/server/logf.h"
#include "consensus/node.h"
#include "consensus/node_impl.h"
#include "consensus/placement/leader_balancer.h"

#include <inttypes.h>

#define STOP_TIMEOUT_MS 5000
#define DRAIN_TIMEOUT_MS 5000 /* node_stop() transfers any remaining leaderships */
#define DRAIN_TRANSFERS_MAX 8 /* concurrent transfers; each stalls the writes to its shard */

/* Returns true if a transfer of the shard is running or has now been started. */
static bool start_transfer(struct node *n, struct shard *s, uint64_t now_ms)
{
	struct raft_group_info gi;
	unsigned k;

	raft_group_info(s->group, &gi);
	if (gi.transferring)
		return true;
	for (k = 0; k < gi.n_voters; k++) {
		uint64_t to = gi.voters[(s->id + k) % gi.n_voters];

		if (to != n->cfg.id && node_peer_can_lead(n, s, to, now_ms, 0))
			return raft_group_transfer(s->group, to) == 0;
	}
	return false;
}

static void transfer_leaderships(struct node *n, uint64_t now_ms, unsigned max_transfers)
{
	unsigned moving = 0;
	uint32_t i;

	for (i = 0; i < n->n_shards && moving < max_transfers; i++) {
		struct shard *s = &n->loop.shards[i];

		if (shard_is_healthy(s) && s->role == RAFT_GROUP_LEADER)
			moving += start_transfer(n, s, now_ms);
	}
}

/* Counts the replicated shards that this node still leads or that have no known leader. */
static unsigned count_undrained(const struct node *n)
{
	unsigned count = 0;
	uint32_t i;

	for (i = 0; i < n->n_shards; i++)
		count += shard_is_healthy(&n->loop.shards[i]) &&
			 shard_has_peers(&n->loop.shards[i]) &&
			 (n->loop.shards[i].role == RAFT_GROUP_LEADER || !n->loop.shards[i].leader);
	return count;
}

/* Returns true if some peer could take over. None can when the whole cluster is shutting down. */
static bool has_available_peer(const struct node *n)
{
	uint64_t id;

	for (id = 1; id < NODE_ID_LIMIT; id++)
		if (n->peers[id].connected_ms && !n->peers[id].draining)
			return true;
	return false;
}

static void continue_drain(struct node *n, uint64_t now_ms)
{
	void (*done)(void *) = n->drain.done;
	unsigned remaining = count_undrained(n);

	if (remaining && has_available_peer(n) && now_ms - n->drain.started_ms < DRAIN_TIMEOUT_MS) {
		transfer_leaderships(n, now_ms, DRAIN_TRANSFERS_MAX);
		return;
	}
	n->drain.done = NULL;
	if (!node_is_worker(n))
		log_event(remaining ? LOG_WARN : LOG_INFO, "leadership_drained",
			  "left=%u ms=%" PRIu64, remaining, now_ms - n->drain.started_ms);
	done(n->drain.arg);
}

void node_drain(struct node *n, void (*done)(void *arg), void *arg)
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
	/* The other nodes keep committing, so the final checkpoint only has to cover the
	 * entries applied so far. */
	for (i = 0; i < n->n_shards; i++)
		if (shard_is_healthy(&n->loop.shards[i]))
			n->loop.shards[i].stop_index =
				store_meta(shard_store(node_shard(n, i)))->applied_index;
	if (n->env.net)
		node_announce_draining(n, 0);
	transfer_leaderships(n, now_ms, n->n_shards);
}

void node_drain_tick(struct node *n, uint64_t now_ms)
{
	if (n->stopping) /* Retry, because a lagging voter may have caught up. */
		transfer_leaderships(n, now_ms, n->n_shards);
	if (n->drain.done)
		continue_drain(n, now_ms);
}

/* Returns true if all transfers and checkpoints are complete, or the deadline has passed. */
static bool ready_to_detach(const struct node *n, uint64_t now_ms)
{
	uint32_t i;

	if (now_ms >= n->stop.started_ms + STOP_TIMEOUT_MS)
		return true;
	for (i = 0; i < n->n_shards; i++)
		if (shard_is_healthy(&n->loop.shards[i]) &&
		    ((n->loop.shards[i].role == RAFT_GROUP_LEADER &&
		      shard_has_peers(&n->loop.shards[i])) ||
		     n->loop.shards[i].stop_index > n->loop.shards[i].durable_index))
			return false;
	return true;
}

/* The node must detach before it waits for the journal, which would never become idle while
 * peers keep sending entries. */
static bool stop_is_done(struct node *n, uint64_t now_ms)
{
	n->detached |= ready_to_detach(n, now_ms);
	if (!n->detached || n->loop.checkpoint_shard != UINT32_MAX || n->loop.helper_jobs)
		return false;
	/* Entries that wait for space in a full journal would wait forever now. They were never
	 * acknowledged, so it is safe to drop them. */
	return node_is_worker(n) || journal_idle(n->loop.journal) ||
	       (now_ms >= n->stop.started_ms + STOP_TIMEOUT_MS && journal_stalled(n->loop.journal));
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
