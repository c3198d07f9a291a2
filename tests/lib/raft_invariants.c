/* Checks the Raft safety invariants listed in raft_cluster.h. */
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

static void dump_nodes(const struct raft_cluster *cluster)
{
	unsigned i;

	for (i = 1; i <= cluster->cfg.nodes; i++) {
		const struct raft_node *n = &cluster->nodes[i];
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
			g->applied, g->snap_index, disk_is_full(g), disk_is_writing_vote(g));
	}
}

void raft_cluster_fail(const struct raft_cluster *cluster, const char *fmt, ...)
{
	va_list ap;

	fprintf(stderr, "\nseed %" PRIu64 ", %.3f s: ", cluster->cfg.seed,
		(double)cluster->sim.now_us / 1e6);
	va_start(ap, fmt);
	vfprintf(stderr, fmt, ap);
	va_end(ap);
	fprintf(stderr, "\n");
	dump_nodes(cluster);
	fflush(stdout);
	abort();
}

/* ---- Checks on every applied entry and role change ---- */

static void check_leader(struct raft_cluster *cluster, const struct raft_node *n)
{
	while (n->term >= cluster->cap_terms) {
		uint64_t cap = cluster->cap_terms ? 2 * cluster->cap_terms : 1024;

		cluster->leader_of = xrealloc(cluster->leader_of, cap * sizeof(unsigned));
		memset(cluster->leader_of + cluster->cap_terms, 0,
		       (cap - cluster->cap_terms) * sizeof(unsigned));
		cluster->cap_terms = cap;
	}
	if (cluster->leader_of[n->term] && cluster->leader_of[n->term] != n->id)
		raft_cluster_fail(cluster, "nodes %u and %u both lead in term %" PRIu64,
				  cluster->leader_of[n->term], n->id, n->term);
	if (!cluster->leader_of[n->term])
		cluster->stats.leaders++;
	cluster->leader_of[n->term] = n->id;
}

static bool has_durable(const struct raft_node *n, uint64_t index, uint64_t term)
{
	if (!n->alive)
		return index <= n->last_at_crash && n->terms_at_crash[index] == term;
	if (index <= n->group->snap_index)
		return true;
	return index <= n->group->durable && log_term(n->group, index) == term;
}

static bool majority_has(struct raft_cluster *cluster, const struct raft_group_conf *c,
			 uint64_t index, uint64_t term, unsigned *n_durable)
{
	unsigned i, voters = 0;

	*n_durable = 0;
	for (i = 0; i < c->n; i++) {
		const struct raft_group_member *m = &c->members[i];

		if (!m->voter)
			continue;
		voters++;
		*n_durable += cluster->nodes[m->id].has_replica &&
			      cluster->nodes[m->id].replica_id == m->replica_id &&
			      has_durable(&cluster->nodes[m->id], index, term);
	}
	return *n_durable > voters / 2;
}

/* Checks that a committed entry is durable on a majority. The leader may have used a configuration
 * that is not applied yet, so the latest configuration of any running node is accepted too. */
static void check_durable(struct raft_cluster *cluster, uint64_t index, uint64_t term)
{
	struct raft_group_info info;
	unsigned i, n_durable, ignored;

	if (index == 1)
		return; /* the bootstrap configuration is committed without replication */
	if (majority_has(cluster, &cluster->conf, index, term, &n_durable))
		return;
	for (i = 1; i <= cluster->cfg.nodes; i++) {
		if (!cluster->nodes[i].alive)
			continue;
		raft_group_info(cluster->nodes[i].group, &info);
		if (majority_has(cluster, &info.conf, index, term, &ignored))
			return;
	}
	raft_cluster_fail(cluster,
			  "entry %" PRIu64 " of term %" PRIu64
			  " is committed but durable on only %u voters",
			  index, term, n_durable);
}

static void record_conf(struct raft_cluster *cluster, struct entry *e)
{
	struct applied_conf *c = &cluster->confs[cluster->n_confs++];

	AN(cluster->n_confs <= CLUSTER_CONFS_MAX && e->len - 1 <= sizeof c->bytes);
	c->index = e->index;
	c->len = e->len - 1;
	memcpy(c->bytes, entry_payload(e) + 1, c->len);
	AZ(raft_group_conf_decode(&cluster->conf, e->index, c->bytes, c->len));
}

static void on_apply(void *arg, struct entry *e)
{
	struct raft_node *n = arg;
	struct raft_cluster *cluster = n->cluster;
	uint64_t hash = xxh3(entry_payload(e), e->len);

	if (e->index != n->applied + 1)
		raft_cluster_fail(cluster, "node %u applies %" PRIu64 " after %" PRIu64, n->id,
				  e->index, n->applied);
	n->applied = e->index;
	n->applied_term = e->term;
	if (e->index >= cluster->cap_history) {
		cluster->cap_history = cluster->cap_history ? 2 * cluster->cap_history : 4096;
		cluster->history = xrealloc(cluster->history,
					    cluster->cap_history * sizeof *cluster->history);
	}
	if (e->index > cluster->last) {
		if (e->index != cluster->last + 1)
			raft_cluster_fail(cluster, "node %u: gap before entry %" PRIu64, n->id,
					  e->index);
		check_durable(cluster, e->index, e->term);
		cluster->last = e->index;
		cluster->history[e->index] = (struct applied_entry){ e->term, hash };
		if (entry_payload(e)[0] == RAFT_GROUP_CHANGE)
			record_conf(cluster, e);
		cluster->stats.applied++;
	} else if (cluster->history[e->index].term != e->term ||
		   cluster->history[e->index].hash != hash) {
		raft_cluster_fail(cluster,
				  "node %u applies a different entry %" PRIu64 " (term %" PRIu64
				  ", others %" PRIu64 ")",
				  n->id, e->index, e->term, cluster->history[e->index].term);
	}
	if (n->role == RAFT_GROUP_LEADER && e->index > cluster->acked_index)
		cluster->acked_index = e->index;
}

static void on_state(void *arg, enum raft_group_role role, uint64_t term, uint64_t leader)
{
	struct raft_node *n = arg;

	sim_trace(&n->cluster->sim, "node %u: %s term %" PRIu64 " leader %" PRIu64, n->id,
		  role == RAFT_GROUP_LEADER    ? "leader" :
		  role == RAFT_GROUP_CANDIDATE ? "candidate" :
						 "follower",
		  term, leader);
	if (term < n->term)
		raft_cluster_fail(n->cluster, "node %u: term %" PRIu64 " after %" PRIu64, n->id,
				  term, n->term);
	n->role = role;
	n->term = term;
	n->leader = leader;
	if (role == RAFT_GROUP_LEADER)
		check_leader(n->cluster, n);
}

const struct raft_group_ops raft_cluster_ops = { .apply = on_apply, .state = on_state };

/* ---- Checks at the end of a run ---- */

/* To replicate to a follower, the leader also needs the term of the follower's last entry, so
 * that entry must still be in its journal. */
bool raft_cluster_left_behind(const struct raft_cluster *cluster, const struct raft_node *n)
{
	unsigned l = raft_cluster_leader(cluster);

	if (!raft_cluster_is_member(cluster, n->id))
		return true;

	return cluster->cfg.ring_bytes && l && l != n->id &&
	       n->applied < journal_shard(cluster->nodes[l].journal, CLUSTER_SHARD)->first_index;
}

void raft_cluster_check_logs(struct raft_cluster *cluster)
{
	unsigned i;
	uint64_t k;

	for (i = 1; i <= cluster->cfg.nodes; i++) {
		struct raft_node *n = &cluster->nodes[i];

		if (!n->alive || raft_cluster_left_behind(cluster, n))
			continue;
		if (n->group->cache.last != cluster->last)
			raft_cluster_fail(cluster, "node %u's log ends at %" PRIu64, i,
					  n->group->cache.last);
		for (k = n->group->snap_index + 1; k <= cluster->last; k++) {
			struct entry *e = log_get(n->group, k);

			if (!e)
				raft_cluster_fail(cluster, "node %u has lost entry %" PRIu64, i, k);
			if (e->term != cluster->history[k].term ||
			    xxh3(entry_payload(e), e->len) != cluster->history[k].hash)
				raft_cluster_fail(cluster, "node %u has a different entry %" PRIu64,
						  i, k);
			entry_unref(e);
		}
	}
}
