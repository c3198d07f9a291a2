/* Tests the reconciler (consensus/placement/reconcile.h), which moves replicas and leaderships. It
 * runs against a fake cluster in which every step succeeds immediately. */
#include "base/server/logf.h"
#include "consensus/placement/reconcile.h"
#include "tests/unit/consensus/placement_counts.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { SHARDS = 12 };

static struct fixture {
	struct reconcile r;
	struct node_table t;
	struct node_set up, ineligible;
	uint64_t now_ms;
	struct shard_report shard[SHARDS];
	uint64_t missing[SHARDS]; /* bit mask of the nodes that report having no replica */
	bool no_report[SHARDS];	  /* the shard's leader sends no report */
	bool drop_steps;	  /* steps are neither executed nor completed */
	bool standbys_stalled;	  /* standbys do not catch up */
	bool report_requested[SHARDS];
	struct placement_step pending_steps[PLACEMENT_STEPS_MAX + SHARDS];
	bool allow_single_voter[PLACEMENT_STEPS_MAX + SHARDS];
	unsigned n_pending;
	unsigned report_requests, steps;
} *fx;

static void no_log(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static void request_report(void *arg, uint32_t shard)
{
	(void)arg;
	fx->report_requested[shard] = true;
	fx->report_requests++;
}

static void execute_step(void *arg, const struct placement_step *s, bool allow_single_voter)
{
	(void)arg;
	fx->allow_single_voter[fx->n_pending] = allow_single_voter;
	fx->pending_steps[fx->n_pending++] = *s;
	fx->steps++;
}

static bool replica_missing(void *arg, uint16_t id, uint32_t shard)
{
	(void)arg;
	return fx->missing[shard] >> id & 1;
}

static void delete_move(void *arg, const struct replica_move *move)
{
	(void)arg;
	fx->t.moves[move->shard] = (struct replica_move){ 0 };
	fx->t.epoch++;
}

static const struct reconcile_ops ops = { request_report, execute_step, replica_missing,
					  delete_move };

static unsigned voters(uint32_t shard)
{
	unsigned i, n = 0;

	for (i = 0; i < fx->shard[shard].n; i++)
		n += fx->shard[shard].member[i].voter;
	return n;
}

static bool has_replica(uint32_t shard, uint16_t id)
{
	unsigned i;

	for (i = 0; i < fx->shard[shard].n; i++)
		if (fx->shard[shard].member[i].id == id)
			return true;
	return false;
}

static void apply_step(const struct placement_step *s)
{
	struct shard_report *p = &fx->shard[s->shard];
	unsigned i;

	for (i = 0; i < p->n; i++)
		if (p->member[i].id == s->node)
			break;
	switch (s->op) {
	case PLACEMENT_ADD:
		assert_int_equal(i, p->n);
		fx->missing[s->shard] &= ~(1ull << s->node);
		memset(&p->member[p->n], 0, sizeof p->member[0]);
		p->member[p->n++].id = s->node;
		break;
	case PLACEMENT_PROMOTE:
		assert_true(p->member[i].ready && !p->member[i].voter);
		p->member[i].voter = true;
		break;
	case PLACEMENT_REMOVE:
		assert_true(i < p->n && s->node != p->leader);
		p->member[i] = p->member[--p->n];
		p->unconfirmed_voter = 0;
		fx->missing[s->shard] |= 1ull << s->node;
		assert_true(voters(s->shard) >= 1);
		break;
	case PLACEMENT_TRANSFER:
		assert_true(i < p->n && p->member[i].voter);
		p->leader = s->node;
		break;
	}
}

static void complete_requests(void)
{
	uint32_t i;
	unsigned k, n = fx->n_pending;

	for (i = 0; i < SHARDS; i++) {
		if (!fx->report_requested[i] || fx->no_report[i])
			continue;
		fx->report_requested[i] = false;
		reconcile_on_report(&fx->r, fx->r.round, i, &fx->shard[i]);
	}
	fx->n_pending = 0;
	for (k = 0; k < n && !fx->drop_steps; k++) {
		apply_step(&fx->pending_steps[k]);
		reconcile_on_step_done(&fx->r, fx->r.round, &fx->pending_steps[k], 0, "");
	}
	for (i = 0; i < SHARDS && !fx->standbys_stalled; i++)
		for (k = 0; k < fx->shard[i].n; k++)
			if (!fx->shard[i].member[k].ready)
				fx->shard[i].member[k].ready = true;
}

static void run_for(uint64_t ms)
{
	uint64_t end = fx->now_ms + ms;

	while (fx->now_ms < end) {
		fx->now_ms += 100;
		reconcile_tick(&fx->r, fx->now_ms, true, &fx->t, fx->up, fx->ineligible);
		complete_requests();
	}
}

static void set_node(uint16_t id, enum node_state s)
{
	struct node_row *m = &fx->t.rows[id];

	*m = (struct node_row){
		.id = id, .state = s, .version = ++fx->t.epoch, .replaced = m->replaced
	};
	m->disk_id[0] = 1;
	if (s != NODE_STATE_GONE)
		node_set_add(&fx->up, id);
	else
		node_set_remove(&fx->up, id);
}

/* Creates a cluster of bootstrap nodes, each with a replica of every shard. */
static void bootstrap(unsigned n_nodes, struct reconcile_config cfg)
{
	unsigned id, i;

	memset(&fx->r, 0, sizeof fx->r);
	reconcile_init(&fx->r, SHARDS, &cfg, &ops, NULL);
	for (id = 1; id <= n_nodes; id++) {
		set_node((uint16_t)id, NODE_STATE_ACTIVE);
		fx->t.bootstrap_nodes |= 1ull << id;
		for (i = 0; i < SHARDS; i++) {
			struct shard_report *p = &fx->shard[i];

			p->known = true;
			p->leader = (uint16_t)(1 + i % n_nodes);
			p->member[p->n].id = (uint16_t)id;
			p->member[p->n].voter = p->member[p->n].ready = true;
			p->n++;
		}
	}
}

static const struct reconcile_config auto_config = { .automatic = true };

static int setup(void **state)
{
	(void)state;
	log_set_sink(no_log, NULL);
	fx = calloc(1, sizeof *fx);
	assert_non_null(fx);
	fx->now_ms = 1000;
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	free(fx);
	return 0;
}

static unsigned replicas_on(uint16_t id)
{
	unsigned n = 0;
	uint32_t i;

	for (i = 0; i < SHARDS; i++)
		n += has_replica(i, id);
	return n;
}

static unsigned led_by(uint16_t id)
{
	unsigned n = 0;
	uint32_t i;

	for (i = 0; i < SHARDS; i++)
		n += fx->shard[i].leader == id;
	return n;
}

static void assert_voters_per_shard(unsigned want)
{
	uint32_t i;

	for (i = 0; i < SHARDS; i++) {
		assert_int_equal(fx->shard[i].n, want);
		assert_int_equal(voters(i), want);
	}
}

static void test_balanced_cluster_needs_no_steps(void **state)
{
	(void)state;
	bootstrap(3, auto_config);
	run_for(60000);
	assert_in_range(fx->report_requests, SHARDS, 13 * SHARDS);
	assert_int_equal(fx->steps, 0);
}

/* A bootstrap node reports a lost replica. Only that replica is recreated, with or without
 * automatic balancing. */
static void test_lost_replica_is_recreated(void **state)
{
	struct reconcile_config manual_config = { .replicas = 3 };
	unsigned i;

	(void)state;
	for (i = 0; i < 2; i++) {
		memset(fx, 0, sizeof *fx);
		fx->now_ms = 1000;
		bootstrap(3, i ? manual_config : auto_config);
		run_for(10000);
		fx->missing[4] |= 1ull << (fx->shard[4].leader == 2 ? 3 : 2);
		run_for(12000);
		assert_int_equal(fx->steps, 3); /* REMOVE, ADD, PROMOTE */
		assert_voters_per_shard(3);
		/* If two replicas are lost, the shard has no leader, so no step is possible. */
		fx->shard[5].known = false;
		fx->missing[5] |= 1ull << 2 | 1ull << 3;
		run_for(60000);
		assert_int_equal(fx->steps, 3);
	}
}

static void test_only_the_controller_reconciles(void **state)
{
	unsigned i;

	(void)state;
	bootstrap(1, auto_config);
	set_node(2, NODE_STATE_ACTIVE);
	for (i = 0; i < 100; i++)
		reconcile_tick(&fx->r, 1000 + 100 * i, false, &fx->t, fx->up, fx->ineligible);
	assert_int_equal(fx->report_requests, 0);
}

/* Grows a cluster from one node to three and five, replaces a dead node, drains a node, and shrinks
 * back to three. */
static void test_cluster_grows_and_shrinks(void **state)
{
	uint16_t id;

	(void)state;
	bootstrap(1, auto_config);
	set_node(2, NODE_STATE_ACTIVE);
	set_node(3, NODE_STATE_ACTIVE);
	run_for(120000);
	assert_voters_per_shard(3);
	for (id = 1; id <= 3; id++)
		assert_in_range(led_by(id), 3, 5);
	set_node(4, NODE_STATE_ACTIVE);
	set_node(5, NODE_STATE_ACTIVE);
	run_for(300000);
	assert_voters_per_shard(3);
	for (id = 1; id <= 5; id++)
		assert_in_range(replicas_on(id), 6, 9);
	set_node(2, NODE_STATE_GONE);
	run_for(300000);
	assert_voters_per_shard(3);
	assert_int_equal(replicas_on(2), 0);
	set_node(6, NODE_STATE_ACTIVE);
	run_for(300000);
	assert_in_range(replicas_on(6), 5, 9);
	set_node(3, NODE_STATE_DRAINING);
	run_for(60000);
	assert_int_equal(led_by(3), 0);
	set_node(3, NODE_STATE_ACTIVE);
	set_node(4, NODE_STATE_LEAVING);
	set_node(5, NODE_STATE_LEAVING);
	run_for(300000);
	assert_voters_per_shard(3);
	assert_int_equal(replicas_on(4) + replicas_on(5), 0);
	assert_int_equal(replicas_on(1), SHARDS);
	id = (uint16_t)fx->steps;
	run_for(60000);
	assert_int_equal((uint16_t)fx->steps, id); /* no further steps */
}

static void test_cluster_shrinks_to_one_node(void **state)
{
	unsigned i, n_single_voter = 0;

	(void)state;
	bootstrap(2, auto_config);
	set_node(2, NODE_STATE_LEAVING);
	run_for(60000);
	assert_voters_per_shard(1);
	for (i = 0; i < SHARDS; i++)
		n_single_voter += fx->allow_single_voter[i];
	assert_true(n_single_voter > 0);
	assert_int_equal(led_by(1), SHARDS);
}

static void test_replaced_disk_gets_new_replicas(void **state)
{
	uint32_t i;

	(void)state;
	bootstrap(3, auto_config);
	for (i = 0; i < SHARDS; i++)
		if (fx->shard[i].leader == 3)
			fx->shard[i].leader = 1;
	fx->t.rows[3].replaced = true;
	fx->t.epoch++;
	for (i = 0; i < SHARDS; i++)
		fx->missing[i] = 1ull << 3;
	run_for(1500); /* all lost replicas are removed at once, but at most four are added */
	assert_in_range(replicas_on(3), 0, 4);
	assert_true(fx->steps >= SHARDS);
	run_for(120000);
	assert_voters_per_shard(3);
	assert_int_equal(replicas_on(3), SHARDS);
}

static void test_stalled_standby_is_recreated(void **state)
{
	(void)state;
	bootstrap(1, auto_config);
	fx->standbys_stalled = true;
	set_node(2, NODE_STATE_ACTIVE);
	run_for(RECONCILE_STALL_MS - 60000);
	assert_true(replicas_on(2) > 0);
	assert_int_equal(fx->r.plan.n, 0); /* still waiting for the standbys */
	run_for(120000);
	assert_true(fx->steps > 4); /* the standbys were removed and added again */
	fx->standbys_stalled = false;
	run_for(120000);
	assert_voters_per_shard(2);
}

static void test_failed_promotion_is_undone(void **state)
{
	enum { DOWN, LEAVING, GONE, WIPED, STALLED, CAUSES };

	(void)state;
	for (int cause = 0; cause < CAUSES; cause++) {
		*fx = (struct fixture){ .now_ms = 1000 };
		bootstrap(3, auto_config);
		fx->shard[0].busy = true;
		/* Time as a standby does not count towards the deadline of the promotion. */
		fx->shard[0].member[2].voter = fx->shard[0].member[2].ready = false;
		fx->standbys_stalled = true;
		run_for(RECONCILE_STALL_MS);
		fx->shard[0].member[2].voter = fx->shard[0].member[2].ready = true;
		fx->shard[0].unconfirmed_voter = 3;
		run_for(2 * RECONCILE_DOWN_MS);
		assert_int_equal(fx->steps, 0);
		if (cause == DOWN)
			node_set_remove(&fx->up, 3);
		else if (cause == STALLED)
			run_for(RECONCILE_STALL_MS);
		else if (cause == WIPED)
			fx->missing[0] = 1 << 3;
		else
			set_node(3, cause == GONE ? NODE_STATE_GONE : NODE_STATE_LEAVING);
		run_for(2 * RECONCILE_DOWN_MS);
		assert_false(has_replica(0, 3));
		assert_int_equal(voters(0), 2);
	}
}

static void test_missing_responses_do_not_block_progress(void **state)
{
	(void)state;
	bootstrap(1, auto_config);
	fx->no_report[5] = true;
	set_node(2, NODE_STATE_ACTIVE);
	run_for(200000);
	assert_int_equal(replicas_on(2), SHARDS - 1);
	fx->no_report[5] = false;
	fx->drop_steps = true;
	run_for(RECONCILE_STEPS_MS);
	fx->drop_steps = false;
	run_for(2 * RECONCILE_STEPS_MS);
	assert_voters_per_shard(2);
}

static void test_manual_mode_does_only_required_moves(void **state)
{
	struct reconcile_config cfg = { .replicas = 3 };
	uint32_t i;

	(void)state;
	bootstrap(3, cfg);
	for (i = 0; i < SHARDS; i++)
		fx->shard[i].leader = 1;
	set_node(4, NODE_STATE_ACTIVE);
	run_for(60000);
	assert_int_equal(replicas_on(4), 0);
	assert_int_equal(led_by(1), SHARDS);
	/* Replicas still move off a leaving node. */
	set_node(2, NODE_STATE_LEAVING);
	run_for(200000);
	assert_int_equal(replicas_on(4), SHARDS);
	assert_int_equal(replicas_on(2), 0);
}

static void test_standbys_survive_short_outage(void **state)
{
	(void)state;
	bootstrap(3, auto_config);
	set_node(4, NODE_STATE_ACTIVE);
	fx->standbys_stalled = true;
	run_for(20000);
	assert_true(replicas_on(4) > 0);
	node_set_remove(&fx->up, 4); /* node 4 goes down */
	run_for(RECONCILE_DOWN_MS - 1000);
	assert_true(replicas_on(4) > 0);
	run_for(20000);
	assert_int_equal(replicas_on(4), 0);
}

/* A node with a full disk keeps its replicas, but gets no leaderships and no new replicas. */
static void test_ineligible_node_gets_no_new_work(void **state)
{
	(void)state;
	bootstrap(3, auto_config);
	set_node(4, NODE_STATE_ACTIVE);
	fx->ineligible = node_set_from_mask(1ull << 4 | 1ull << 2);
	run_for(120000);
	assert_int_equal(replicas_on(4), 0);
	assert_int_equal(replicas_on(2), SHARDS);
	assert_int_equal(led_by(2), 0);
	fx->ineligible = node_set_from_mask(0);
	run_for(300000);
	assert_in_range(replicas_on(4), 8, 9);
	assert_in_range(led_by(2), 2, 4);
}

static unsigned n_planned;
static void count_step(void *arg, const struct placement_step *s)
{
	(void)arg;
	(void)s;
	n_planned++;
}

static void test_dry_run_lists_all_steps(void **state)
{
	static struct placement_shard shards[SHARDS];
	struct placement_cluster view = { .shard = shards, .n_shards = SHARDS };
	struct placement_plan last;
	unsigned n;
	uint32_t i;

	(void)state;
	bootstrap(3, auto_config);
	set_node(4, NODE_STATE_ACTIVE);
	set_node(2, NODE_STATE_LEAVING);
	for (i = 0; i < SHARDS; i++)
		assert_true(reconcile_shard(&shards[i], &fx->shard[i]));
	reconcile_nodes(&view, &fx->t, fx->up, (struct node_set){ 0 }, 0);
	n_planned = 0;
	n = reconcile_dry_run(&view, RECONCILE_ALL, count_step, NULL, &last);
	assert_int_equal(n, n_planned);
	/* Each shard needs an add, a promotion and a removal, and some need transfers. */
	assert_in_range(n_planned, 3 * SHARDS, 5 * SHARDS);
	assert_int_equal(last.n_stuck, 0);
	assert_int_equal(placement_count_replicas(&view, 2), 0);
	assert_int_equal(placement_count_replicas(&view, 4), SHARDS);
}

/* A dry run includes the remaining steps of moves whose standbys are still catching up. Otherwise
 * a caller that waits for an empty plan would finish too early. */
static void test_dry_run_includes_moves_in_progress(void **state)
{
	static struct placement_shard shards[SHARDS];
	struct placement_cluster view = { .shard = shards, .n_shards = SHARDS };
	struct placement_plan last;
	unsigned standbys = 0, k;
	uint32_t i;

	(void)state;
	bootstrap(3, auto_config);
	set_node(4, NODE_STATE_ACTIVE);
	set_node(2, NODE_STATE_LEAVING);
	fx->standbys_stalled = true;
	run_for(20000);
	for (i = 0; i < SHARDS; i++) {
		assert_true(reconcile_shard(&shards[i], &fx->shard[i]));
		for (k = 0; k < shards[i].n; k++)
			standbys += !shards[i].replica[k].voter && !shards[i].replica[k].ready;
	}
	assert_true(standbys > 0);
	/* Keep only the shards that are moving, as if they were the last ones. */
	for (i = 0, k = 0; i < SHARDS; i++)
		if (shards[i].n == 4)
			shards[k++] = shards[i];
	view.n_shards = k;
	reconcile_nodes(&view, &fx->t, fx->up, (struct node_set){ 0 }, 0);
	/* Each needs a promotion and a removal. */
	assert_true(reconcile_dry_run(&view, RECONCILE_ALL, NULL, NULL, &last) >= 2 * k);
	assert_int_equal(last.n_stuck, 0);
}

static void test_replication_factor_follows_node_count(void **state)
{
	(void)state;
	bootstrap(1, auto_config);
	assert_int_equal(reconcile_factor(&fx->t, 0), 1);
	set_node(2, NODE_STATE_ACTIVE);
	assert_int_equal(reconcile_factor(&fx->t, 0), 2);
	set_node(3, NODE_STATE_DRAINING);
	set_node(4, NODE_STATE_ACTIVE);
	assert_int_equal(reconcile_factor(&fx->t, 0), 3);
	assert_int_equal(reconcile_factor(&fx->t, 5), 4);
	set_node(4, NODE_STATE_LEAVING);
	assert_int_equal(reconcile_factor(&fx->t, 5), 3);
	fx->t.bootstrap_nodes = 0x3e;
	set_node(4, NODE_STATE_ACTIVE);
	set_node(5, NODE_STATE_ACTIVE);
	assert_int_equal(reconcile_factor(&fx->t, 0), 5);
}

/* ---- Operator requests ---- */

static void build_view(struct placement_cluster *view, struct placement_shard *shards)
{
	uint32_t i;

	*view = (struct placement_cluster){ .shard = shards, .n_shards = SHARDS };
	for (i = 0; i < SHARDS; i++)
		reconcile_shard(&shards[i], &fx->shard[i]);
	reconcile_nodes(view, &fx->t, fx->up, fx->ineligible, fx->r.cfg.replicas);
}

static int validate_move(uint32_t shard, uint16_t from, uint16_t to, struct err *e)
{
	static struct placement_shard shards[SHARDS];
	struct placement_cluster view;
	unsigned n;

	build_view(&view, shards);
	memset(e, 0, sizeof *e);
	return reconcile_validate_move(&view,
				       fx->r.cfg.automatic ? RECONCILE_ALL : RECONCILE_REQUIRED,
				       shard, from, to, NULL, NULL, &n, e);
}

/* Returns a shard that has a replica on `from` and none on `to`. */
static uint32_t movable_shard(uint16_t from, uint16_t to)
{
	uint32_t i;

	for (i = 0; i < SHARDS; i++)
		if (has_replica(i, from) && !has_replica(i, to))
			return i;
	fail_msg("no such shard");
	return 0;
}

/* Grows a cluster to four nodes, and requests a move from node 2 to node 4. Returns its shard. */
static uint32_t request_move(void)
{
	struct err e;
	uint32_t s;

	bootstrap(3, auto_config);
	set_node(4, NODE_STATE_ACTIVE);
	run_for(300000);
	s = movable_shard(2, 4);
	assert_int_equal(validate_move(s, 2, 4, &e), 0);
	fx->t.moves[s] = (struct replica_move){ (uint16_t)s, 2, 4, ++fx->t.epoch };
	return s;
}

static void assert_move_lasts(uint32_t s)
{
	assert_true(has_replica(s, 4) && !has_replica(s, 2) && voters(s) == 3);
	/* Balancing moves other shards instead of undoing the request. */
	run_for(600000);
	assert_voters_per_shard(3);
	assert_true(has_replica(s, 4) && !has_replica(s, 2));
	assert_in_range(replicas_on(2), 8, 10);
	assert_int_equal(fx->t.moves[s].version, 0);
}

static void test_requested_move_is_not_undone(void **state)
{
	uint32_t s = request_move();

	(void)state;
	run_for(20000);
	assert_move_lasts(s);
}

static void test_next_move_replaces_a_complete_one(void **state)
{
	uint32_t s = request_move();

	(void)state;
	for (unsigned i = 0; i < 200 && has_replica(s, 2); i++)
		run_for(100);
	fx->t.moves[s] = (struct replica_move){ (uint16_t)s, 1, 2, ++fx->t.epoch };
	run_for(20000);
	assert_true(has_replica(s, 4) && has_replica(s, 2) && !has_replica(s, 1));
}

static void test_move_survives_a_new_controller_after_each_step(void **state)
{
	uint32_t s = request_move();

	(void)state;
	fx->shard[s].leader = 2;
	for (unsigned i = 0; i < 20; i++) {
		memset(&fx->r, 0, sizeof fx->r);
		reconcile_init(&fx->r, SHARDS, &auto_config, &ops, NULL);
		run_for(500);
	}
	assert_move_lasts(s);
}

static void test_invalid_moves_are_rejected(void **state)
{
	struct err e = { 0 };
	uint32_t s;

	(void)state;
	bootstrap(3, auto_config);
	set_node(4, NODE_STATE_ACTIVE);
	run_for(300000);
	s = movable_shard(2, 4);
	assert_int_equal(validate_move(SHARDS, 2, 4, &e), ERR_NOT_FOUND);
	assert_int_equal(validate_move(s, 2, 9, &e), ERR_NOT_FOUND);
	assert_non_null(strstr(e.msg, "no node 9"));
	assert_int_equal(validate_move(s, 4, 2, &e), ERR_NOT_FOUND);
	assert_non_null(strstr(e.msg, "node 4 has no replica"));
	assert_int_equal(validate_move(s, 1, 2, &e), ERR_EXISTS);
	fx->shard[s].busy = true;
	assert_int_equal(validate_move(s, 2, 4, &e), ERR_BUSY);
	fx->shard[s].busy = false;
	node_set_remove(&fx->up, 4);
	assert_int_equal(validate_move(s, 2, 4, &e), ERR_UNAVAILABLE);
	assert_non_null(strstr(e.msg, "down"));
	node_set_add(&fx->up, 4);
	fx->t.rows[4].state = NODE_STATE_CORDONED;
	assert_int_equal(validate_move(s, 2, 4, &e), ERR_UNAVAILABLE);
	assert_non_null(strstr(e.msg, "cordoned"));
	fx->t.rows[4].state = NODE_STATE_ACTIVE;
	node_set_remove(&fx->up, 1);
	node_set_remove(&fx->up, 3);
	assert_int_equal(validate_move(s, 2, 4, &e), ERR_UNAVAILABLE);
	assert_non_null(strstr(e.msg, "majority"));
	node_set_add(&fx->up, 1);
	node_set_add(&fx->up, 3);
	fx->shard[s].known = false;
	assert_int_equal(validate_move(s, 2, 4, &e), ERR_UNAVAILABLE);
	fx->shard[s].known = true;
	assert_int_equal(validate_move(s, 2, 4, &e), 0);
}

static void set_racks(const char *racks)
{
	for (unsigned i = 0; racks[i]; i++)
		fx->t.rows[i + 1].rack[0] = racks[i];
	fx->t.epoch++;
}

static void assert_one_replica_per_rack(void)
{
	for (const struct shard_report *p = fx->shard; p < fx->shard + SHARDS; p++) {
		unsigned racks = 0;

		for (unsigned k = 0; k < p->n; k++)
			racks |= 1u << (fx->t.rows[p->member[k].id].rack[0] - 'a');
		assert_int_equal(p->n, 3);
		assert_int_equal(racks, 7);
	}
}

static void test_bootstrap_nodes_spread_fewer_replicas_across_changing_racks(void **state)
{
	static const char *const layouts[] = { "aabbcc", "abcabc", "aaaabc" };

	(void)state;
	bootstrap(6, (struct reconcile_config){ .replicas = 3, .automatic = true });
	for (unsigned i = 0; i < sizeof layouts / sizeof layouts[0]; i++) {
		set_racks(layouts[i]);
		run_for(300000);
		assert_one_replica_per_rack();
	}
}

static void test_new_cluster_removes_no_voter_before_all_racks_are_known(void **state)
{
	(void)state;
	bootstrap(9, (struct reconcile_config){ .replicas = 3 });
	set_racks("aaabbbc");
	fx->t.rows[8].disk_id[0] = fx->t.rows[9].disk_id[0] = 0;
	run_for(60000);
	assert_voters_per_shard(9);
	fx->t.rows[8].disk_id[0] = fx->t.rows[9].disk_id[0] = 1;
	set_racks("aaabbbccc");
	run_for(300000);
	assert_one_replica_per_rack();
}

static void test_bootstrap_node_that_is_added_again_does_not_stop_the_controller(void **state)
{
	(void)state;
	bootstrap(5, (struct reconcile_config){ .replicas = 3 });
	set_node(5, NODE_STATE_LEAVING);
	run_for(300000);
	assert_int_equal(replicas_on(5), 0);
	set_node(5, NODE_STATE_NONE);
	set_node(5, NODE_STATE_ACTIVE);
	fx->t.rows[5].disk_id[0] = 0;
	node_set_remove(&fx->up, 5);
	assert_true(reconcile_is_managed(&fx->t, 3));
	run_for(60000);
	assert_voters_per_shard(3);
}

static void test_manual_placement_replaces_a_replica_within_its_rack(void **state)
{
	(void)state;
	bootstrap(3, (struct reconcile_config){ 0 });
	for (uint16_t id = 4; id <= 6; id++)
		set_node(id, NODE_STATE_ACTIVE);
	set_racks("aabbcc");
	run_for(60000);
	assert_int_equal(fx->steps, 0);
	set_racks("abcabc");
	fx->t.rows[2].state = NODE_STATE_LEAVING;
	run_for(300000);
	assert_int_equal(replicas_on(2), 0);
	assert_one_replica_per_rack();
}

/* A move that automatic rack balancing would undo is rejected in advance. */
static void test_move_that_breaks_rack_diversity_is_rejected(void **state)
{
	struct err e = { 0 };
	uint32_t s;

	(void)state;
	bootstrap(3, auto_config);
	fx->t.rows[1].rack[0] = 'a';
	fx->t.rows[2].rack[0] = 'b';
	fx->t.rows[3].rack[0] = 'c';
	set_node(4, NODE_STATE_ACTIVE);
	fx->t.rows[4].rack[0] = 'c';
	run_for(300000);
	for (s = 0; s < SHARDS && !has_replica(s, 3); s++)
		;
	assert_true(!has_replica(s, 4));
	assert_int_equal(validate_move(s, 1, 4, &e), ERR_INVALID);
	assert_non_null(strstr(e.msg, "rack"));
	fx->r.cfg.automatic = false;
	assert_int_equal(validate_move(s, 1, 4, &e), 0);
}

/* Sets a node's state while the target of a move is catching up. Returns the shard. */
static uint32_t change_node_during_move(uint16_t id, enum node_state state)
{
	uint32_t s = request_move();

	fx->standbys_stalled = true;
	run_for(5000);
	assert_true(has_replica(s, 4));
	set_node(id, state);
	fx->standbys_stalled = false;
	run_for(300000);
	assert_voters_per_shard(3);
	assert_int_equal(fx->t.moves[s].version, 0);
	return s;
}

static void test_move_to_leaving_node_is_abandoned(void **state)
{
	(void)state;
	assert_false(has_replica(change_node_during_move(4, NODE_STATE_LEAVING), 4));
}

static void test_move_is_abandoned_if_its_target_replaces_another_replica(void **state)
{
	(void)state;
	assert_true(has_replica(change_node_during_move(1, NODE_STATE_LEAVING), 2));
}

static void test_balance_request_spreads_leaders_once(void **state)
{
	struct reconcile_config cfg = { .replicas = 3 };
	uint32_t i;

	(void)state;
	bootstrap(3, cfg);
	set_node(4, NODE_STATE_CORDONED);
	for (i = 0; i < SHARDS; i++)
		fx->shard[i].leader = 1;
	run_for(30000);
	assert_int_equal(led_by(1), SHARDS);
	reconcile_balance(&fx->r, fx->now_ms);
	run_for(3000);
	assert_int_equal(led_by(1), SHARDS / 3);
	assert_int_equal(led_by(2), SHARDS / 3);
	/* The request applies only once. */
	run_for(10000);
	for (i = 0; i < SHARDS; i++)
		fx->shard[i].leader = 1;
	run_for(30000);
	assert_int_equal(led_by(1), SHARDS);
}

static void test_started_move_to_a_cordoned_node_completes(void **state)
{
	uint32_t s = change_node_during_move(4, NODE_STATE_CORDONED);

	(void)state;
	assert_true(has_replica(s, 4) && !has_replica(s, 2));
}

static void test_move_is_not_undone_when_its_source_returns(void **state)
{
	uint32_t s = request_move();

	(void)state;
	node_set_add(&fx->ineligible, 2);
	run_for(60000);
	node_set_remove(&fx->ineligible, 2);
	assert_move_lasts(s);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(test_balanced_cluster_needs_no_steps),
		T(test_lost_replica_is_recreated),
		T(test_only_the_controller_reconciles),
		T(test_cluster_grows_and_shrinks),
		T(test_cluster_shrinks_to_one_node),
		T(test_replaced_disk_gets_new_replicas),
		T(test_stalled_standby_is_recreated),
		T(test_failed_promotion_is_undone),
		T(test_missing_responses_do_not_block_progress),
		T(test_manual_mode_does_only_required_moves),
		T(test_standbys_survive_short_outage),
		T(test_ineligible_node_gets_no_new_work),
		T(test_dry_run_lists_all_steps),
		T(test_dry_run_includes_moves_in_progress),
		T(test_replication_factor_follows_node_count),
		T(test_requested_move_is_not_undone),
		T(test_move_survives_a_new_controller_after_each_step),
		T(test_move_is_abandoned_if_its_target_replaces_another_replica),
		T(test_invalid_moves_are_rejected),
		T(test_move_that_breaks_rack_diversity_is_rejected),
		T(test_bootstrap_nodes_spread_fewer_replicas_across_changing_racks),
		T(test_new_cluster_removes_no_voter_before_all_racks_are_known),
		T(test_bootstrap_node_that_is_added_again_does_not_stop_the_controller),
		T(test_manual_placement_replaces_a_replica_within_its_rack),
		T(test_move_to_leaving_node_is_abandoned),
		T(test_balance_request_spreads_leaders_once),
		T(test_next_move_replaces_a_complete_one),
		T(test_started_move_to_a_cordoned_node_completes),
		T(test_move_is_not_undone_when_its_source_returns),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
