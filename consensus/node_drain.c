/* Graceful shutdown. The node first drains: it transfers its leaderships while it still serves
 * requests, so that clients do not have to wait for elections. It then stops: it writes
 * checkpoints and waits for outstanding disk I/O. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "consensus/leader/proposal.h"
#include "consensus/node.h"
#include "consensus/node_drain.h"
#include "consensus/node_peers.h"
#include "consensus/replica/checkpoint.h"
#include "consensus/runtime/loop.h"
#include "consensus/runtime/owner.h"

#include <inttypes.h>
#include <stdlib.h>

#define STOP_TIMEOUT_MS 5000
#define DRAIN_TIMEOUT_MS 5000 /* node_stop() transfers any remaining leaderships */
#define DRAIN_TRANSFERS_MAX 8 /* concurrent transfers; each stalls the writes to its shard */

/* A phase of graceful shutdown. */
struct shutdown_phase {
	void (*done)(void *arg); /* NULL unless the phase is running */
	void *arg;
	uint64_t started_ms;
};

struct shutdown {
	struct shutdown_phase drain, stop;
};

static struct shutdown *state_of(const struct node *n)
{
	return node_modules(n)->shutdown;
}

struct shutdown *shutdown_create(struct node *n)
{
	static const struct subsystem_ops ops = { .close = free };
	struct shutdown *state = xcalloc(1, sizeof *state);

	node_register(n, &ops, state);
	return state;
}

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

		if (to != node_id(n) && node_peer_can_lead(n, s, to, now_ms, 0))
			return proposal_transfer_leadership(s, to) == 0;
	}
	return false;
}

static void transfer_leaderships(struct node *n, uint64_t now_ms, unsigned max_transfers)
{
	unsigned moving = 0;
	uint32_t i;

	for (i = 0; i < node_shard_count(n) && moving < max_transfers; i++) {
		struct shard *s = node_shard(n, i);

		if (shard_is_healthy(s) && s->role == RAFT_GROUP_LEADER)
			moving += start_transfer(n, s, now_ms);
	}
}

/* Counts the replicated shards that this node still leads or that have no known leader. */
static unsigned count_undrained(const struct node *n)
{
	unsigned count = 0;
	uint32_t i;

	for (i = 0; i < node_shard_count(n); i++)
		count += shard_is_healthy(node_shard(n, i)) && shard_has_peers(node_shard(n, i)) &&
			 (node_shard(n, i)->role == RAFT_GROUP_LEADER || !node_shard(n, i)->leader);
	return count;
}

/* Returns true if some peer could take over. None can when the whole cluster is shutting down. */
static bool has_available_peer(const struct node *n)
{
	uint64_t id;

	for (id = 1; id < NODE_ID_LIMIT; id++)
		if (node_peer(n, id)->connected_ms && !node_peer(n, id)->draining)
			return true;
	return false;
}

static void continue_drain(struct node *n, uint64_t now_ms)
{
	void (*done)(void *) = state_of(n)->drain.done;
	unsigned remaining = count_undrained(n);

	if (remaining && has_available_peer(n) &&
	    now_ms - state_of(n)->drain.started_ms < DRAIN_TIMEOUT_MS) {
		transfer_leaderships(n, now_ms, DRAIN_TRANSFERS_MAX);
		return;
	}
	state_of(n)->drain.done = NULL;
	if (!node_is_worker(n))
		log_event(remaining ? LOG_WARN : LOG_INFO, "leadership_drained",
			  "left=%u ms=%" PRIu64, remaining, now_ms - state_of(n)->drain.started_ms);
	done(state_of(n)->drain.arg);
}

void node_drain(struct node *n, void (*done)(void *arg), void *arg)
{
	node_enter_phase(n, NODE_DRAINING);
	state_of(n)->drain = (struct shutdown_phase){ done, arg, node_now_ms(n) };
	node_loop(n)->next_tick_ms = node_now_ms(n);
	if (node_env(n)->net)
		node_announce_draining(n, 0);
}

void node_stop(struct node *n, void (*done)(void *arg), void *arg)
{
	uint64_t now_ms = node_now_ms(n);
	uint32_t i;

	node_enter_phase(n, NODE_STOPPING);
	state_of(n)->drain.done = NULL;
	state_of(n)->stop = (struct shutdown_phase){ done, arg, now_ms };
	node_loop(n)->next_tick_ms = now_ms;
	/* The other nodes keep committing, so the final checkpoint only has to cover the
	 * entries applied so far. */
	for (i = 0; i < node_shard_count(n); i++)
		if (shard_is_healthy(node_shard(n, i)))
			checkpoint_request_final(node_shard(n, i));
	if (node_env(n)->net)
		node_announce_draining(n, 0);
	transfer_leaderships(n, now_ms, node_shard_count(n));
}

void node_drain_tick(struct node *n, uint64_t now_ms)
{
	if (node_is_stopping(n)) /* Retry, because a lagging voter may have caught up. */
		transfer_leaderships(n, now_ms, node_shard_count(n));
	if (state_of(n)->drain.done)
		continue_drain(n, now_ms);
}

/* Returns true if all transfers and checkpoints are complete, or the deadline has passed. */
static bool ready_to_detach(const struct node *n, uint64_t now_ms)
{
	uint32_t i;

	if (now_ms >= state_of(n)->stop.started_ms + STOP_TIMEOUT_MS)
		return true;
	for (i = 0; i < node_shard_count(n); i++)
		if (shard_is_healthy(node_shard(n, i)) &&
		    ((node_shard(n, i)->role == RAFT_GROUP_LEADER &&
		      shard_has_peers(node_shard(n, i))) ||
		     checkpoint_final_is_pending(node_shard(n, i))))
			return false;
	return true;
}

/* The node must detach before it waits for the journal, which would never become idle while
 * peers keep sending entries. */
static bool stop_is_done(struct node *n, uint64_t now_ms)
{
	if (ready_to_detach(n, now_ms))
		node_enter_phase(n, NODE_DETACHED);
	if (!node_is_detached(n) || node_checkpoint_running(n) || node_loop(n)->helper_jobs)
		return false;
	/* Entries that wait for space in a full journal would wait forever now. They were never
	 * acknowledged, so it is safe to drop them. */
	return node_is_worker(n) || journal_idle(node_journal(n)) ||
	       (now_ms >= state_of(n)->stop.started_ms + STOP_TIMEOUT_MS &&
		journal_stalled(node_journal(n)));
}

bool node_finish_stop(struct node *n, uint64_t now_ms)
{
	void (*done)(void *) = state_of(n)->stop.done;

	if (!done || !stop_is_done(n, now_ms))
		return false;
	state_of(n)->stop.done = NULL;
	done(state_of(n)->stop.arg);
	return true;
}
