/* The Raft group's part in snapshot installation, which otherwise bypasses libraft. See
 * consensus/replica/install.h. */
#include "consensus/raft/raft_impl.h"

bool raft_group_can_resume_at(const struct raft_group *g, uint64_t index)
{
	return index >= g->trail_first || index == g->snap_index;
}

void raft_group_snapshot_offered(struct raft_group *g, uint64_t peer, uint64_t index)
{
	peer_get(g, peer)->offered = index;
}

bool raft_group_wants_snapshot(const struct raft_group *g, uint64_t index, uint64_t term)
{
	uint64_t matched = g->commit < g->durable ? g->commit : g->durable;
	const struct journal_shard *sh = journal_shard(g->journal, g->cfg.shard);

	/* Wait until the stored term has reached the snapshot's. Otherwise the next startup
	 * would conclude that the journal has lost a vote. */
	if (sh->term < term)
		return false;
	return !g->stopped && !group_is_leader(g) && index > matched && index > g->applied &&
	       log_term(g, index) != term;
}

void raft_group_freeze(struct raft_group *g, bool on)
{
	raft_group_wake(g);
	g->frozen = on;
	group_notify(g);
}

void raft_group_discard(struct raft_group *g)
{
	raft_group_wake(g);
	g->frozen = g->discarded = true;
	group_notify(g);
}
