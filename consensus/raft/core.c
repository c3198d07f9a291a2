/* Drives libraft: calls raft_step(), acts on its output, and implements submits, timers,
 * callbacks and log compaction. Bn refers to a libraft bug listed in docs/decisions/0003.
 *
 * If a step other than a submit or a transfer fails, memory and disk may disagree. The group
 * then stops until the node restarts. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "base/server/logf.h"
#include "consensus/raft/raft_impl.h"

#include <string.h>

static_assert((int)RAFT_GROUP_COMMAND == RAFT_COMMAND && (int)RAFT_GROUP_BARRIER == RAFT_BARRIER &&
		      (int)RAFT_GROUP_CHANGE == RAFT_CHANGE,
	      "entry types must match libraft's");

struct group_core {
	enum raft_group_role reported_role; /* as last reported to the owner */
	uint64_t reported_term, reported_leader;
	uint64_t last_timeout_ms;
	bool was_leader;
};

struct group_core *core_state_new(void)
{
	return xcalloc(1, sizeof(struct group_core));
}

uint64_t group_now(struct raft_group *g)
{
	uint64_t now = clock_ms(g->clock);

	if (now > g->now_ms)
		g->now_ms = now;
	return g->now_ms;
}

static void stop_serving(struct raft_group *g)
{
	raft_group_wake(g);
	g->stopped = true;
	group_notify(g);
	reads_fail_all(g, ERR_UNAVAILABLE);
}

void group_fail(struct raft_group *g, const char *reason)
{
	if (g->stopped)
		return;
	log_event(LOG_ERROR, "raft_stopped", "shard=%u reason=%s", g->cfg.shard, log_quote(reason));
	g->failure = reason;
	stop_serving(g);
}

const char *raft_group_failure(const struct raft_group *g)
{
	return g->failure;
}

bool raft_group_has_conflict(const struct raft_group *g)
{
	return g->conflict;
}

void raft_group_stop(struct raft_group *g)
{
	stop_serving(g);
	g->frozen = true;
	change_abandon(g);
}

/* ---- Stepping libraft -------------------------------------------------------------------- */

void changes_add(struct raft_group *g, uint64_t index)
{
	ARRAY_MAKE_ROOM(g->changes, g->n_changes, g->cap_changes, 4);
	g->changes[g->n_changes++] = index;
}

/* Copies the no-op entry that a new leader appends. The copy is needed because libraft reuses
 * the entry's memory at the next election. */
static struct entry *barrier_new(struct raft_group *g, const struct raft_entry *re)
{
	struct entry *e = entry_new(g->cfg.shard, 1);

	AN(re->type == RAFT_BARRIER);
	entry_payload(e)[0] = RAFT_GROUP_BARRIER;
	raft_free(re->batch);
	return e;
}

/* Adds an update's entries to the cache and writes them to the journal. */
static void update_entries(struct raft_group *g, const struct raft_event *ev,
			   struct entry **entries, const struct raft_update *u, bool vote)
{
	uint64_t index = u->entries.index, truncate = 0;
	const struct raft_entry *re = u->entries.batch;
	const struct raft_append_entries *ae = entries && ev->type == RAFT_RECEIVE ?
						       &ev->receive.message->append_entries :
						       NULL;
	struct entry *barrier = NULL, **es;
	unsigned n = u->entries.n, i;

	if (ev->type == RAFT_SUBMIT) {
		AN(entries && re == ev->submit.entries && n == ev->submit.n);
		es = entries;
	} else if (ae && re >= ae->entries && re < ae->entries + ae->n_entries) {
		/* libraft skips the entries that it already has. */
		AN(re + n <= ae->entries + ae->n_entries);
		es = entries + (re - ae->entries);
		raft_free(re->batch);
	} else {
		AN(n == 1);
		barrier = barrier_new(g, re);
		es = &barrier;
	}
	if (index <= g->cache.last) {
		truncate = index;
		if (g->ops->truncate)
			g->ops->truncate(g->arg, index);
		raft_cache_truncate(&g->cache, index);
		while (g->n_changes && g->changes[g->n_changes - 1] >= index)
			g->n_changes--;
	}
	for (i = 0; i < n; i++) {
		es[i]->index = index + i;
		es[i]->term = re[i].term;
		raft_cache_append(&g->cache, es[i]);
		if (re[i].type == RAFT_CHANGE)
			changes_add(g, index + i);
	}
	/* A leader normally sends entries while it writes them, but it must persist a
	 * configuration change first. Suppose that the change demotes the other of two voters, and
	 * the leader crashes and loses the entry. The demoted replica does not campaign, and its
	 * longer log prevents it from voting for the former leader, so no election can succeed.
	 * Outgoing messages are held back while a write of the term and vote is in progress, so
	 * including them in this journal write delays the send until the entry is durable. */
	if (n && re[0].type == RAFT_CHANGE && ev->type == RAFT_SUBMIT &&
	    g->raft.state == RAFT_LEADER)
		vote = true;
	g->active_ms = g->now_ms;
	disk_write(g, vote, truncate, es, n);
	entry_unref(barrier);
}

void update_role(struct raft_group *g)
{
	bool leads = group_is_leader(g);

	if (leads && !g->core->was_leader) {
		g->active_ms = g->now_ms;
		g->election_index = raft_last_index(&g->raft);
		for (struct group_peer *p = g->peers; p; p = p->next)
			p->probe_seq = 0;
	}
	if (!leads && g->core->was_leader) {
		/* A confirmed read fails too, because it would wait for a disk that may hang. */
		reads_fail_all(g, ERR_NOT_LEADER);
		transfer_cancel(g);
	}
	g->core->was_leader = leads;
}

/* Notifies libraft of each newly committed configuration, in order. */
static void configurations_commit(struct raft_group *g)
{
	while (!g->stopped && g->n_changes && g->changes[0] <= g->commit) {
		uint64_t index = g->changes[0];
		struct raft_event ev = { 0 };
		struct entry *e = log_get(g, index);
		struct raft_buffer buf;
		int rv;

		if (!e) {
			group_fail(g, "a committed configuration is unreadable");
			return;
		}
		g->n_changes--;
		memmove(g->changes, g->changes + 1, g->n_changes * sizeof *g->changes);
		buf.base = entry_payload(e) + 1;
		buf.len = e->len - 1;
		ev.type = RAFT_CONFIGURATION;
		ev.configuration.index = index;
		rv = raft_configuration_decode(&buf, &ev.configuration.conf);
		entry_unref(e);
		if (rv) {
			group_fail(g, "a committed configuration is malformed");
			return;
		}
		core_step(g, &ev);
	}
}

/* libraft's commit index can move backward (B3), so keep the maximum. */
void update_commit(struct raft_group *g)
{
	if (raft_commit_index(&g->raft) <= g->commit)
		return;
	g->commit = raft_commit_index(&g->raft);
	configurations_commit(g);
}

/* Responses to a leader's last heartbeats arrive after it has quiesced. */
static bool ends_quiescence(const struct raft_group *g, const struct raft_event *ev)
{
	const struct raft_message *m;

	if (ev->type != RAFT_RECEIVE)
		return ev->type != RAFT_SNAPSHOT;
	m = ev->receive.message;
	return m->type != RAFT_APPEND_ENTRIES_RESULT || m->append_entries_result.rejected ||
	       m->append_entries_result.term != raft_current_term(&g->raft);
}

int core_step(struct raft_group *g, struct raft_event *ev)
{
	return core_step_entries(g, ev, NULL);
}

int core_step_entries(struct raft_group *g, struct raft_event *ev, struct entry **entries)
{
	struct raft_update u = { 0 };
	uint64_t term = raft_current_term(&g->raft);
	uint64_t vote = raft_voted_for(&g->raft);
	bool voted;
	unsigned i;
	int rv;

	if (g->quiescent && ends_quiescence(g, ev))
		raft_group_wake(g);
	ev->time = group_now(g);
	group_notify(g);
	rv = raft_step(&g->raft, ev, &u);
	if (rv) {
		/* libraft stops if a leader contradicts an entry that is committed here. */
		g->conflict |= rv == RAFT_SHUTDOWN && ev->type == RAFT_RECEIVE;
		if (ev->type != RAFT_SUBMIT && ev->type != RAFT_TRANSFER)
			group_fail(g, raft_strerror(rv));
		return rv;
	}
	/* libraft also flags a repeated vote, which need not be written again. */
	voted = (u.flags & (RAFT_UPDATE_CURRENT_TERM)) | (u.flags & (RAFT_UPDATE_VOTED_FOR));
	if (voted && ev->type != RAFT_START)
		voted = term != raft_current_term(&g->raft) || vote != raft_voted_for(&g->raft);
	if (u.flags & (RAFT_UPDATE_ENTRIES))
		update_entries(g, ev, entries, &u, voted);
	else if (voted)
		disk_write(g, true, 0, NULL, 0);
	if (u.flags & (RAFT_UPDATE_MESSAGES))
		for (i = 0; i < u.messages.n; i++)
			msg_send(g, &u.messages.batch[i]);
	if (u.flags & (RAFT_UPDATE_STATE))
		update_role(g);
	update_commit(g);
	return 0;
}

/* ---- Submits, timers and callbacks ------------------------------------------------------- */

unsigned raft_group_capacity(const struct raft_group *g)
{
	uint64_t out;

	if (!group_is_leader(g) || transfer_is_running(g) || g->raft.leader_state.transferee ||
	    disk_is_full(g) || journal_nearly_full(g->journal))
		return 0;
	/* Keep the uncommitted entries below the in-flight window. Otherwise libraft sends an
	 * empty message for each submit (B15). */
	out = g->cache.last - g->commit;
	return out < RAFT_GROUP_INFLIGHT_MAX - 1 ? (unsigned)(RAFT_GROUP_INFLIGHT_MAX - 1 - out) :
						   0;
}

int raft_group_submit(struct raft_group *g, struct entry **entries, unsigned n)
{
	struct raft_entry re[GROUP_SUBMIT_MAX];
	static char batch; /* libraft only requires a non-NULL batch pointer */
	struct raft_event ev = { 0 };
	unsigned i;
	int rv;

	if (!group_is_leader(g))
		return ERR_NOT_LEADER;
	if (!n || n > GROUP_SUBMIT_MAX)
		return ERR_INVALID;
	for (i = 0; i < n; i++) {
		uint8_t type = entry_payload(entries[i])[0];

		/* Configurations must go through raft_group_change() (B14, B20). */
		if (type != RAFT_GROUP_COMMAND && type != RAFT_GROUP_BARRIER)
			return ERR_INVALID;
		re[i].type = type == RAFT_GROUP_COMMAND ? RAFT_COMMAND : RAFT_BARRIER;
		re[i].term = raft_current_term(&g->raft);
		re[i].buf.base = entry_payload(entries[i]);
		re[i].buf.len = entries[i]->len;
		re[i].batch = &batch;
	}
	if (n > raft_group_capacity(g))
		return ERR_BUSY;
	ev.type = RAFT_SUBMIT;
	ev.submit.entries = re;
	ev.submit.n = n;
	/* A timeout may have put an idle follower into probe mode, where the entries would wait for
	 * its next heartbeat (B23). Make that heartbeat due now. */
	if (g->core->last_timeout_ms >= g->active_ms)
		g->raft.heartbeat_timeout = 0;
	rv = core_step_entries(g, &ev, entries);
	g->raft.heartbeat_timeout = g->cfg.heartbeat_ms;
	if (rv)
		return rv == RAFT_NOTLEADER ? ERR_NOT_LEADER : ERR_BUSY;
	for (i = 0; i < n; i++)
		entry_unref(entries[i]);
	return 0;
}

uint64_t raft_group_deadline_ms(const struct raft_group *g)
{
	uint64_t t;

	if (g->stopped)
		return UINT64_MAX;
	if (g->frozen)
		return UINT64_MAX;
	if (g->quiescent) /* the round trip of a read may exceed the heartbeat interval */
		return reads_probe_deadline_ms(g, g->cfg.election_ms / 2);
	/* libraft's deadline can stay in the past (B6), so allow one timeout per millisecond. */
	t = raft_timeout(&g->raft);
	if (t <= g->core->last_timeout_ms)
		t = g->core->last_timeout_ms + 1;
	return min_u64(t, min_u64(transfer_deadline_ms(g), disk_deadline_ms(g)));
}

/* Clears a non-voter's leader after an election timeout without contact. libraft never does,
 * and would then reject all vote requests (B17). */
void expire_leader(struct raft_group *g)
{
	if (g->raft.state != RAFT_FOLLOWER || self_is_voter(g) ||
	    group_now(g) - g->leader_contact_ms < g->cfg.election_ms)
		return;
	g->raft.follower_state.current_leader.id = 0;
	raft_free(g->raft.follower_state.current_leader.address);
	g->raft.follower_state.current_leader.address = NULL;
}

/* Prepares a follower for its election timeout. */
static void follower_timeout(struct raft_group *g)
{
	expire_leader(g);
	/* Only a member of the group may campaign. A replica that was recreated on a member's
	 * node is not a member until it has joined, because it has a new replica ID. */
	if (raft_group_is_removed(g) || !self_is_member(g)) {
		g->raft.election_timer_start = g->now_ms;
		return;
	}
	/* libraft elects a sole voter without a new term, which could give one term two leaders
	 * (B5). */
	if (is_sole_voter(g) && g->raft.last_stored == g->cache.last) {
		g->raft.current_term++;
		g->raft.voted_for = g->cfg.self;
		disk_write(g, true, 0, NULL, 0);
	}
}

void raft_group_timeout(struct raft_group *g)
{
	uint64_t now = group_now(g);
	struct raft_event ev = { 0 };

	if (g->stopped || g->frozen)
		return;
	if (g->quiescent && now < raft_group_deadline_ms(g))
		return;
	raft_group_wake(g);
	if (now >= raft_timeout(&g->raft)) {
		bool candidate = g->raft.state == RAFT_CANDIDATE;

		if (g->raft.state == RAFT_FOLLOWER)
			follower_timeout(g);

		/* Restart with a pre-vote (dissertation, section 9.6). Otherwise a partitioned
		 * candidate would raise its term at each timeout, and depose a healthy leader
		 * when it returns. */
		if (candidate) {
			g->raft.candidate_state.in_pre_vote = true;
			g->raft.candidate_state.disrupt_leader = false;
		}
		g->core->last_timeout_ms = now;
		ev.type = RAFT_TIMEOUT;
		core_step(g, &ev);
	}
	disk_retry(g);
	transfer_poll(g);
	if (group_is_leader(g) && now >= reads_probe_deadline_ms(g, g->cfg.heartbeat_ms))
		reads_resend(g, 0);
}

static enum raft_group_role role_of(const struct raft_group *g)
{
	if (g->stopped)
		return RAFT_GROUP_FOLLOWER;
	switch (g->raft.state) {
	case RAFT_LEADER:
		return RAFT_GROUP_LEADER;
	case RAFT_CANDIDATE:
		return RAFT_GROUP_CANDIDATE;
	default:
		return RAFT_GROUP_FOLLOWER;
	}
}

static uint64_t leader_of(const struct raft_group *g)
{
	raft_id id = 0;
	const char *address = NULL;

	if (g->stopped)
		return 0;
	raft_leader((struct raft *)&g->raft, &id, &address);
	return id;
}

uint64_t raft_group_applicable_index(const struct raft_group *g)
{
	return g->commit < g->durable ? g->commit : g->durable;
}

bool raft_group_state_changed(const struct raft_group *g)
{
	return g->core->reported_role != role_of(g) ||
	       g->core->reported_term != raft_current_term(&g->raft) ||
	       g->core->reported_leader != leader_of(g);
}

bool raft_group_wants_run(const struct raft_group *g)
{
	return (!g->stopped && g->applied < raft_group_applicable_index(g)) ||
	       raft_group_state_changed(g) || reads_want_run(g) || change_wants_run(g);
}

/* An entry must be both committed and locally durable, so that the state never gets ahead of this
 * node's journal. */
uint64_t raft_group_apply_backlog(const struct raft_group *g)
{
	return !g->stopped && g->applied < raft_group_applicable_index(g) ?
		       raft_group_applicable_index(g) - g->applied :
		       0;
}

struct entry *raft_group_unapplied_entry(struct raft_group *g, unsigned position)
{
	struct entry *e;

	if (position >= raft_group_apply_backlog(g))
		return NULL;
	e = log_get(g, g->applied + position + 1);
	if (!e)
		group_fail(g, "a committed entry is unreadable");
	return e;
}

void raft_group_advance(struct raft_group *g, struct entry *e)
{
	AN(e->index == g->applied + 1);
	g->applied = e->index;
	g->applied_term = e->term;
	g->ops->apply(g->arg, e);
	if (entry_payload(e)[0] == RAFT_GROUP_CHANGE && !g->stopped)
		conf_applied(g, e);
	log_evict(g);
}

static void run_apply(struct raft_group *g)
{
	struct entry *e;

	for (unsigned n = 0; n < GROUP_RUN_APPLY_MAX && (e = raft_group_unapplied_entry(g, 0));
	     n++) {
		raft_group_advance(g, e);
		entry_unref(e);
	}
}

static void run_state(struct raft_group *g)
{
	enum raft_group_role role = role_of(g);
	uint64_t term = raft_current_term(&g->raft), leader = leader_of(g);

	if (!raft_group_state_changed(g))
		return;
	/* Leadership was lost and regained since the last call. Report the loss, because the
	 * outcome of the old term's entries is unknown. */
	if (g->core->reported_role == RAFT_GROUP_LEADER && role == RAFT_GROUP_LEADER)
		g->ops->state(g->arg, RAFT_GROUP_FOLLOWER, term, 0);
	g->core->reported_role = role;
	g->core->reported_term = term;
	g->core->reported_leader = leader;
	g->ops->state(g->arg, role, term, leader);
}

void raft_group_run(struct raft_group *g)
{
	run_apply(g);
	/* Report a state change only after all committed entries have been applied. */
	if (g->stopped || g->applied >= raft_group_applicable_index(g))
		run_state(g);
	reads_run(g);
	change_run(g);
}

bool raft_group_run_requests(struct raft_group *g)
{
	if (!reads_want_run(g) && !change_wants_run(g))
		return false;
	reads_run(g);
	change_run(g);
	return true;
}

/* ---- Log compaction ---------------------------------------------------------------------- */

/* Returns how many entries before the snapshot libraft should track: all that the journal can
 * still send to a lagging follower, and their predecessor, whose term it needs. */
static unsigned trailing(const struct raft_group *g, uint64_t index)
{
	const struct journal_shard *sh = journal_shard(g->journal, g->cfg.shard);
	uint64_t count = GROUP_TRAILING_MIN;

	if (sh && sh->present && sh->first_index && sh->first_index < index &&
	    index - sh->first_index + 2 > count)
		count = index - sh->first_index + 2;
	return count > UINT32_MAX ? UINT32_MAX : (unsigned)count;
}

void raft_group_checkpointed(struct raft_group *g, uint64_t index, uint64_t term)
{
	struct raft_event ev = { 0 };
	struct raft_snapshot_metadata *m = &ev.snapshot.metadata;
	const struct raft_configuration *c = &g->raft.configuration_committed;

	/* libraft aborts on a repeated index, or during an install (B8). */
	if (g->stopped || index <= g->snap_index || index > raft_group_applicable_index(g) ||
	    index > g->applied || g->raft.snapshot.installing ||
	    g->raft.configuration_committed_index > index)
		return;
	AN(log_term(g, index) == term);
	conf_copy(&m->configuration, c);
	m->index = index;
	m->term = term;
	m->configuration_index = g->raft.configuration_committed_index;
	ev.type = RAFT_SNAPSHOT;
	ev.snapshot.trailing = trailing(g, index);
	g->snap_index = index;
	g->snap_term = term;
	if (index > ev.snapshot.trailing && index - ev.snapshot.trailing >= g->trail_first)
		g->trail_first = index - ev.snapshot.trailing + 1;
	core_step(g, &ev);
	log_evict(g);
}

/* ---- Status ------------------------------------------------------------------------------ */

void raft_group_info(const struct raft_group *g, struct raft_group_info *out)
{
	const struct raft_configuration *c = &g->raft.configuration;
	unsigned i;

	memset(out, 0, sizeof *out);
	out->role = role_of(g);
	out->term = raft_current_term(&g->raft);
	out->leader = leader_of(g);
	out->last_index = g->cache.last;
	out->commit_index = g->commit;
	out->applied_index = g->applied;
	out->transferring = transfer_is_running(g) ||
			    (group_is_leader(g) && raft_transferee(&g->raft));
	conf_view(&out->conf, conf_newest_index(g), c);
	for (i = 0; i < c->n; i++) {
		raft_index match = 0;

		if (c->servers[i].id == g->cfg.self)
			match = g->durable;
		else if (group_is_leader(g))
			raft_match_index(&g->raft, c->servers[i].id, &match);
		out->member_match[i] = match;
		if (c->servers[i].role != RAFT_VOTER || out->n_voters == RAFT_GROUP_VOTERS_MAX)
			continue;
		out->match[out->n_voters] = match;
		out->voters[out->n_voters++] = c->servers[i].id;
	}
	out->conf_committed = !g->raft.configuration_uncommitted_index;
	for (struct group_peer *p = g->peers; p; p = p->next)
		if (p->joining)
			node_set_add(&out->joiners, p->id);
	out->changing = change_is_running(g) || !out->conf_committed;
	out->unconfirmed_voter = change_unconfirmed_voter(g);
	out->quiescent = g->quiescent;
	out->removed = raft_group_is_removed(g);
	out->dropped_stale = g->dropped_stale;
	out->dropped_rejections = g->dropped_rejections;
}

uint64_t raft_group_applied(const struct raft_group *g, uint64_t *term)
{
	*term = g->applied_term;
	return g->applied;
}

static uint64_t lowest_match(const struct raft_group *g)
{
	const struct raft_configuration *c = &g->raft.configuration;
	uint64_t low = g->cache.last;
	unsigned i;

	if (!group_is_leader(g))
		return g->needed;
	for (i = 0; i < c->n; i++) {
		raft_index match = 0;

		if (c->servers[i].id == g->cfg.self)
			continue;
		/* The matching entry is needed too, for the next AppendEntries' previous term. */
		if (raft_match_index(&g->raft, c->servers[i].id, &match))
			continue;
		/* A peer that is installing a snapshot resumes from that snapshot. */
		if (match < peer_view(g, c->servers[i].id)->offered)
			match = peer_view(g, c->servers[i].id)->offered;
		if (match < low)
			low = match;
	}
	return low;
}

/* An idle group releases its last entry too. It would otherwise keep the journal from reusing that
 * entry's file, and every later one. */
uint64_t raft_group_needed_index(const struct raft_group *g)
{
	uint64_t low = lowest_match(g);

	return g->quiescent && low == g->cache.last ? low + 1 : low;
}
