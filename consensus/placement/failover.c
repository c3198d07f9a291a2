/* Gives up the leaderships that this node cannot serve well. See failover.h. */
#include "base/alloc.h"
#include "base/server/metric.h"
#include "consensus/health/node_health.h"
#include "consensus/placement/failover.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <stdlib.h>

#define TOLERATED_US 50000
#define SPEEDUP 4
/* If all links become slow at once, the reports of the other nodes need time to arrive. */
#define CONFIRM_MS 600

struct failover {
	struct node *node;
	uint64_t impaired_ms; /* since when; 0 if this node is not impaired */
	uint64_t retry_ms[SHARDS_MAX];
};

/* Returns true if node `id` would be a better leader. If a second fault leaves no flawless voter, a
 * much faster one will do. */
static bool is_better(struct shard *s, uint64_t id, bool needs_flawless)
{
	const struct raft_group_conf *conf = raft_group_conf(s->group);
	uint32_t own_us;

	if (needs_flawless)
		return health_can_lead(s->node, conf, id);
	own_us = health_commit_delay_us(s->node, conf, node_id(s->node));
	return own_us > TOLERATED_US &&
	       health_commit_delay_us(s->node, conf, id) < own_us / SPEEDUP;
}

/* Returns the voter that should take over, or 0. Different shards choose different voters. */
static uint64_t choose_successor(struct shard *s, uint64_t now_ms, bool needs_flawless)
{
	const struct raft_group_conf *conf = raft_group_conf(s->group);
	uint64_t candidates[RAFT_GROUP_MEMBERS_MAX];
	unsigned n = 0;

	for (unsigned i = 0; i < conf->n; i++)
		if (node_peer_can_lead(s->node, s, conf->members[i].id, now_ms, 0) &&
		    is_better(s, conf->members[i].id, needs_flawless))
			candidates[n++] = conf->members[i].id;
	return n ? candidates[s->id / conf->n % n] : 0;
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct failover *f = arg;
	struct node *n = f->node;

	if (!health_is_impaired(n)) {
		f->impaired_ms = 0;
		return;
	}
	f->impaired_ms = f->impaired_ms ? f->impaired_ms : now_ms;
	if (health_cause_of(n, node_id(n)) == HEALTH_OK && now_ms < f->impaired_ms + CONFIRM_MS)
		return;
	for (uint32_t i = 0; i < node_shard_count(n); i++) {
		struct shard *s = node_shard(n, i);
		uint64_t to;

		if (!node_leads(n, i) || now_ms < f->retry_ms[i] ||
		    health_can_lead(n, raft_group_conf(s->group), node_id(n)))
			continue;
		to = choose_successor(s, now_ms, true);
		to = to ? to : choose_successor(s, now_ms, false);
		if (!to || raft_group_transfer_urgently(s->group, to))
			continue;
		/* A transfer blocks writes for up to an election timeout. If it fails, they get a
		 * turn before the next one. */
		f->retry_ms[i] = now_ms + node_config(n)->election_ms * 3 / 2;
		metric_add(M_FAILOVERS, 1);
	}
}

void failover_start(struct node *n)
{
	static const struct subsystem_ops ops = { .tick = on_tick, .close = free };
	struct failover *f = xcalloc(1, sizeof *f);

	f->node = n;
	node_register(n, &ops, f);
}
