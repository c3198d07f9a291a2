/* Suspends and resumes the timers of an idle Raft group. consensus/shard/quiescence.h describes the
 * protocol.
 *
 * Only timers are affected, so Raft's safety does not depend on this file. A replica that wakes
 * restarts its timer as if each node heartbeat had been a heartbeat of the group. */
#include "base/minmax.h"
#include "consensus/raft/raft_impl.h"

/* Returns true if the replica has applied the log up to `index` and has nothing else to do. */
static bool is_settled(const struct raft_group *g, uint64_t index)
{
	return !g->stopped && !g->frozen && g->commit == index && g->applied == index &&
	       disk_is_idle(g) && !change_is_running(g) && !transfer_is_running(g);
}

/* Collects the connected members. Returns true if all of them respond and have the whole log, and
 * if they form a quorum with the leader. */
static bool followers_are_current(const struct raft_group *g, struct node_set *followers)
{
	const struct raft_configuration *c = &g->raft.configuration;
	unsigned voters = 1;

	for (unsigned i = 0; i < c->n; i++) {
		uint64_t id = c->servers[i].id;
		const struct group_peer *p = peer_view(g, id);
		raft_index match = 0;

		if (id == g->cfg.self || !g->net || !g->net->ops->is_up(g->net, id))
			continue;
		raft_match_index(&g->raft, id, &match);
		if (match != g->cache.last || p->lost_since_ms || !p->response_ms ||
		    g->now_ms - p->response_ms > g->cfg.election_ms / 2)
			return false;
		node_set_add(followers, id);
		voters += c->servers[i].role == RAFT_VOTER;
	}
	return voters > conf_voters(c) / 2;
}

static void quiesce(struct raft_group *g, struct node_set peers)
{
	g->quiescent = true;
	g->quiescent_peers = peers;
	group_notify(g);
}

bool raft_group_quiesce_leader(struct raft_group *g)
{
	struct node_set followers = { 0 };

	if (g->quiescent || !group_is_leader(g) ||
	    group_now(g) - g->active_ms < g->cfg.election_ms || !is_settled(g, g->cache.last) ||
	    raft_transferee(&g->raft) || !followers_are_current(g, &followers))
		return false;
	raft_group_send_needed_index(g);
	quiesce(g, followers);
	return true;
}

bool raft_group_quiesce_follower(struct raft_group *g, uint64_t leader, uint64_t term,
				 uint64_t index)
{
	struct node_set peers = { 0 };

	if (g->raft.state != RAFT_FOLLOWER || g->raft.follower_state.current_leader.id != leader ||
	    raft_current_term(&g->raft) != term || !is_settled(g, index) || !self_is_member(g))
		return false;
	node_set_add(&peers, leader);
	quiesce(g, peers);
	return true;
}

const struct node_set *raft_group_quiescent_peers(const struct raft_group *g)
{
	return g->quiescent ? &g->quiescent_peers : NULL;
}

/* Returns the latest time at which a majority of the voters was in contact with the leader. */
static uint64_t quorum_contact_ms(const struct raft_group *g)
{
	const struct raft_configuration *c = &g->raft.configuration;
	uint64_t latest_ms = 0;

	FOREACH_NODE(id, &g->quiescent_peers) {
		uint64_t ms = peer_view(g, id)->response_ms;
		unsigned voters = 1;

		FOREACH_NODE(other, &g->quiescent_peers)
			voters += conf_has_voter(c, other) &&
				  peer_view(g, other)->response_ms >= ms;
		if (voters > conf_voters(c) / 2)
			latest_ms = max_u64(latest_ms, ms);
	}
	return latest_ms;
}

void raft_group_wake(struct raft_group *g)
{
	uint64_t contact_ms;

	if (!g->quiescent)
		return;
	g->quiescent = false;
	FOREACH_NODE(id, &g->quiescent_peers) {
		contact_ms = g->ops->wake_peer(g->arg, id);
		if (g->raft.state == RAFT_LEADER)
			peer_get(g, id)->response_ms = contact_ms;
		else
			g->leader_contact_ms = contact_ms;
	}
	contact_ms = g->raft.state == RAFT_LEADER ? quorum_contact_ms(g) : g->leader_contact_ms;
	g->active_ms = group_now(g);
	/* A silent peer wakes the group after half of the election timeout. A longer gap means that
	 * this process was stalled, and the peer's heartbeats may be waiting unread. */
	g->raft.election_timer_start = g->now_ms -
				       min_u64(g->now_ms - contact_ms, g->cfg.election_ms / 2);
	group_notify(g);
}
