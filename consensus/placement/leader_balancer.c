/* Spreads leadership evenly by transferring each shard to a voter chosen by shard number. This runs
 * only while the cluster has its initial nodes; afterwards, the controller places the leaders. */
#include "base/alloc.h"
#include "consensus/leader/proposal.h"
#include "consensus/placement/controller.h"
#include "consensus/placement/leader_balancer.h"
#include "consensus/replica/snapshot_sender.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <stdlib.h>

#define MIN_UPTIME_MS 3000 /* a peer must be connected this long before it leads */
/* A failing transfer blocks writes and membership changes, so its retries become rarer. */
#define TRANSFER_RETRY_MS 5000
#define RETRY_DOUBLINGS_MAX 5
#define PASS_INTERVAL_MS 200
#define PASS_TRANSFERS_MAX 4

struct transfer_attempts {
	uint64_t retry_ms;
	uint64_t term;	   /* of the last attempt */
	unsigned failures; /* in that term */
};

struct leader_balancer {
	uint64_t next_pass_ms;
	uint32_t next_shard; /* round-robin position */
	struct transfer_attempts shards[];
};

static struct leader_balancer *state_of(const struct node *n)
{
	return node_modules(n)->leader_balancer;
}

/* Returns the peer that should lead the shard, or 0 to keep the leadership. The preferred voter
 * follows from the shard number. A leader with a full disk also considers the other voters. */
static uint64_t choose_leader(struct node *n, struct shard *s, uint64_t now_ms)
{
	const struct raft_group_conf *c = raft_group_conf(s->group);
	uint64_t voters[RAFT_GROUP_VOTERS_MAX];
	unsigned i, k, n_voters = 0;

	for (i = 0; i < c->n && n_voters < RAFT_GROUP_VOTERS_MAX; i++)
		if (c->members[i].voter)
			voters[n_voters++] = c->members[i].id;
	for (k = 0; k < n_voters; k++) {
		uint64_t to = voters[(s->id + k) % n_voters];

		/* A node that is downloading snapshots of other shards would be a slow leader. */
		if (disk_monitor_level(n) < PRESSURE_REFUSE &&
		    snapshot_sender_is_serving(n, to, now_ms))
			break;
		if (to != node_id(n) && disk_monitor_peer_level(n, to) < PRESSURE_REFUSE &&
		    node_peer_can_lead(n, s, to, now_ms, MIN_UPTIME_MS))
			return to;
		if (disk_monitor_level(n) < PRESSURE_REFUSE)
			break;
	}
	return 0;
}

void leader_balancer_dry_run(const struct placement_cluster *cluster,
			     void (*cb)(void *arg, const struct placement_step *s), void *arg)
{
	for (uint32_t i = 0; i < cluster->n_shards; i++) {
		const struct placement_shard *s = &cluster->shard[i];
		struct placement_step step = { PLACEMENT_TRANSFER, i, .from = s->leader,
					       .reason =
						       "the node is the shard's preferred leader" };
		uint16_t voters[PLACEMENT_REPLICAS_MAX];
		unsigned n = 0;

		for (unsigned k = 0; k < s->n; k++)
			if (s->replica[k].voter)
				voters[n++] = s->replica[k].node;
		if (!n)
			continue;
		step.node = voters[i % n];
		if (step.node != s->leader && cluster->node[step.node].up &&
		    cluster->node[step.node].state == NODE_STATE_ACTIVE)
			cb(arg, &step);
	}
}

static void schedule_retry(const struct shard *s, uint64_t now_ms)
{
	struct transfer_attempts *a = &state_of(s->node)->shards[s->id];

	a->failures = a->term == s->term ? a->failures + (a->failures < RETRY_DOUBLINGS_MAX) : 0;
	a->term = s->term;
	a->retry_ms = now_ms + ((uint64_t)TRANSFER_RETRY_MS << a->failures);
}

/* Transfers only a few shards per pass, because requests to a shard stall during its transfer. */
static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	unsigned moved = 0;

	if (!node_env(n)->net || now_ms < state_of(n)->next_pass_ms || node_is_draining(n))
		return;
	state_of(n)->next_pass_ms = now_ms + PASS_INTERVAL_MS;
	if (controller_manages_placement(n))
		return;
	for (uint32_t k = 0;
	     k < node_shard_count(n) && k < NODE_SHARDS_PER_TICK && moved < PASS_TRANSFERS_MAX;
	     k++) {
		uint32_t i = state_of(n)->next_shard++ % node_shard_count(n);
		struct shard *s = node_shard(n, i);
		uint64_t to;

		if (!shard_is_healthy(s) || s->role != RAFT_GROUP_LEADER ||
		    now_ms < state_of(n)->shards[i].retry_ms)
			continue;
		to = choose_leader(n, s, now_ms);
		if (!to)
			continue;
		schedule_retry(s, now_ms);
		moved += !proposal_transfer_leadership(s, to);
	}
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.close = on_close,
};

struct leader_balancer *leader_balancer_create(struct node *n)
{
	struct leader_balancer *state =
		xcalloc(1, sizeof *state + SHARDS_MAX * sizeof state->shards[0]);

	node_register(n, &handlers, n);
	return state;
}
