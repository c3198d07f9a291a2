/* Checks quiescent Raft groups (consensus/shard/quiescence.h). A quiescent replica has no timer, so
 * a missed wake-up would leave a shard without a leader, or a leader without a quorum. */
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "tests/sim/run.h"

static bool is_quiescent(const struct run *r, unsigned node, uint32_t shard)
{
	const struct node *n = r->cluster.nodes[node].node;
	const struct shard *s = n ? node_find_shard(n, shard) : NULL;

	return s && shard_is_healthy(s) && raft_group_quiescent_peers(s->group);
}

/* Returns true if the replica relies on a peer that is awake, down or cut off. */
static bool must_wake(const struct run *r, const struct shard *s, unsigned node)
{
	FOREACH_NODE(id, raft_group_quiescent_peers(s->group)) {
		unsigned peer = net_sim_node(r->cluster.net, id);

		if (!is_quiescent(r, peer, s->id) || net_sim_is_cut(r->cluster.net, peer, node) ||
		    node_shard(r->cluster.nodes[peer].node, s->id)->term != s->term)
			return true;
	}
	return false;
}

static uint64_t max_delay_us(const struct run *r)
{
	const struct net_sim_config *net = &r->cluster.cfg.net;

	return net->delay_max_us + net->far_us + (net->slow_permille ? net->slow_us : 0);
}

void idle_check(struct run *r, const struct shard *s, unsigned node)
{
	uint64_t *since_us = &r->must_wake_us[node][s->id], now_us = r->cluster.sim.now_us;
	/* One direction of a link fails, the peer detects that, and its WAKE has to come back. */
	uint64_t limit_us = r->cluster.cfg.node.election_ms * 1000ull + 2 * max_delay_us(r);
	bool quiescent = is_quiescent(r, node, s->id) && !r->cluster.nodes[node].stopping;

	r->coverage.seen[COVER_QUIESCENT] += quiescent && !r->quiet;
	if (!quiescent || !must_wake(r, s, node))
		*since_us = 0;
	else if (*since_us <= r->cluster.sim.paused_until_us[node]) /* a stuck loop cannot wake */
		*since_us = now_us;
	else if (now_us - *since_us > limit_us)
		run_fail(
			r,
			"shard %u: node %u stays quiescent although a peer is awake or unreachable",
			s->id, node);
}

bool idle_is_expected(const struct run *r)
{
	const struct sim_node *last = &r->cluster.nodes[r->cluster.cfg.nodes];

	return !last->corrupt && !last->wiped &&
	       4 * max_delay_us(r) < r->cluster.cfg.node.election_ms * 1000ull;
}

bool idle_reached(struct run *r)
{
	for (unsigned node = 1; node <= r->cluster.cfg.nodes; node++)
		for (uint32_t i = 0; i < r->cluster.cfg.node.shards; i++)
			if (!is_quiescent(r, node, i))
				return false;
	return true;
}

void idle_partition(struct run *r)
{
	unsigned nodes = r->cluster.cfg.nodes, victim = 1 + (unsigned)rand_below(&r->rand, nodes);

	r->coverage.seen[COVER_IDLE_PARTITION]++;
	for (unsigned node = 1; node <= nodes; node++) {
		if (node == victim)
			continue;
		net_sim_cut(r->cluster.net, victim, node, rand_below(&r->rand, 3));
		net_sim_cut(r->cluster.net, node, victim, rand_below(&r->rand, 3));
	}
}
