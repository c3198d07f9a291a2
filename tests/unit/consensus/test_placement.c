/* Tests the placement planner (consensus/placement/placement.h) with fixed scenarios and with
 * random clusters that undergo random events. Each step of a plan is checked against the safety
 * rules. When the planner has converged, the placement must be complete and balanced.
 *
 * PLACEMENT_SEED sets the first seed (default 1), and PLACEMENT_RUNS the number of clusters. */
#include "base/alloc.h"
#include "base/rand.h"
#include "consensus/placement/placement.h"
#include "consensus/placement/reconcile.h"
#include "tests/unit/consensus/placement_counts.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define MAX_TEST_SHARDS 64
#define MAX_TEST_NODES 64

struct fixture {
	struct placement_cluster cluster;
	struct placement_shard shard[MAX_TEST_SHARDS];
	struct rand rand;
	uint64_t seed;
	unsigned steps; /* applied so far */
	unsigned stuck; /* shards that the last plan reported as stuck */
};

#define CHECK(fx, cond, ...)                                                               \
	do {                                                                               \
		if (!(cond)) {                                                             \
			print_error("seed %llu step %u: ", (unsigned long long)(fx)->seed, \
				    (fx)->steps);                                          \
			print_error(__VA_ARGS__);                                          \
			print_error("\n");                                                 \
			fail();                                                            \
		}                                                                          \
	} while (0)

static struct placement_replica *find_replica(struct placement_shard *s, uint16_t id)
{
	unsigned i;

	for (i = 0; i < s->n; i++)
		if (s->replica[i].node == id)
			return &s->replica[i];
	return NULL;
}

static unsigned n_voters(const struct placement_shard *s, const struct placement_cluster *cluster,
			 bool up_only)
{
	unsigned i, n = 0;

	for (i = 0; i < s->n; i++)
		n += s->replica[i].voter && (!up_only || cluster->node[s->replica[i].node].up);
	return n;
}

static bool is_leaving(const struct placement_cluster *cluster, uint16_t id)
{
	return cluster->node[id].state == NODE_STATE_LEAVING ||
	       cluster->node[id].state == NODE_STATE_GONE;
}

/* ---- Safety rules for each step ---- */

static void check_step(struct fixture *fx, const struct placement_step *p)
{
	struct placement_shard *s = &fx->shard[p->shard];
	struct placement_replica *r = find_replica(s, p->node);
	const struct placement_node *n = &fx->cluster.node[p->node];

	CHECK(fx, s->leader && !s->busy, "shard %u: busy or without a leader", p->shard);
	CHECK(fx, p->reason[0], "shard %u: no reason", p->shard);
	switch (p->op) {
	case PLACEMENT_ADD:
		CHECK(fx, !r, "shard %u: node %u already has a replica", p->shard, p->node);
		CHECK(fx, n->state == NODE_STATE_ACTIVE && n->up, "shard %u: added on node %u, %s",
		      p->shard, p->node, node_state_name(n->state));
		break;
	case PLACEMENT_PROMOTE:
		CHECK(fx, r && !r->voter && r->ready, "shard %u: node %u is not a ready standby",
		      p->shard, p->node);
		break;
	case PLACEMENT_REMOVE:
		CHECK(fx, r && p->node != s->leader, "shard %u: removed node %u", p->shard,
		      p->node);
		if (r->voter) {
			unsigned v = n_voters(s, &fx->cluster, false) - 1;
			unsigned up = n_voters(s, &fx->cluster, true) - n->up;

			CHECK(fx, v >= fx->cluster.factor, "shard %u: %u voters left", p->shard, v);
			CHECK(fx, up >= v / 2 + 1, "shard %u: %u of %u up", p->shard, up, v);
		}
		break;
	case PLACEMENT_TRANSFER:
		CHECK(fx,
		      r && r->voter && r->ready && n->up && p->from == s->leader &&
			      p->node != p->from &&
			      (n->state == NODE_STATE_ACTIVE || n->state == NODE_STATE_CORDONED ||
			       (n->state == NODE_STATE_DRAINING &&
				is_leaving(&fx->cluster, p->from))),
		      "shard %u: led by node %u, %s", p->shard, p->node, node_state_name(n->state));
		break;
	}
}

static unsigned count_moving(const struct fixture *fx)
{
	unsigned i, n = 0;

	for (i = 0; i < fx->cluster.n_shards; i++) {
		unsigned v = n_voters(&fx->shard[i], &fx->cluster, false);

		n += fx->shard[i].leader && v < fx->shard[i].n;
	}
	return n;
}

static void check_plan(struct fixture *fx, const struct placement_plan *p)
{
	unsigned i, k, adds = 0, transfers = 0;

	for (i = 0; i < p->n; i++) {
		for (k = 0; k < i; k++)
			CHECK(fx, p->step[k].shard != p->step[i].shard,
			      "shard %u: two steps at a time", p->step[i].shard);
		adds += p->step[i].op == PLACEMENT_ADD;
		transfers += p->step[i].op == PLACEMENT_TRANSFER;
		check_step(fx, &p->step[i]);
	}
	CHECK(fx, !adds || count_moving(fx) + adds <= placement_default_limits.moves_max,
	      "%u shards are moving and %u more start", count_moving(fx), adds);
	CHECK(fx, transfers <= placement_default_limits.transfers_max, "%u transfers", transfers);
}

/* ---- Expected state after convergence ---- */

static bool same_rack(const struct placement_cluster *cluster, uint16_t a, uint16_t b)
{
	return a == b || (cluster->node[a].rack[0] &&
			  strcmp(cluster->node[a].rack, cluster->node[b].rack) == 0);
}

/* Counts the shard's other replicas in the rack of node `id`, ignoring node `excluded` and nodes
 * that are leaving. */
static unsigned rack_neighbors(const struct fixture *fx, const struct placement_shard *s,
			       uint16_t id, uint16_t excluded)
{
	unsigned i, n = 0;

	for (i = 0; i < s->n; i++)
		n += s->replica[i].node != excluded && s->replica[i].node != id &&
		     !is_leaving(&fx->cluster, s->replica[i].node) &&
		     same_rack(&fx->cluster, s->replica[i].node, id);
	return n;
}

static bool is_candidate(const struct fixture *fx, struct placement_shard *s, uint16_t id)
{
	return fx->cluster.node[id].state == NODE_STATE_ACTIVE && fx->cluster.node[id].up &&
	       !find_replica(s, id);
}

static bool has_candidate(const struct fixture *fx, struct placement_shard *s)
{
	uint16_t id;

	for (id = 1; id < MAX_TEST_NODES; id++)
		if (is_candidate(fx, s, id))
			return true;
	return false;
}

static void check_final_replicas(struct fixture *fx, uint32_t i)
{
	struct placement_shard *s = &fx->shard[i];
	unsigned k, v = n_voters(s, &fx->cluster, false);
	uint16_t id;

	if (!s->leader)
		return;
	CHECK(fx, v == s->n, "shard %u still has a standby", i);
	CHECK(fx, v <= fx->cluster.factor || fx->stuck,
	      "shard %u has %u voters but is not reported as stuck", i, v);
	if (v > fx->cluster.factor) /* too few voters are up to remove one */
		return;
	if (has_candidate(fx, s))
		CHECK(fx, v >= fx->cluster.factor, "shard %u has only %u voters", i, v);
	for (k = 0; k < s->n; k++) {
		uint16_t a = s->replica[k].node;

		CHECK(fx, !is_leaving(&fx->cluster, a) || !has_candidate(fx, s),
		      "shard %u is still on leaving node %u", i, a);
		if (fx->cluster.node[a].state != NODE_STATE_ACTIVE)
			continue;
		for (id = 1; id < MAX_TEST_NODES; id++)
			if (is_candidate(fx, s, id))
				CHECK(fx,
				      rack_neighbors(fx, s, id, a) >= rack_neighbors(fx, s, a, 0),
				      "shard %u: node %u shares a rack, node %u "
				      "would not",
				      i, a, id);
	}
}

static void check_final_leader(struct fixture *fx, uint32_t i)
{
	struct placement_shard *s = &fx->shard[i];
	enum node_state leader_state = fx->cluster.node[s->leader].state;
	unsigned k;

	if (!s->leader)
		return;
	for (k = 0; k < s->n; k++) {
		uint16_t id = s->replica[k].node;
		enum node_state state = fx->cluster.node[id].state;

		if (id == s->leader || !fx->cluster.node[id].up ||
		    (state != NODE_STATE_ACTIVE && state != NODE_STATE_CORDONED))
			continue;
		CHECK(fx, leader_state == NODE_STATE_ACTIVE || leader_state == NODE_STATE_CORDONED,
		      "shard %u is still led by node %u, %s", i, s->leader,
		      node_state_name(leader_state));
		CHECK(fx,
		      placement_count_leaders(&fx->cluster, s->leader) <
			      placement_count_leaders(&fx->cluster, id) +
				      placement_default_limits.leader_slack,
		      "shard %u: node %u leads %u, node %u %u", i, s->leader,
		      placement_count_leaders(&fx->cluster, s->leader), id,
		      placement_count_leaders(&fx->cluster, id));
	}
}

static void check_final_balance(struct fixture *fx, uint32_t i)
{
	struct placement_shard *s = &fx->shard[i];
	unsigned k;
	uint16_t id;

	if (!s->leader || n_voters(s, &fx->cluster, false) != fx->cluster.factor)
		return;
	for (k = 0; k < s->n; k++) {
		uint16_t a = s->replica[k].node;

		for (id = 1; id < MAX_TEST_NODES; id++) {
			if (!is_candidate(fx, s, id) ||
			    fx->cluster.node[a].state != NODE_STATE_ACTIVE ||
			    rack_neighbors(fx, s, id, a) > rack_neighbors(fx, s, a, 0))
				continue;
			CHECK(fx,
			      placement_count_replicas(&fx->cluster, a) <
				      placement_count_replicas(&fx->cluster, id) +
					      placement_default_limits.replica_slack,
			      "shard %u: node %u has %u replicas, node %u %u", i, a,
			      placement_count_replicas(&fx->cluster, a), id,
			      placement_count_replicas(&fx->cluster, id));
		}
	}
}

/* ---- Random clusters ---- */

/* Lets replicas catch up, and replaces leaders that are down. Unless `reliable` is set, only some
 * replicas catch up and some shards become busy. */
static void advance_time(struct fixture *fx, bool reliable)
{
	uint32_t i;
	unsigned k;

	for (i = 0; i < fx->cluster.n_shards; i++) {
		struct placement_shard *s = &fx->shard[i];

		for (k = 0; k < s->n; k++) {
			struct placement_replica *r = &s->replica[k];

			if (!fx->cluster.node[r->node].up)
				r->ready = false;
			else if (reliable || rand_below(&fx->rand, 3) == 0)
				r->ready = true;
		}
		s->busy = !reliable && rand_below(&fx->rand, 10) == 0;
		if (s->leader && fx->cluster.node[s->leader].up)
			continue;
		s->leader = 0;
		if (n_voters(s, &fx->cluster, true) < n_voters(s, &fx->cluster, false) / 2 + 1)
			continue;
		k = (unsigned)rand_below(&fx->rand, s->n);
		while (!s->replica[k].voter || !fx->cluster.node[s->replica[k].node].up)
			k = (k + 1) % s->n;
		s->leader = s->replica[k].node;
	}
}

/* Computes and checks one plan, and applies it. Unless `reliable` is set, some steps are skipped.
 * Returns the number of steps in the plan. */
static unsigned run_round(struct fixture *fx, bool reliable)
{
	struct placement_plan p;
	unsigned i;

	advance_time(fx, reliable);
	placement_plan(&fx->cluster, &placement_default_limits, &p);
	check_plan(fx, &p);
	fx->stuck = p.n_stuck;
	for (i = 0; i < p.n; i++) {
		if (!reliable && rand_below(&fx->rand, 4) == 0)
			continue;
		placement_apply(&fx->cluster, &p.step[i]);
		fx->steps++;
	}
	return p.n;
}

static unsigned count_nodes_in_state(const struct fixture *fx, enum node_state state)
{
	unsigned id, n = 0;

	for (id = 1; id < MAX_TEST_NODES; id++)
		n += fx->cluster.node[id].state == state;
	return n;
}

static void assign_random_rack(struct fixture *fx, uint16_t id)
{
	if (rand_below(&fx->rand, 3))
		snprintf(fx->cluster.node[id].rack, sizeof fx->cluster.node[id].rack, "rack-%u",
			 (unsigned)rand_below(&fx->rand, 4));
}

/* Simulates an operator's request to move a random replica to node `to`. It may be infeasible. */
static void request_random_move(struct fixture *fx, uint16_t to)
{
	struct placement_shard *s = &fx->shard[rand_below(&fx->rand, fx->cluster.n_shards)];

	s->from = s->replica[rand_below(&fx->rand, s->n)].node;
	s->to = to;
	s->held = true;
	if (s->from == to)
		s->from = s->to = 0;
}

/* Clears completed move requests, as consensus/placement/reconcile.c does, or all if `all` is
 * set. */
static void clear_move_requests(struct fixture *fx, bool all)
{
	uint32_t i;

	for (i = 0; i < fx->cluster.n_shards; i++) {
		struct placement_shard *s = &fx->shard[i];

		if (!all && s->from && (find_replica(s, s->from) || !find_replica(s, s->to)))
			continue;
		s->from = s->to = 0;
		s->held = false;
	}
}

static void random_event(struct fixture *fx)
{
	uint16_t id = (uint16_t)(1 + rand_below(&fx->rand, 12));
	struct placement_node *n = &fx->cluster.node[id];

	switch (rand_below(&fx->rand, 7)) {
	case 6:
		request_random_move(fx, id);
		break;
	case 0: /* add a node */
		if (n->state == NODE_STATE_NONE) {
			n->state = NODE_STATE_ACTIVE;
			n->up = true;
			assign_random_rack(fx, id);
		}
		break;
	case 1:
		if (n->state != NODE_STATE_NONE)
			n->up = !n->up;
		break;
	case 2:
		if (n->state != NODE_STATE_NONE && n->state != NODE_STATE_GONE)
			n->state = (enum node_state)(NODE_STATE_ACTIVE + rand_below(&fx->rand, 3));
		break;
	case 3:
		if (n->state == NODE_STATE_ACTIVE &&
		    count_nodes_in_state(fx, NODE_STATE_ACTIVE) > fx->cluster.factor)
			n->state = NODE_STATE_LEAVING;
		break;
	case 4:
		if (n->state == NODE_STATE_ACTIVE && !n->up &&
		    count_nodes_in_state(fx, NODE_STATE_ACTIVE) > fx->cluster.factor) {
			n->state = NODE_STATE_GONE;
			n->successor = (uint16_t)rand_below(&fx->rand, 12);
		}
		break;
	default:
		if (rand_below(&fx->rand, 8) == 0)
			fx->cluster.factor = 1 + (unsigned)rand_below(&fx->rand, 3) * 2;
	}
}

static void init_random_cluster(struct fixture *fx, uint64_t seed)
{
	unsigned nodes, i, k;

	memset(fx, 0, sizeof *fx);
	fx->seed = seed;
	rand_seeded(&fx->rand, seed);
	fx->cluster.shard = fx->shard;
	fx->cluster.factor = 1 + (unsigned)rand_below(&fx->rand, 3) * 2;
	fx->cluster.n_shards = 1 + (uint32_t)rand_below(&fx->rand, MAX_TEST_SHARDS);
	nodes = fx->cluster.factor + (unsigned)rand_below(&fx->rand, 6);
	for (i = 1; i <= nodes; i++) {
		fx->cluster.node[i].state = NODE_STATE_ACTIVE;
		fx->cluster.node[i].up = true;
		assign_random_rack(fx, (uint16_t)i);
	}
	for (i = 0; i < fx->cluster.n_shards; i++) {
		struct placement_shard *s = &fx->shard[i];

		/* Put half of the shards on the first nodes, as in a cluster that has grown. */
		for (k = 0; s->n < fx->cluster.factor; k++) {
			uint16_t id = (uint16_t)(1 + (i % 2 ? rand_below(&fx->rand, nodes) : k));
			if (!find_replica(s, id))
				s->replica[s->n++] = (struct placement_replica){ id, true, true };
		}
		s->leader = s->replica[0].node;
	}
}

static void converge(struct fixture *fx)
{
	unsigned rounds = 0;

	while (run_round(fx, true)) {
		rounds++;
		CHECK(fx, rounds < 60 * fx->cluster.n_shards + 60, "no convergence in %u rounds",
		      rounds);
		clear_move_requests(fx, false);
	}
}

static void converge_and_check(struct fixture *fx)
{
	bool settled = true;
	uint32_t i;

	converge(fx);
	clear_move_requests(fx, true); /* the remaining requests are infeasible */
	converge(fx);
	for (i = 0; i < fx->cluster.n_shards; i++)
		settled &= fx->shard[i].leader != 0 && fx->shard[i].n <= fx->cluster.factor;
	for (i = 0; i < fx->cluster.n_shards; i++) {
		check_final_replicas(fx, i);
		check_final_leader(fx, i);
		if (settled) /* a blocked move would distort the replica counts */
			check_final_balance(fx, i);
	}
}

static void test_random_clusters_converge(void **state)
{
	const char *from = getenv("PLACEMENT_SEED"), *runs = getenv("PLACEMENT_RUNS");
	uint64_t seed = from ? strtoull(from, NULL, 10) : 1;
	unsigned n = runs ? (unsigned)strtoul(runs, NULL, 10) : 400, i, k;
	unsigned steps = 0;

	(void)state;
	print_message("placement: seeds %llu to %llu\n", (unsigned long long)seed,
		      (unsigned long long)(seed + n - 1));
	for (i = 0; i < n; i++) {
		struct fixture *fx = xcalloc(1, sizeof *fx);

		init_random_cluster(fx, seed + i);
		converge_and_check(fx);
		for (k = 0; k < 60; k++) {
			random_event(fx);
			run_round(fx, false);
		}
		converge_and_check(fx);
		/* Restart all nodes that are not permanently gone. */
		for (k = 1; k < MAX_TEST_NODES; k++)
			if (fx->cluster.node[k].state != NODE_STATE_GONE)
				fx->cluster.node[k].up = fx->cluster.node[k].state !=
							 NODE_STATE_NONE;
		converge_and_check(fx);
		steps += fx->steps;
		free(fx);
	}
	print_message("placement: %u steps\n", steps);
}

/* ---- Fixed scenarios ---- */

static void init_three_nodes(struct fixture *fx, uint32_t shards)
{
	uint32_t i;
	uint16_t k;

	memset(fx, 0, sizeof *fx);
	fx->cluster.shard = fx->shard;
	fx->cluster.factor = 3;
	fx->cluster.n_shards = shards;
	for (k = 1; k <= 3; k++)
		fx->cluster.node[k] = (struct placement_node){ .state = NODE_STATE_ACTIVE,
							       .up = true };
	for (i = 0; i < shards; i++) {
		for (k = 1; k <= 3; k++)
			fx->shard[i].replica[fx->shard[i].n++] =
				(struct placement_replica){ k, true, true };
		fx->shard[i].leader = (uint16_t)(1 + i % 3);
	}
}

static void test_balanced_cluster_needs_no_steps(void **state)
{
	struct fixture fx;
	struct placement_plan p;

	(void)state;
	init_three_nodes(&fx, 16); /* the nodes lead 6, 5 and 5 shards */
	placement_plan(&fx.cluster, &placement_default_limits, &p);
	assert_int_equal(p.n, 0);
	assert_int_equal(p.n_stuck, 0);
}

static void test_draining_node_loses_leaderships(void **state)
{
	struct fixture fx;
	struct placement_plan p;

	(void)state;
	init_three_nodes(&fx, 16);
	fx.cluster.node[2].state = NODE_STATE_DRAINING;
	placement_plan(&fx.cluster, &placement_default_limits, &p);
	assert_int_equal(p.n, 4); /* five are needed, but transfers_max is 4 */
	assert_int_equal(p.step[0].op, PLACEMENT_TRANSFER);
	assert_int_equal(p.step[0].from, 2);
	assert_string_equal(p.step[0].reason, "leader node 2 is draining");
	converge(&fx);
	assert_int_equal(placement_count_leaders(&fx.cluster, 2), 0);
	assert_int_equal(placement_count_leaders(&fx.cluster, 1), 8);
	assert_int_equal(placement_count_replicas(&fx.cluster, 2), 16);
	/* Once reactivated, node 2 leads about a third of the shards again. */
	fx.cluster.node[2].state = NODE_STATE_ACTIVE;
	converge(&fx);
	assert_true(placement_count_leaders(&fx.cluster, 2) >= 5);
}

static void test_replacement_is_added_before_removal(void **state)
{
	static const enum placement_op want[] = { PLACEMENT_TRANSFER, PLACEMENT_ADD,
						  PLACEMENT_PROMOTE, PLACEMENT_REMOVE };
	struct fixture fx;
	struct placement_plan p;
	unsigned i;

	(void)state;
	init_three_nodes(&fx, 1);
	fx.cluster.node[1].state = NODE_STATE_LEAVING;
	fx.cluster.node[1].successor = 9;
	fx.cluster.node[8] = (struct placement_node){ .state = NODE_STATE_ACTIVE, .up = true };
	fx.cluster.node[9] = (struct placement_node){ .state = NODE_STATE_ACTIVE, .up = true };
	for (i = 0; i < 4; i++) {
		advance_time(&fx, true);
		placement_plan(&fx.cluster, &placement_default_limits, &p);
		assert_int_equal(p.n, 1);
		assert_int_equal(p.step[0].op, want[i]);
		if (want[i] == PLACEMENT_ADD)
			assert_int_equal(p.step[0].node, 9);
		placement_apply(&fx.cluster, &p.step[0]);
	}
	assert_int_equal(p.step[0].node, 1);
	placement_plan(&fx.cluster, &placement_default_limits, &p);
	assert_int_equal(p.n, 0);
}

static void test_irreplaceable_replica_is_reported_as_stuck(void **state)
{
	struct fixture fx;
	struct placement_plan p;

	(void)state;
	init_three_nodes(&fx, 12);
	fx.cluster.node[3].state = NODE_STATE_LEAVING;
	converge(&fx);
	placement_plan(&fx.cluster, &placement_default_limits, &p);
	assert_int_equal(p.n, 0);
	assert_int_equal(p.n_stuck, 12);
	assert_string_equal(p.stuck[0].reason, "no node can replace node 3, which is leaving");
	assert_int_equal(placement_count_leaders(&fx.cluster, 3), 0);
}

static void test_unreachable_node_is_not_removed_instead_of_a_leaving_one(void **state)
{
	static struct fixture fx;
	struct placement_plan p;

	(void)state;
	init_three_nodes(&fx, 1);
	fx.cluster.factor = 2;
	fx.cluster.node[2].state = NODE_STATE_LEAVING;
	fx.cluster.node[3].up = false;
	placement_plan(&fx.cluster, &placement_default_limits, &p);
	assert_int_equal(p.n, 0);
	assert_int_equal(p.n_stuck, 1);

	fx.cluster.node[3].up = true;
	placement_plan(&fx.cluster, &placement_default_limits, &p);
	assert_int_equal(p.n, 1);
	assert_int_equal(p.step[0].op, PLACEMENT_REMOVE);
	assert_int_equal(p.step[0].node, 2);
}

static const struct placement_step *step_of(const struct placement_plan *p, uint32_t shard)
{
	unsigned i;

	for (i = 0; i < p->n; i++)
		if (p->step[i].shard == shard)
			return &p->step[i];
	return NULL;
}

/* A requested move removes exactly the requested replica, even if that unbalances the cluster. If
 * the replica is the leader, its leadership is transferred first. */
static void test_requested_move_is_carried_out(void **state)
{
	static struct fixture s;
	struct fixture *fx = &s;
	struct placement_plan p;
	uint16_t id;
	uint32_t i;

	(void)state;
	memset(fx, 0, sizeof *fx);
	fx->cluster.shard = fx->shard;
	fx->cluster.n_shards = 4;
	fx->cluster.factor = 3;
	for (id = 1; id <= 4; id++)
		fx->cluster.node[id] = (struct placement_node){ .state = NODE_STATE_ACTIVE,
								.up = true };
	for (i = 0; i < 4; i++) {
		for (id = 1; id <= 4; id++)
			if (id != i + 1)
				fx->shard[i].replica[fx->shard[i].n++] =
					(struct placement_replica){ id, true, true };
		fx->shard[i].leader = (uint16_t)(1 + (i + 1) % 4);
	}
	placement_plan(&fx->cluster, &placement_default_limits, &p);
	assert_int_equal(p.n, 0);
	/* Shard 0 is on nodes 2, 3 and 4, and node 2 leads it. */
	fx->shard[0].from = 2;
	fx->shard[0].to = 1;
	fx->shard[0].held = true;
	placement_plan(&fx->cluster, &placement_default_limits, &p);
	assert_int_equal(step_of(&p, 0)->op, PLACEMENT_ADD);
	assert_int_equal(step_of(&p, 0)->node, 1);
	placement_apply(&fx->cluster, step_of(&p, 0));
	find_replica(&fx->shard[0], 1)->ready = true;
	placement_plan(&fx->cluster, &placement_default_limits, &p);
	assert_int_equal(step_of(&p, 0)->op, PLACEMENT_PROMOTE);
	placement_apply(&fx->cluster, step_of(&p, 0));
	/* Node 3 goes down, but the planner must still remove node 2. */
	fx->cluster.node[3].up = false;
	placement_plan(&fx->cluster, &placement_default_limits, &p);
	assert_int_equal(step_of(&p, 0)->op, PLACEMENT_TRANSFER);
	placement_apply(&fx->cluster, step_of(&p, 0));
	fx->cluster.node[4].up = false;
	placement_plan(&fx->cluster, &placement_default_limits, &p);
	assert_true(!step_of(&p, 0) || step_of(&p, 0)->op == PLACEMENT_TRANSFER);
	assert_true(p.n_stuck > 0);
	fx->cluster.node[4].up = true;
	placement_plan(&fx->cluster, &placement_default_limits, &p);
	assert_int_equal(step_of(&p, 0)->op, PLACEMENT_REMOVE);
	assert_int_equal(step_of(&p, 0)->node, 2);
	placement_apply(&fx->cluster, step_of(&p, 0));
	fx->cluster.node[3].up = true;
	/* Node 1 now has four replicas and node 2 has two. Rebalancing must move another shard. */
	converge_and_check(fx);
	assert_non_null(find_replica(&fx->shard[0], 1));
	assert_null(find_replica(&fx->shard[0], 2));
}

static void test_rack_diversity_outranks_balance(void **state)
{
	struct fixture fx;
	uint32_t i;
	uint16_t k;

	(void)state;
	init_three_nodes(&fx, 8);
	for (k = 1; k <= 3; k++)
		snprintf(fx.cluster.node[k].rack, sizeof fx.cluster.node[k].rack, "%s",
			 k < 3 ? "north" : "south");
	fx.cluster.node[4] =
		(struct placement_node){ .state = NODE_STATE_ACTIVE, .up = true, .rack = "west" };
	converge_and_check(&fx);
	/* To span three racks, every shard needs a replica on node 4. */
	assert_int_equal(placement_count_replicas(&fx.cluster, 4), 8);
	assert_int_equal(placement_count_replicas(&fx.cluster, 1), 4);
	for (i = 0; i < 8; i++)
		assert_int_equal(fx.shard[i].n, 3);
}

static void test_cluster_grows_to_three_nodes_and_shrinks(void **state)
{
	struct fixture fx;
	uint32_t i;

	(void)state;
	memset(&fx, 0, sizeof fx);
	fx.cluster.shard = fx.shard;
	fx.cluster.factor = 1;
	fx.cluster.n_shards = 16;
	fx.cluster.node[1] = (struct placement_node){ .state = NODE_STATE_ACTIVE, .up = true };
	for (i = 0; i < 16; i++) {
		fx.shard[i].replica[0] = (struct placement_replica){ 1, true, true };
		fx.shard[i].n = 1;
		fx.shard[i].leader = 1;
	}
	converge_and_check(&fx);
	assert_int_equal(fx.steps, 0);
	fx.cluster.factor = 3;
	fx.cluster.node[2] = fx.cluster.node[3] = fx.cluster.node[1];
	converge_and_check(&fx);
	assert_int_equal(placement_count_replicas(&fx.cluster, 3), 16);
	assert_true(placement_count_leaders(&fx.cluster, 1) <= 6);
	fx.cluster.factor = 1;
	fx.cluster.node[2].state = fx.cluster.node[3].state = NODE_STATE_LEAVING;
	converge_and_check(&fx);
	assert_int_equal(placement_count_replicas(&fx.cluster, 1), 16);
	assert_int_equal(placement_count_leaders(&fx.cluster, 1), 16);
}

/* 1,000 nodes in 50 racks lose one rack, and 23 empty nodes join. */
static void test_largest_cluster_replaces_a_rack_with_few_moves(void **state)
{
	enum { NODES = 1000, RACKS = 50 };
	static struct placement_shard shards[SHARDS_MAX];
	static struct placement_cluster cluster = { .shard = shards,
						    .n_shards = SHARDS_MAX,
						    .factor = 3 };
	struct placement_plan last;
	unsigned steps;

	(void)state;
	for (unsigned id = 1; id <= NODE_ID_MAX; id++) {
		struct placement_node *node = &cluster.node[id];

		node->up = true;
		node->state = id % RACKS ? NODE_STATE_ACTIVE : NODE_STATE_LEAVING;
		snprintf(node->rack, sizeof node->rack, "rack-%u", id % RACKS);
	}
	for (unsigned i = 0; i < 3 * SHARDS_MAX; i++) {
		struct placement_shard *s = &shards[i / 3];

		s->leader = (uint16_t)(1 + i % NODES);
		s->replica[s->n++] = (struct placement_replica){ s->leader, true, true };
	}
	steps = reconcile_dry_run(&cluster, RECONCILE_ALL, NULL, NULL, &last);
	assert_int_equal(last.n + last.n_stuck, 0);
	/* Each new node needs 12 replicas, and a move takes three steps and some transfers. */
	assert_in_range(steps, 23 * 12 * 3, 23 * 12 * 5);
	for (uint16_t id = 1; id <= NODE_ID_MAX; id++)
		if (id % RACKS)
			assert_in_range(placement_count_replicas(&cluster, id), 12, 13);
		else
			assert_int_equal(placement_count_replicas(&cluster, id), 0);
	for (unsigned i = 0; i < 3 * SHARDS_MAX; i++)
		assert_false(same_rack(&cluster, shards[i / 3].replica[i % 3].node,
				       shards[i / 3].replica[(i + 1) % 3].node));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_balanced_cluster_needs_no_steps),
		cmocka_unit_test(test_draining_node_loses_leaderships),
		cmocka_unit_test(test_replacement_is_added_before_removal),
		cmocka_unit_test(test_irreplaceable_replica_is_reported_as_stuck),
		cmocka_unit_test(test_unreachable_node_is_not_removed_instead_of_a_leaving_one),
		cmocka_unit_test(test_requested_move_is_carried_out),
		cmocka_unit_test(test_rack_diversity_outranks_balance),
		cmocka_unit_test(test_cluster_grows_to_three_nodes_and_shrinks),
		cmocka_unit_test(test_random_clusters_converge),
		cmocka_unit_test(test_largest_cluster_replaces_a_rack_with_few_moves),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
