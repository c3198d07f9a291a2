/* Adds, promotes, demotes and removes replicas at random while other faults are active. The
 * requests are not validated here, so the leader must reject the invalid ones. */
#include "base/alloc.h"
#include "consensus/node_info.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "tests/sim/run.h"

#include <stdlib.h>

#define STEPS 8 /* changes per FAULT_MEMBER */
#define STEP_US 250000
#define RESTORE_US 100000

struct steps {
	struct run *run;
	uint32_t shard;
	unsigned left;
};

static void on_changed(struct node_change_call *c, int status, const char *reason)
{
	bool *changing = c->arg;

	(void)status;
	(void)reason;
	*changing = false;
}

static void request_change(struct run *r, uint32_t shard, enum raft_group_change_op op, uint64_t id,
			   bool allow_single_voter)
{
	unsigned first = (unsigned)rand_below(&r->rand, r->cluster.cfg.nodes), i;

	for (i = 0; i < r->cluster.cfg.nodes; i++) {
		unsigned at = 1 + (first + i) % r->cluster.cfg.nodes;
		struct sim_node *sn = &r->cluster.nodes[at];

		if (!sn->node || sn->stopping || r->changing[at] ||
		    shard >= node_shard_count(sn->node))
			continue;
		r->changing[at] = true;
		r->change[at] = (struct node_change_call){ .cb = on_changed,
							   .arg = &r->changing[at] };
		node_change(sn->node, shard, op, net_sim_id(r->cluster.net, (unsigned)id),
			    allow_single_voter, &r->change[at]);
		sim_cluster_poll(&r->cluster, at);
		return;
	}
}

/* Gets the Raft state of the leader with the highest term. Returns false if there is none. */
static bool leader_info(const struct run *r, uint32_t shard, struct raft_group_info *out)
{
	struct raft_group_info gi;
	bool found = false;
	unsigned i;

	for (i = 1; i <= r->cluster.cfg.nodes; i++) {
		if (!chaos_is_leader(r, i, shard))
			continue;
		raft_group_info(node_shard(r->cluster.nodes[i].node, shard)->group, &gi);
		if (!found || gi.term > out->term)
			*out = gi;
		found = true;
	}
	return found;
}

/* An empty replica that is removed and added again may still delete itself (check_promote() in
 * consensus/raft/membership.c). Like the controller, remove a standby whose replica is missing. */
static enum raft_group_change_op change_for_standby(const struct run *r, uint32_t shard,
						    unsigned id)
{
	const struct node *n = r->cluster.nodes[id].node;
	bool missing = n && shard < node_shard_count(n) && node_shard(n, shard)->absent;

	return missing ? RAFT_GROUP_REMOVE : RAFT_GROUP_PROMOTE;
}

/* Requests the next change toward making every node a voter. Returns false if all are voters. */
static bool add_next_voter(struct run *r, uint32_t shard)
{
	struct raft_group_info gi = { 0 };
	unsigned id, i;

	/* Wait for a leader, and for any earlier change to commit. */
	if (!leader_info(r, shard, &gi) || gi.changing || !gi.conf_committed)
		return true;
	for (id = 1; id <= r->cluster.cfg.nodes; id++) {
		for (i = 0;
		     i < gi.conf.n && gi.conf.members[i].id != net_sim_id(r->cluster.net, id); i++)
			;
		if (i < gi.conf.n && gi.conf.members[i].voter)
			continue;
		request_change(r, shard,
			       i < gi.conf.n ? change_for_standby(r, shard, id) : RAFT_GROUP_ADD,
			       id, false);
		return true;
	}
	return false;
}

static void on_step(void *arg)
{
	struct steps *s = arg;
	struct run *r = s->run;

	if (r->over || r->quiet || !s->left--) {
		free(s);
		return;
	}
	if (rand_below(&r->rand, 2))
		add_next_voter(r, s->shard);
	else
		request_change(r, s->shard,
			       rand_below(&r->rand, 3) ? RAFT_GROUP_REMOVE : RAFT_GROUP_DEMOTE,
			       1 + rand_below(&r->rand, r->cluster.cfg.nodes),
			       !rand_below(&r->rand, 4));
	sim_after(&r->cluster.sim, -1, rand_below(&r->rand, 2 * STEP_US), on_step, s);
}

void members_change(struct run *r)
{
	struct steps *s = xmalloc(sizeof *s);

	*s = (struct steps){ r, (uint32_t)rand_below(&r->rand, r->shards), STEPS };
	sim_after(&r->cluster.sim, -1, 0, on_step, s);
}

static void on_restore(void *arg)
{
	struct steps *s = arg;
	struct run *r = s->run;
	bool more = false;
	uint32_t i;

	if (!r->over)
		for (i = 0; i < r->shards; i++)
			more |= add_next_voter(r, i);
	if (r->over || (!more && !--s->left)) {
		free(s);
		return;
	}
	if (more)
		s->left = STEPS;
	sim_after(&r->cluster.sim, -1, RESTORE_US, on_restore, s);
}

void members_restore(struct run *r)
{
	struct steps *s = xmalloc(sizeof *s);

	*s = (struct steps){ r, 0, STEPS };
	sim_after(&r->cluster.sim, -1, RESTORE_US, on_restore, s);
}
