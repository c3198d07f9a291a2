/* Single-server Raft membership changes, and the detection of a replica's own removal. Bn
 * refers to a libraft bug listed in docs/decisions/0003.
 *
 * The leader processes one change at a time:
 * - It validates the change, and waits until an entry of its own term is committed. Otherwise
 *   the changes of two leaders could produce disjoint quorums (B20).
 * - It submits the new configuration in a batch of its own (B14). The order of the members is
 *   preserved, because libraft tracks their progress by position.
 * - It reports success once the entry is applied. A promotion also waits until the new voter
 *   has the entry, because a voter that is unaware of its role can stall elections (B17).
 *
 * Members are identified by node ID and replica ID, so a recreated replica is never mistaken
 * for its predecessor (docs/decisions/0010). */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/server/logf.h"
#include "consensus/raft/raft_impl.h"

#include <inttypes.h>
#include <string.h>

struct group_membership {
	/* The applied position of a peer that reported this replica as removed. */
	uint64_t removed_at, removed_term;
	/* The running membership change, and a promotion that it has superseded. */
	struct raft_group_change *change, *superseded;
	uint64_t index, term; /* index is 0 until the change is submitted */
	bool applied;	      /* a promotion is applied, but the new voter lacks the entry */
	bool ended;	      /* the change has failed with `status` */
	int status;
};

struct group_membership *membership_new(void)
{
	return xcalloc(1, sizeof(struct group_membership));
}

static const char *const op_names[] = { "add", "promote", "demote", "remove" };

/* ---- Validation -------------------------------------------------------------------------- */

static bool is_responsive(const struct raft_group *g, uint64_t id)
{
	return id == g->cfg.self ||
	       (peer_view(g, id)->response_ms &&
		g->now_ms - peer_view(g, id)->response_ms < g->cfg.election_ms);
}

/* Requires that a majority of the new configuration's voters is responsive. */
static int check_quorum(const struct raft_group *g, const struct raft_group_conf *next,
			struct err *e)
{
	unsigned i, voters = 0, alive = 0;

	for (i = 0; i < next->n; i++) {
		if (!next->members[i].voter)
			continue;
		voters++;
		alive += is_responsive(g, next->members[i].id);
	}
	if (alive <= voters / 2)
		return err_set(e, ERR_BUSY,
			       "only %u of the %u voters in the new configuration are "
			       "responding",
			       alive, voters);
	return 0;
}

static int check_add(const struct raft_group *g, const struct raft_group_change *c,
		     struct raft_group_conf *next, struct err *e)
{
	if (next->n == RAFT_GROUP_MEMBERS_MAX)
		return err_set(e, ERR_INVALID, "a Raft group can have at most %d members",
			       RAFT_GROUP_MEMBERS_MAX);
	if (!peer_view(g, c->id)->joining)
		return err_set(e, ERR_NOT_FOUND,
			       "no empty replica of shard %u on node %" PRIu64 " has asked to join",
			       g->cfg.shard, c->id);
	next->members[next->n++] = (struct raft_group_member){
		.id = c->id, .replica_id = peer_view(g, c->id)->joining
	};
	return 0;
}

static int check_promote(const struct raft_group *g, const struct raft_group_change *c,
			 struct raft_group_conf *next, unsigned at, unsigned voters, struct err *e)
{
	raft_index match = 0;

	if (voters == RAFT_GROUP_VOTERS_MAX)
		return err_set(e, ERR_INVALID, "a Raft group can have at most %d voters",
			       RAFT_GROUP_VOTERS_MAX);
	if (!is_responsive(g, c->id))
		return err_set(e, ERR_BUSY, "cannot promote node %" PRIu64 ": it is not responding",
			       c->id);
	raft_match_index(&g->raft, c->id, &match);
	if (match + GROUP_CHANGE_LAG_MAX < g->cache.last || !match)
		return err_set(e, ERR_BUSY,
			       "cannot promote node %" PRIu64 ": it has replicated only %" PRIu64
			       " of %" PRIu64 " entries",
			       c->id, (uint64_t)match, g->cache.last);
	/* An empty replica can be added, removed and added again under the same replica ID.
	 * Until it receives the last of those changes, it may consider itself removed and
	 * delete itself. */
	if (match < g->raft.configuration_committed_index)
		return err_set(e, ERR_BUSY,
			       "cannot promote node %" PRIu64
			       ": it has not received the configuration that adds it",
			       c->id);
	next->members[at].voter = true;
	return 0;
}

static int check_demote_or_remove(const struct raft_group *g, const struct raft_group_change *c,
				  struct raft_group_conf *next, unsigned at, unsigned voters,
				  struct err *e)
{
	if (c->id == g->cfg.self)
		return err_set(e, ERR_INVALID,
			       "node %" PRIu64 " is the leader; transfer leadership first", c->id);
	if (next->members[at].voter && voters == 2 && !c->allow_single_voter)
		return err_set(e, ERR_INVALID,
			       "the change would leave a single voter, which must be "
			       "allowed explicitly");
	if (c->op == RAFT_GROUP_DEMOTE) {
		next->members[at].voter = false;
		return 0;
	}
	next->n--;
	memmove(next->members + at, next->members + at + 1, (next->n - at) * sizeof *next->members);
	return 0;
}

/* Validates a change against the latest configuration, and computes the resulting one. */
static int change_plan(const struct raft_group *g, const struct raft_group_change *c,
		       struct raft_group_conf *next, struct err *e)
{
	unsigned at, voters = conf_voters(&g->raft.configuration);
	bool voter;
	int rv;

	conf_view(next, 0, &g->raft.configuration);
	if (c->id < 1 || c->id >= NODE_ID_LIMIT || c->op > RAFT_GROUP_REMOVE)
		return err_set(e, ERR_INVALID, "invalid node ID %" PRIu64, c->id);
	for (at = 0; at < next->n && next->members[at].id != c->id; at++)
		;
	if (c->op == RAFT_GROUP_ADD) {
		if (at < next->n)
			return err_set(e, ERR_EXISTS,
				       "node %" PRIu64 " is already a member of the Raft group",
				       c->id);
		rv = check_add(g, c, next, e);
		return rv ? rv : check_quorum(g, next, e);
	}
	if (at == next->n)
		return err_set(e, ERR_NOT_FOUND,
			       "node %" PRIu64 " is not a member of the Raft group", c->id);
	voter = next->members[at].voter;
	if (c->op == RAFT_GROUP_PROMOTE ? voter : c->op == RAFT_GROUP_DEMOTE && !voter)
		return err_set(e, ERR_EXISTS, "node %" PRIu64 " is already a %s", c->id,
			       voter ? "voter" : "standby");
	if (c->op == RAFT_GROUP_PROMOTE)
		rv = check_promote(g, c, next, at, voters, e);
	else
		rv = check_demote_or_remove(g, c, next, at, voters, e);
	return rv ? rv : check_quorum(g, next, e);
}

/* ---- Executing a change ------------------------------------------------------------------ */

static bool own_term_committed(const struct raft_group *g)
{
	return log_term(g, g->commit) == raft_current_term(&g->raft);
}

static void change_end(struct raft_group *g, int status)
{
	g->membership->ended = true;
	g->membership->status = status;
}

static int barrier_submit(struct raft_group *g)
{
	struct entry *e = entry_new(g->cfg.shard, 1);
	int rv;

	entry_payload(e)[0] = RAFT_GROUP_BARRIER;
	rv = raft_group_submit(g, &e, 1);
	if (rv)
		entry_unref(e);
	return rv;
}

static int conf_submit(struct raft_group *g, const struct raft_group_conf *next)
{
	struct raft_entry re = { .type = RAFT_CHANGE, .batch = &re };
	struct raft_event ev = { .type = RAFT_SUBMIT };
	struct raft_configuration c;
	struct entry *e;
	char addr[24];
	unsigned i;
	int rv;

	raft_configuration_init(&c);
	for (i = 0; i < next->n; i++) {
		const struct raft_group_member *m = &next->members[i];

		AZ(raft_configuration_add(&c, m->id, conf_addr(addr, m->id, m->replica_id),
					  m->voter ? RAFT_VOTER : RAFT_STANDBY));
	}
	e = conf_entry(g->cfg.shard, &c);
	raft_configuration_close(&c);
	re.term = raft_current_term(&g->raft);
	re.buf.base = entry_payload(e) + 1;
	re.buf.len = e->len - 1;
	ev.submit.entries = &re;
	ev.submit.n = 1;
	rv = core_step_entries(g, &ev, &e);
	entry_unref(e);
	return rv;
}

static void change_submit(struct raft_group *g)
{
	struct raft_group_change *c = g->membership->change;
	struct raft_group_conf next;
	struct err e = { 0 };
	int rv = change_plan(g, c, &next, &e);

	if (rv) {
		change_end(g, rv);
		return;
	}
	/* Reset the send state, which belongs to the node's previous replica (B22). */
	if (c->op == RAFT_GROUP_ADD) {
		peer_get(g, c->id)->sent_upto = 0;
		peer_get(g, c->id)->ae_any = false;
		peer_get(g, c->id)->offered = 0;
		peer_get(g, c->id)->lag_reported = false;
		peer_get(g, c->id)->joining = 0;
	}
	g->membership->index = g->cache.last + 1;
	rv = conf_submit(g, &next);
	if (rv) {
		change_end(g, rv == RAFT_NOTLEADER ? ERR_NOT_LEADER : ERR_BUSY);
		return;
	}
	log_event(LOG_INFO, "membership_change", "shard=%u op=%s node=%" PRIu64 " index=%" PRIu64,
		  g->cfg.shard, op_names[c->op], c->id, g->membership->index);
}

int raft_group_change(struct raft_group *g, struct raft_group_change *c, struct err *e)
{
	struct group_membership *m = g->membership;
	struct raft_group_conf next;
	int rv;

	group_now(g);
	if (!group_is_leader(g))
		return err_set(e, ERR_NOT_LEADER, "this node does not lead shard %u", g->cfg.shard);
	raft_group_wake(g);
	/* A promotion that the new voter never confirms can be superseded by its demotion or
	 * removal. */
	if (m->change && !(m->applied && m->change->id == c->id && c->op >= RAFT_GROUP_DEMOTE))
		return err_set(e, ERR_BUSY, "node %" PRIu64 " is being %s", m->change->id,
			       m->change->op == RAFT_GROUP_ADD	   ? "added" :
			       m->change->op == RAFT_GROUP_PROMOTE ? "promoted" :
			       m->change->op == RAFT_GROUP_DEMOTE  ? "demoted" :
								     "removed");
	if (m->ended)
		return err_set(e, ERR_BUSY, "the previous membership change is still completing");
	if (g->raft.configuration_uncommitted_index)
		return err_set(e, ERR_BUSY, "the previous membership change is not committed yet");
	rv = change_plan(g, c, &next, e);
	if (rv)
		return rv;
	if (!raft_group_capacity(g))
		return err_set(e, ERR_BUSY, "the Raft group cannot accept entries at the moment");
	if (!own_term_committed(g) && log_term(g, g->cache.last) != raft_current_term(&g->raft) &&
	    barrier_submit(g))
		return err_set(e, ERR_BUSY, "the Raft group cannot accept entries at the moment");
	if (m->change) {
		m->superseded = m->change;
		m->change = NULL;
	}
	m->change = c;
	group_notify(g);
	m->term = raft_current_term(&g->raft);
	m->index = 0;
	m->applied = false;
	return 0;
}

/* The next action for the pending change. */
enum change_step { CHG_WAIT, CHG_SUBMIT, CHG_APPLIED, CHG_DONE, CHG_LOST };

static enum change_step change_next(const struct raft_group *g)
{
	struct group_membership *m = g->membership;

	raft_index match = 0;

	if (!m->change)
		return CHG_WAIT;
	if (m->ended)
		return CHG_DONE;
	if (!group_is_leader(g) || raft_current_term(&g->raft) != m->term)
		return CHG_LOST;
	if (!m->index)
		return own_term_committed(g) && raft_group_capacity(g) ? CHG_SUBMIT : CHG_WAIT;
	if (g->applied < m->index)
		return CHG_WAIT;
	if (m->change->op != RAFT_GROUP_PROMOTE)
		return CHG_DONE;
	raft_match_index(&g->raft, m->change->id, &match);
	if (match >= m->index)
		return CHG_DONE;
	return m->applied ? CHG_WAIT : CHG_APPLIED;
}

bool change_wants_run(const struct raft_group *g)
{
	return g->membership->superseded || change_next(g) != CHG_WAIT;
}

static void complete_change(struct raft_group *g, int status)
{
	struct raft_group_change *c = g->membership->change;

	g->membership->change = NULL;
	g->membership->ended = g->membership->applied = false;
	c->cb(c, status);
}

void change_run(struct raft_group *g)
{
	struct group_membership *m = g->membership;
	struct raft_group_change *superseded = m->superseded;

	if (superseded) {
		m->superseded = NULL;
		superseded->cb(superseded, ERR_TIMEOUT);
	}
	switch (change_next(g)) {
	case CHG_WAIT:
		break;
	case CHG_SUBMIT:
		change_submit(g);
		break;
	case CHG_APPLIED:
		m->applied = true;
		break;
	case CHG_DONE:
		complete_change(g, m->ended ? m->status : 0);
		break;
	case CHG_LOST:
		complete_change(g, g->stopped ? ERR_UNAVAILABLE :
				   m->index   ? ERR_UNKNOWN_OUTCOME :
						ERR_NOT_LEADER);
		break;
	}
}

/* ---- Membership tests -------------------------------------------------------------------- */

bool peer_is_member(const struct raft_group *g, uint64_t id, uint64_t replica_id)
{
	return conf_has(&g->raft.configuration, id, replica_id);
}

bool self_is_member(const struct raft_group *g)
{
	return peer_is_member(g, g->cfg.self, g->cfg.replica_id);
}

bool self_is_voter(const struct raft_group *g)
{
	return self_is_member(g) && conf_has_voter(&g->raft.configuration, g->cfg.self);
}

/* ---- Joining and removal ----------------------------------------------------------------- */

const struct raft_group_conf *raft_group_conf(const struct raft_group *g)
{
	return &g->conf;
}

/* Returns the entry since which every configuration in the local log contains this replica. The
 * search starts at the committed configuration, because g->changes lists only later ones. */
static struct membership_start member_since(const struct raft_group *g)
{
	uint64_t index = g->raft.configuration_committed_index;
	bool in = conf_has(&g->raft.configuration_committed, g->cfg.self, g->cfg.replica_id);
	struct raft_group_conf c;
	unsigned i;

	for (i = 0; i < g->n_changes; i++) {
		struct entry *e;
		bool has;

		if (g->changes[i] <= g->raft.configuration_committed_index)
			continue;
		e = log_get((struct raft_group *)(uintptr_t)g, g->changes[i]);
		has = e && !raft_group_conf_decode(&c, 0, entry_payload(e) + 1, e->len - 1) &&
		      conf_view_has(&c, g->cfg.self, g->cfg.replica_id);
		entry_unref(e);
		if (has && !in)
			index = g->changes[i];
		in = has;
	}
	if (!in)
		index = conf_newest_index(g);
	return (struct membership_start){ index, log_term(g, index) };
}

/* A peer has applied the log up to (index, term), and its configuration lacks a replica whose
 * membership starts at `s`. Returns true if that proves the replica's removal: either the peer
 * has applied past `s`, or it has applied a later term, so that `s` can no longer commit. */
static bool proves_removal(const struct membership_start *s, uint64_t index, uint64_t term)
{
	return index > s->index || (s->term && term > s->term);
}

/* Deleting a removed replica loses no acknowledged entry. Even if it is being added again, it
 * counts toward no quorum before that change, and all earlier entries, are committed. */
bool raft_group_is_removed(const struct raft_group *g)
{
	if (g->membership->removed_at) {
		struct membership_start s = member_since(g);

		if (proves_removal(&s, g->membership->removed_at, g->membership->removed_term))
			return true;
	}
	return g->was_member && !self_is_member(g) &&
	       !conf_view_has(&g->conf, g->cfg.self, g->cfg.replica_id);
}

void conf_applied(struct raft_group *g, const struct entry *e)
{
	const uint8_t *p = entry_payload((struct entry *)(uintptr_t)e);

	/* The configuration was validated when it was received. */
	AZ(raft_group_conf_decode(&g->conf, e->index, p + 1, e->len - 1));
	g->was_member |= conf_view_has(&g->conf, g->cfg.self, g->cfg.replica_id);
	/* Forget fulfilled requests to join. As a later leader, this replica would otherwise add a
	 * replica that has since been removed and deleted. */
	for (struct group_peer *peer = g->peers; peer; peer = peer->next)
		if (conf_view_has(&g->conf, peer->id, peer->joining))
			peer->joining = 0;
	if (g->ops->conf)
		g->ops->conf(g->arg, &g->conf);
}

bool conf_view_has(const struct raft_group_conf *c, uint64_t id, uint64_t replica_id)
{
	unsigned i;

	for (i = 0; i < c->n; i++)
		if (c->members[i].id == id)
			return c->members[i].replica_id == replica_id;
	return false;
}

/* The leader never sends a replica the entry that removes it, so a replica without a leader has
 * to ask its peers. */
void raft_group_announce(struct raft_group *g)
{
	/* A joining replica may already hold entries that precede its addition. */
	bool joins = g->cfg.replica_id && !g->was_member && !self_is_member(g) &&
		     !conf_view_has(&g->conf, g->cfg.self, g->cfg.replica_id);
	struct membership_start since;
	uint64_t id;

	if (g->stopped || g->frozen || g->quiescent || raft_group_is_removed(g) || !g->net ||
	    g->raft.state == RAFT_LEADER)
		return;
	if (!joins && group_now(g) - g->leader_contact_ms < 2 * g->cfg.election_ms)
		return;
	since = member_since(g);
	for (id = 1; id < NODE_ID_LIMIT; id++)
		if (id != g->cfg.self && g->net->ops->is_up(g->net, id))
			msg_send_joining(g, id, &since, joins);
}

/* Records a peer's request to join, or notifies the peer if it has been removed. */
void handle_announcement(struct raft_group *g, uint64_t from, uint64_t replica_id,
			 const struct membership_start *since, bool joins)
{
	if (joins && replica_id && !peer_is_member(g, from, replica_id))
		peer_get(g, from)->joining = replica_id;
	if (!joins && g->conf.index && !conf_view_has(&g->conf, from, replica_id) &&
	    proves_removal(since, g->applied, g->applied_term))
		msg_send_removed(g, from, replica_id);
}

void handle_removal_notice(struct raft_group *g, uint64_t replica_id, uint64_t index, uint64_t term)
{
	struct membership_start since = member_since(g);

	if (replica_id != g->cfg.replica_id || !self_is_member(g) ||
	    !proves_removal(&since, index, term) || group_is_leader(g))
		return;
	if (!raft_group_is_removed(g))
		log_event(LOG_INFO, "replica_removed", "shard=%u index=%" PRIu64, g->cfg.shard,
			  index);
	g->membership->removed_at = index;
	g->membership->removed_term = term;
}

uint64_t conf_newest_index(const struct raft_group *g)
{
	return g->raft.configuration_uncommitted_index ? g->raft.configuration_uncommitted_index :
							 g->raft.configuration_committed_index;
}

bool change_is_running(const struct raft_group *g)
{
	return g->membership->change != NULL;
}

bool change_is_unapplied(const struct raft_group *g)
{
	return g->membership->change && !g->membership->applied;
}

uint64_t change_unconfirmed_voter(const struct raft_group *g)
{
	return g->membership->change && g->membership->applied ? g->membership->change->id : 0;
}

void change_abandon(struct raft_group *g)
{
	g->membership->change = g->membership->superseded = NULL;
}
