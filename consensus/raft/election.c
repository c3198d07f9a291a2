/* Handles the election messages (RequestVote, its response and TimeoutNow) and changes of peer
 * connections. Bn refers to a libraft bug listed in docs/decisions/0003. */
#include "consensus/raft/raft_impl.h"
#include "base/assert.h"

/* ---- Votes ------------------------------------------------------------------------------- */

/* Handles a vote request although the local configuration does not make this replica a voter.
 * The candidate's newer configuration does, and it may need this vote (dissertation, section
 * 4.1). libraft would refuse (B17), so it gets a temporary configuration for this step. */
static void vote_as_non_voter(struct raft_group *g, uint64_t from, struct raft_message *m)
{
	struct raft_configuration saved = g->raft.configuration, self;
	char addr[24];

	expire_leader(g);
	raft_configuration_init(&self);
	AZ(raft_configuration_add(&self, g->cfg.self, raft_addr(addr, g->cfg.self), RAFT_VOTER));
	g->raft.configuration = self;
	msg_receive(g, from, m);
	self = g->raft.configuration;
	g->raft.configuration = saved;
	raft_configuration_close(&self);
}

/* If the pre-votes of two equally qualified candidates cross, both succeed, and the split vote
 * costs another election timeout. Among the hundreds of groups of a failed node, that happens to
 * some in every failover. One candidate therefore ignores the other's request. */
static bool wins_tie(const struct raft_group *g, uint64_t from, const struct raft_request_vote *v)
{
	uint64_t sent_ms = peer_view(g, from)->prevote_ms;

	return v->pre_vote && g->raft.state == RAFT_CANDIDATE && sent_ms &&
	       g->now_ms - sent_ms < g->cfg.election_ms / 2 &&
	       v->term == raft_current_term(&g->raft) + 1 && v->last_log_index == g->cache.last &&
	       v->last_log_term == log_term(g, g->cache.last) &&
	       (g->cfg.self < from) == (g->cfg.shard % 2 == 0);
}

int on_vote(struct raft_group *g, uint64_t from, struct cursor *c, struct err *e)
{
	struct raft_message m = { .type = RAFT_REQUEST_VOTE };
	struct raft_request_vote *v = &m.request_vote;
	uint8_t flags;

	v->version = 2;
	v->candidate_id = from;
	v->term = cursor_u64(c);
	v->last_log_index = cursor_u64(c);
	v->last_log_term = cursor_u64(c);
	flags = cursor_u8(c);
	if (!cursor_done(c) || !v->term || flags > 3)
		return msg_reject(e, from, "malformed vote request");
	v->pre_vote = flags & 1;
	v->disrupt_leader = flags & 2;
	/* A restarted replica does not know whether a leader is active, so it ignores vote
	 * requests for a while. A leadership transfer is exempt. */
	if (group_now(g) < g->hold_until_ms && !v->disrupt_leader)
		return 0;
	if (wins_tie(g, from, v))
		return 0;
	raft_group_wake(g);
	if (v->pre_vote && v->term < raft_current_term(&g->raft))
		g->prevote_from = from;
	if (self_is_voter(g) || g->raft.state != RAFT_FOLLOWER)
		msg_receive(g, from, &m);
	else
		vote_as_non_voter(g, from, &m);
	g->prevote_from = 0;
	return 0;
}

int on_vote_result(struct raft_group *g, uint64_t from, struct cursor *c, struct err *e)
{
	struct raft_message m = { .type = RAFT_REQUEST_VOTE_RESULT };
	struct raft_request_vote_result *r = &m.request_vote_result;
	uint64_t replica_id;
	uint8_t flags;

	r->version = 2;
	r->term = cursor_u64(c);
	flags = cursor_u8(c);
	replica_id = cursor_u64(c);
	if (!cursor_done(c) || !r->term || flags > 3)
		return msg_reject(e, from, "malformed vote result");
	r->pre_vote = flags & 1;
	r->vote_granted = flags & 2;
	if (!peer_is_member(g, from, replica_id)) {
		g->dropped_non_member++;
		return 0;
	}
	peer_get(g, from)->prevote_ms = 0;
	/* Outside the candidate state, libraft would read the wrong union member (B16). */
	if (g->raft.state != RAFT_CANDIDATE)
		return 0;
	if (r->vote_granted && r->term > raft_current_term(&g->raft) + 1)
		return msg_reject(e, from, "vote for a term that was not requested");
	msg_receive(g, from, &m);
	return 0;
}

int on_timeout_now(struct raft_group *g, uint64_t from, struct cursor *c, struct err *e)
{
	struct raft_message m = { .type = RAFT_TIMEOUT_NOW };

	m.timeout_now.term = cursor_u64(c);
	m.timeout_now.last_log_index = cursor_u64(c);
	m.timeout_now.last_log_term = cursor_u64(c);
	if (!cursor_done(c) || !m.timeout_now.term)
		return msg_reject(e, from, "malformed TimeoutNow message");
	/* A sole voter has no other leader (B5), and a non-member must not campaign. */
	if (is_sole_voter(g) || !self_is_member(g))
		return 0;
	msg_receive(g, from, &m);
	return 0;
}

/* Starts an election within about a third of the election timeout. A closed connection reveals
 * a crashed leader sooner than missing heartbeats do. If the leader is alive, the pre-vote
 * fails. */

static void shorten_election_timeout(struct raft_group *g)
{
	unsigned spread = g->cfg.election_ms / 4;
	uint64_t at = group_now(g) - g->raft.election_timer_start + g->cfg.election_ms / 20 +
		      rand_below(g->rand, spread + 1);

	if (at >= g->raft.follower_state.randomized_election_timeout)
		return;
	g->raft.follower_state.randomized_election_timeout = (unsigned)at;
	g->early_election = true;
	group_notify(g);
}

/* Restores the normal timeout after contact with a leader. libraft would keep the short one. */
void restore_election_timeout(struct raft_group *g)
{
	if (!g->early_election)
		return;
	g->early_election = false;
	if (g->raft.state == RAFT_FOLLOWER)
		g->raft.follower_state.randomized_election_timeout =
			g->cfg.election_ms + (unsigned)rand_below(g->rand, g->cfg.election_ms);
}

/* ---- Connections ------------------------------------------------------------------------- */

static void peer_reset(struct raft_group *g, uint64_t peer)
{
	/* A leader also wakes for a member that was disconnected when the group quiesced. */
	for (unsigned i = 0; i < g->conf.n; i++)
		if (g->conf.members[i].id == peer && group_is_leader(g))
			raft_group_wake(g);
	if (node_set_has(&g->quiescent_peers, peer))
		raft_group_wake(g);
	for (struct group_peer *p = g->peers; p; p = p->next)
		if (p->id == peer)
			*p = (struct group_peer){ .next = p->next,
						  .id = peer,
						  .lag_reported = p->lag_reported,
						  .probe_seq = p->probe_seq };
}

void raft_group_peer_up(struct raft_group *g, uint64_t peer)
{
	AN(peer > 0 && peer < NODE_ID_LIMIT);
	peer_reset(g, peer);
	if (group_is_leader(g))
		reads_resend(g, peer);
}

void raft_group_peer_down(struct raft_group *g, uint64_t peer)
{
	AN(peer > 0 && peer < NODE_ID_LIMIT);
	peer_reset(g, peer);
	if (!g->stopped && g->raft.state == RAFT_FOLLOWER &&
	    g->raft.follower_state.current_leader.id == peer)
		shorten_election_timeout(g);
}
