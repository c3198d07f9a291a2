/* Linearizable reads.
 *
 * A read (Raft dissertation, section 6.4) records the commit index and probes every voter for
 * its term. If a majority is still in the leader's term, no other leader existed when the read
 * began, and the read completes once that index is applied. Reads that arrive during a probe
 * round share the next round. A read's priv[0] holds its read index, or its error status, and
 * priv[1] the time at which it stops waiting for its wanted index. */
#include "base/alloc.h"
#include "consensus/raft/raft_impl.h"

struct read_queue {
	struct raft_group_read *head, **tail;
};

struct group_reads {
	struct read_queue queued, probing, confirmed, failed;
	/* The current probe round: its number, its read index, and when it was last sent. */
	uint64_t probe_seq, probe_index, probe_ms;
};

static void reads_init(struct read_queue *q)
{
	q->head = NULL;
	q->tail = &q->head;
}

static void reads_push(struct read_queue *q, struct raft_group_read *r)
{
	r->next = NULL;
	*q->tail = r;
	q->tail = &r->next;
}

static struct raft_group_read *reads_pop(struct read_queue *q)
{
	struct raft_group_read *r = q->head;

	if (r) {
		q->head = r->next;
		if (!q->head)
			q->tail = &q->head;
	}
	return r;
}

static void reads_fail(struct raft_group *g, struct read_queue *q, int status)
{
	struct raft_group_read *r;

	while ((r = reads_pop(q))) {
		r->priv[0] = (uint64_t)(int64_t)status;
		reads_push(&g->reads->failed, r);
	}
}

void reads_fail_all(struct raft_group *g, int status)
{
	reads_fail(g, &g->reads->queued, status);
	reads_fail(g, &g->reads->probing, status);
	reads_fail(g, &g->reads->confirmed, status);
}

struct group_reads *reads_new(void)
{
	struct group_reads *reads = xcalloc(1, sizeof *reads);

	reads_init(&reads->queued);
	reads_init(&reads->probing);
	reads_init(&reads->confirmed);
	reads_init(&reads->failed);
	return reads;
}

void raft_group_read_index(struct raft_group *g, struct raft_group_read *r)
{
	r->priv[0] = 0;
	r->priv[1] = group_now(g) + g->cfg.heartbeat_ms;
	if (g->stopped)
		r->priv[0] = (uint64_t)(int64_t)ERR_UNAVAILABLE;
	else if (!group_is_leader(g))
		r->priv[0] = (uint64_t)(int64_t)ERR_NOT_LEADER;
	reads_push(r->priv[0] ? &g->reads->failed : &g->reads->queued, r);
	group_notify(g);
}

bool raft_group_leader_ready(const struct raft_group *g)
{
	return group_is_leader(g) && g->applied >= g->election_index;
}

/* The commit index is current only after the entries of earlier terms have committed. */
static bool round_may_start(const struct raft_group *g)
{
	return g->reads->queued.head && !g->reads->probing.head && group_is_leader(g) &&
	       g->commit >= g->election_index;
}

static void round_check(struct raft_group *g)
{
	const struct raft_configuration *c = &g->raft.configuration;
	unsigned confirmed = 0, i;
	struct raft_group_read *r;

	if (!g->reads->probing.head || !group_is_leader(g))
		return;
	for (i = 0; i < c->n; i++) {
		uint64_t id = c->servers[i].id;

		if (c->servers[i].role != RAFT_VOTER)
			continue;
		confirmed += id == g->cfg.self ||
			     peer_view(g, id)->probe_seq == g->reads->probe_seq;
	}
	if (confirmed <= conf_voters(c) / 2)
		return;
	while ((r = reads_pop(&g->reads->probing))) {
		r->priv[0] = g->reads->probe_index;
		reads_push(&g->reads->confirmed, r);
	}
}

void reads_resend(struct raft_group *g, uint64_t peer)
{
	const struct raft_configuration *c = &g->raft.configuration;
	unsigned i;

	if (!g->reads->probing.head)
		return;
	for (i = 0; i < c->n; i++) {
		uint64_t id = c->servers[i].id;

		if (c->servers[i].role == RAFT_VOTER && id != g->cfg.self &&
		    (!peer || peer == id) && peer_view(g, id)->probe_seq != g->reads->probe_seq)
			msg_send_probe(g, id, g->reads->probe_seq);
	}
	g->reads->probe_ms = group_now(g);
}

void reads_on_probe_result(struct raft_group *g, uint64_t from, uint64_t term, uint64_t seq)
{
	if (!group_is_leader(g) || seq != g->reads->probe_seq)
		return;
	if (term != raft_current_term(&g->raft))
		return; /* the voter may follow a newer leader */
	peer_get(g, from)->probe_seq = seq;
	round_check(g);
}

static bool first_read_is_ready(const struct raft_group *g)
{
	const struct raft_group_read *r = g->reads->confirmed.head;

	return r && r->priv[0] <= g->applied &&
	       (r->wanted_index <= g->applied || g->now_ms >= r->priv[1]);
}

bool reads_want_run(const struct raft_group *g)
{
	return g->reads->failed.head || round_may_start(g) || first_read_is_ready(g);
}

void reads_run(struct raft_group *g)
{
	struct raft_group_read *r;

	if (round_may_start(g)) {
		g->reads->probing = g->reads->queued;
		reads_init(&g->reads->queued);
		g->reads->probe_seq++;
		g->reads->probe_index = g->commit;
		reads_resend(g, 0);
		round_check(g);
	}
	while (first_read_is_ready(g)) {
		r = reads_pop(&g->reads->confirmed);
		r->cb(r, 0, r->priv[0]);
	}
	while ((r = reads_pop(&g->reads->failed)))
		r->cb(r, (int)(int64_t)r->priv[0], 0);
}

uint64_t reads_probe_deadline_ms(const struct raft_group *g, uint64_t age_ms)
{
	return g->reads->probing.head ? g->reads->probe_ms + age_ms : UINT64_MAX;
}
