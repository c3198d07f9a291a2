/* Linearizable reads and leadership transfer.
 *
 * A read (Raft dissertation, section 6.4) records the commit index and probes every voter for
 * its term. If a majority is still in the leader's term, no other leader existed when the read
 * began, and the read completes once that index is applied. Reads that arrive during a probe
 * round share the next round. A read's priv[0] holds its read index, or its error status.
 *
 * A transfer is passed to libraft only when the target has the whole log, because libraft sends
 * TimeoutNow just once, at the first acknowledgement (bug B19 in docs/decisions/0003). */
#include "consensus/raft/raft_impl.h"
#include "base/assert.h"

void reads_init(struct group_reads *q)
{
	q->head = NULL;
	q->tail = &q->head;
}

static void reads_push(struct group_reads *q, struct raft_group_read *r)
{
	r->next = NULL;
	*q->tail = r;
	q->tail = &r->next;
}

static struct raft_group_read *reads_pop(struct group_reads *q)
{
	struct raft_group_read *r = q->head;

	if (r) {
		q->head = r->next;
		if (!q->head)
			q->tail = &q->head;
	}
	return r;
}

void reads_fail(struct raft_group *g, struct group_reads *q, int status)
{
	struct raft_group_read *r;

	while ((r = reads_pop(q))) {
		r->priv[0] = (uint64_t)(int64_t)status;
		reads_push(&g->reads_failed, r);
	}
}

void raft_group_read_index(struct raft_group *g, struct raft_group_read *r)
{
	r->priv[0] = 0;
	if (g->stopped)
		r->priv[0] = (uint64_t)(int64_t)ERR_UNAVAILABLE;
	else if (!group_is_leader(g))
		r->priv[0] = (uint64_t)(int64_t)ERR_NOT_LEADER;
	reads_push(r->priv[0] ? &g->reads_failed : &g->reads_new, r);
	group_notify(g);
}

bool raft_group_leader_ready(const struct raft_group *g)
{
	return group_is_leader(g) && g->applied >= g->election_index;
}

/* The commit index is current only after the entries of earlier terms have committed. */
static bool round_may_start(const struct raft_group *g)
{
	return g->reads_new.head && !g->reads_probing.head && group_is_leader(g) &&
	       g->commit >= g->election_index;
}

static void round_check(struct raft_group *g)
{
	const struct raft_configuration *c = &g->raft.configuration;
	unsigned confirmed = 0, i;
	struct raft_group_read *r;

	if (!g->reads_probing.head || !group_is_leader(g))
		return;
	for (i = 0; i < c->n; i++) {
		uint64_t id = c->servers[i].id;

		if (c->servers[i].role != RAFT_VOTER)
			continue;
		confirmed += id == g->cfg.self || peer_view(g, id)->probe_seq == g->probe_seq;
	}
	if (confirmed <= conf_voters(c) / 2)
		return;
	while ((r = reads_pop(&g->reads_probing))) {
		r->priv[0] = g->probe_index;
		reads_push(&g->reads_ok, r);
	}
}

void reads_resend(struct raft_group *g, uint64_t peer)
{
	const struct raft_configuration *c = &g->raft.configuration;
	unsigned i;

	if (!g->reads_probing.head)
		return;
	for (i = 0; i < c->n; i++) {
		uint64_t id = c->servers[i].id;

		if (c->servers[i].role == RAFT_VOTER && id != g->cfg.self &&
		    (!peer || peer == id) && peer_view(g, id)->probe_seq != g->probe_seq)
			msg_send_probe(g, id);
	}
	g->probe_ms = group_now(g);
}

void reads_on_probe_result(struct raft_group *g, uint64_t from, uint64_t term, uint64_t seq)
{
	if (!group_is_leader(g) || seq != g->probe_seq)
		return;
	if (term != raft_current_term(&g->raft))
		return; /* the voter may follow a newer leader */
	peer_get(g, from)->probe_seq = seq;
	round_check(g);
}

bool reads_want_run(const struct raft_group *g)
{
	return g->reads_failed.head || round_may_start(g) ||
	       (g->reads_ok.head && g->reads_ok.head->priv[0] <= g->applied);
}

void reads_run(struct raft_group *g)
{
	struct raft_group_read *r;

	if (round_may_start(g)) {
		g->reads_probing = g->reads_new;
		reads_init(&g->reads_new);
		g->probe_seq++;
		g->probe_index = g->commit;
		reads_resend(g, 0);
		round_check(g);
	}
	while (g->reads_ok.head && g->reads_ok.head->priv[0] <= g->applied) {
		r = reads_pop(&g->reads_ok);
		r->cb(r, 0, r->priv[0]);
	}
	while ((r = reads_pop(&g->reads_failed)))
		r->cb(r, (int)(int64_t)r->priv[0], 0);
}

void transfer_poll(struct raft_group *g)
{
	struct raft_event ev = { 0 };
	raft_index match = 0;

	if (!g->xfer_to)
		return;
	if (!group_is_leader(g) || group_now(g) >= g->xfer_deadline_ms) {
		g->xfer_to = 0;
		return;
	}
	if (g->xfer_sent || raft_match_index(&g->raft, g->xfer_to, &match) ||
	    match != raft_last_index(&g->raft))
		return;
	g->xfer_sent = true;
	ev.type = RAFT_TRANSFER;
	ev.transfer.server_id = g->xfer_to;
	if (core_step(g, &ev))
		g->xfer_to = 0;
}

int raft_group_transfer(struct raft_group *g, uint64_t to)
{
	if (!group_is_leader(g))
		return ERR_NOT_LEADER;
	/* A transfer would leave the outcome of a pending membership change unknown. */
	if (g->xfer_to || raft_transferee(&g->raft) || (g->chg && !g->chg_applied))
		return ERR_BUSY;
	if (to == g->cfg.self || !conf_has_voter(&g->raft.configuration, to))
		return ERR_NOT_FOUND;
	raft_group_wake(g);
	g->xfer_to = to;
	group_notify(g);
	g->xfer_sent = false;
	g->xfer_deadline_ms = group_now(g) + g->cfg.election_ms;
	transfer_poll(g);
	return 0;
}
