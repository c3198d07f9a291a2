/* What must hold in every run of a group_world, whatever it does. */
#include "tests/lib/raft_cluster.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "consensus/raft/raft_impl.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void dump(const struct gw *w)
{
	unsigned i;

	for (i = 1; i <= w->cfg.nodes; i++) {
		const struct gw_node *n = &w->n[i];
		const struct raft_group *g = n->group;

		if (!n->alive) {
			fprintf(stderr, "  %u is down\n", i);
			continue;
		}
		fprintf(stderr,
			"  %u: state %d term %" PRIu64 " trail %" PRIu64 " last %" PRIu64
			" stored %" PRIu64 " durable %" PRIu64 " commit %" PRIu64
			" applied %" PRIu64 " snap %" PRIu64 " waiting %u votes %u\n",
			i, g->raft.state, (uint64_t)g->raft.current_term, g->trail_first,
			g->cache.last, (uint64_t)g->raft.last_stored, g->durable, g->commit,
			g->applied, g->snap_index, g->n_waiting, g->votes_pending);
	}
}

void gw_fail(const struct gw *w, const char *fmt, ...)
{
	va_list ap;

	fprintf(stderr, "\nseed %" PRIu64 ", %.3f s: ", w->cfg.seed, (double)w->sim.now_us / 1e6);
	va_start(ap, fmt);
	vfprintf(stderr, fmt, ap);
	va_end(ap);
	fprintf(stderr, "\n");
	dump(w);
	fflush(stdout);
	abort();
}

/* ---- at each entry and each change of role ------------------------------------- */

static void check_leader(struct gw *w, const struct gw_node *n)
{
	while (n->term >= w->cap_terms) {
		uint64_t cap = w->cap_terms ? 2 * w->cap_terms : 1024;

		w->leader_of = xrealloc(w->leader_of, cap * sizeof(unsigned));
		memset(w->leader_of + w->cap_terms, 0, (cap - w->cap_terms) * sizeof(unsigned));
		w->cap_terms = cap;
	}
	if (w->leader_of[n->term] && w->leader_of[n->term] != n->id)
		gw_fail(w, "nodes %u and %u both lead in term %" PRIu64, w->leader_of[n->term],
			n->id, n->term);
	if (!w->leader_of[n->term])
		w->stats.leaders++;
	w->leader_of[n->term] = n->id;
}

static bool has_durable(const struct gw_node *n, uint64_t index, uint64_t term)
{
	if (!n->alive)
		return index <= n->dead_last && n->dead_terms[index] == term;
	if (index <= n->group->snap_index)
		return true;
	return index <= n->group->durable && log_term(n->group, index) == term;
}

static bool majority_has(struct gw *w, const struct raft_group_conf *c, uint64_t index,
			 uint64_t term, unsigned *have)
{
	unsigned i, voters = 0;

	*have = 0;
	for (i = 0; i < c->n; i++) {
		const struct raft_group_member *m = &c->members[i];

		if (!m->voter)
			continue;
		voters++;
		*have += w->n[m->id].holds && w->n[m->id].name == m->replica_id &&
			 has_durable(&w->n[m->id], index, term);
	}
	return *have > voters / 2;
}

/* A leader counts by the newest configuration that it has, which another one may
 * have got since. */
static void check_durable(struct gw *w, uint64_t index, uint64_t term)
{
	struct raft_group_info info;
	unsigned i, have, some;

	if (index == 1)
		return; /* the first configuration is committed by agreement */
	if (majority_has(w, &w->conf, index, term, &have))
		return;
	for (i = 1; i <= w->cfg.nodes; i++) {
		if (!w->n[i].alive)
			continue;
		raft_group_info(w->n[i].group, &info);
		if (majority_has(w, &info.conf, index, term, &some))
			return;
	}
	gw_fail(w,
		"entry %" PRIu64 " of term %" PRIu64
		" is committed but on %u disks of its voters only",
		index, term, have);
}

static void conf_note(struct gw *w, struct entry *e)
{
	struct gw_conf *c = &w->confs[w->n_confs++];

	AN(w->n_confs <= GW_CONFS_MAX && e->len - 1 <= sizeof c->bytes);
	c->index = e->index;
	c->len = e->len - 1;
	memcpy(c->bytes, entry_payload(e) + 1, c->len);
	AZ(raft_group_conf_decode(&w->conf, e->index, c->bytes, c->len));
}

static void on_apply(void *arg, struct entry *e)
{
	struct gw_node *n = arg;
	struct gw *w = n->w;
	uint64_t hash = xxh3(entry_payload(e), e->len);

	if (e->index != n->applied + 1)
		gw_fail(w, "node %u applies %" PRIu64 " after %" PRIu64, n->id, e->index,
			n->applied);
	n->applied = e->index;
	n->applied_term = e->term;
	if (e->index >= w->cap_history) {
		w->cap_history = w->cap_history ? 2 * w->cap_history : 4096;
		w->history = xrealloc(w->history, w->cap_history * sizeof *w->history);
	}
	if (e->index > w->last) {
		if (e->index != w->last + 1)
			gw_fail(w, "node %u: hole before %" PRIu64, n->id, e->index);
		check_durable(w, e->index, e->term);
		w->last = e->index;
		w->history[e->index] = (struct gw_entry){ e->term, hash };
		if (entry_payload(e)[0] == RAFT_GROUP_CHANGE)
			conf_note(w, e);
		w->stats.applied++;
	} else if (w->history[e->index].term != e->term || w->history[e->index].hash != hash) {
		gw_fail(w,
			"node %u applies another entry %" PRIu64 " (term %" PRIu64
			", others %" PRIu64 ")",
			n->id, e->index, e->term, w->history[e->index].term);
	}
	if (n->role == RAFT_GROUP_LEADER && e->index > w->told)
		w->told = e->index;
}

static void on_state(void *arg, enum raft_group_role role, uint64_t term, uint64_t leader)
{
	struct gw_node *n = arg;

	sim_trace(&n->w->sim, "node %u: %s term %" PRIu64 " leader %" PRIu64, n->id,
		  role == RAFT_GROUP_LEADER    ? "leader" :
		  role == RAFT_GROUP_CANDIDATE ? "candidate" :
						 "follower",
		  term, leader);
	if (term < n->term)
		gw_fail(n->w, "node %u: term %" PRIu64 " after %" PRIu64, n->id, term, n->term);
	n->role = role;
	n->term = term;
	n->leader = leader;
	if (role == RAFT_GROUP_LEADER)
		check_leader(n->w, n);
}

const struct raft_group_ops gw_ops = { on_apply, on_state, NULL };

/* ---- at the end ---------------------------------------------------------------- */

/* The leader's journal does not reach back to what it has: even the term of that
 * entry is needed. */
bool gw_left_behind(const struct gw *w, const struct gw_node *n)
{
	unsigned l = gw_leader(w);

	if (!gw_is_member(w, n->id))
		return true;

	return w->cfg.ring_bytes && l && l != n->id &&
	       n->applied < journal_shard(w->n[l].journal, GW_SHARD)->first_index;
}

void gw_check_logs(struct gw *w)
{
	unsigned i;
	uint64_t k;

	for (i = 1; i <= w->cfg.nodes; i++) {
		struct gw_node *n = &w->n[i];

		if (!n->alive || gw_left_behind(w, n))
			continue;
		if (n->group->cache.last != w->last)
			gw_fail(w, "node %u's log ends at %" PRIu64, i, n->group->cache.last);
		for (k = n->group->snap_index + 1; k <= w->last; k++) {
			struct entry *e = log_get(n->group, k);

			if (!e)
				gw_fail(w, "node %u has lost entry %" PRIu64, i, k);
			if (e->term != w->history[k].term ||
			    xxh3(entry_payload(e), e->len) != w->history[k].hash)
				gw_fail(w, "node %u has another entry %" PRIu64, i, k);
			entry_unref(e);
		}
	}
}
