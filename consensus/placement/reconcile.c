/* The controller's reconciliation loop: it polls the current placement of replicas, plans the next
 * steps toward the desired placement, and executes them. This file also handles an operator's move
 * requests and dry runs. A replica moves by way of a standby (a Raft learner), which is promoted to
 * voter once it has caught up. */
#include "base/assert.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/fsm/fsm.h"
#include "consensus/placement/reconcile.h"
#include "consensus/runtime/subsystem.h"

#include <stdio.h>
#include <string.h>

#define DRY_RUN_ROUNDS_MAX 2000
#define SLACK_UNLIMITED 1000000 /* no imbalance is this large, so balancing is disabled */

/* ---- Planner input ----------------------------------------------------------------------- */

/* In a new or restored cluster, each node registers its disk ID and its rack together. Removing
 * surplus replicas before that could leave a shard's majority in one rack. The table's first
 * changes create the rows, so a later version means that an operator has changed or added one. */
static bool awaits_bootstrap_node(const struct node_table *table)
{
	uint64_t initial_epoch = (uint64_t)__builtin_popcountll(table->bootstrap_nodes);

	for (unsigned id = 1; id <= BOOTSTRAP_ID_MAX; id++)
		if (node_mask_has(table->bootstrap_nodes, id) &&
		    !node_row_has_disk(&table->rows[id]) &&
		    table->rows[id].version <= initial_epoch)
			return true;
	return false;
}

bool reconcile_is_managed(const struct node_table *table, unsigned replicas)
{
	unsigned id;

	if (!replicas)
		replicas = table->original_replicas;
	if (replicas && replicas < (unsigned)__builtin_popcountll(table->bootstrap_nodes) &&
	    !awaits_bootstrap_node(table))
		return true;
	for (id = 1; id < NODE_ID_LIMIT; id++) {
		const struct node_row *m = &table->rows[id];

		if ((m->state != NODE_STATE_NONE) != node_mask_has(table->bootstrap_nodes, id) ||
		    m->state > NODE_STATE_ACTIVE || m->replaced)
			return true;
	}
	return false;
}

/* Returns true if the shard has as many voters as there are bootstrap nodes. */
static bool has_all_voters(const struct node_table *table, const struct shard_report *p)
{
	unsigned i, voters = 0;

	for (i = 0; i < p->n; i++)
		voters += p->member[i].voter;
	return voters == (unsigned)__builtin_popcountll(table->bootstrap_nodes);
}

static bool remains_in_cluster(const struct node_row *m)
{
	return m->state == NODE_STATE_ACTIVE || m->state == NODE_STATE_CORDONED ||
	       m->state == NODE_STATE_DRAINING;
}

unsigned reconcile_factor(const struct node_table *table, unsigned replicas)
{
	unsigned id, n = 0;

	for (id = 1; id < NODE_ID_LIMIT; id++)
		n += remains_in_cluster(&table->rows[id]);
	if (!replicas)
		replicas = node_default_replicas(table->bootstrap_nodes, table->original_replicas);
	if (replicas > n)
		replicas = n;
	if (replicas >= PLACEMENT_REPLICAS_MAX)
		replicas = PLACEMENT_REPLICAS_MAX - 1;
	return replicas ? replicas : 1;
}

struct node_set reconcile_successors(const struct node_table *table)
{
	struct node_set successors = { 0 };

	for (unsigned id = 1; id < NODE_ID_LIMIT; id++)
		if (table->rows[id].successor)
			node_set_add(&successors, table->rows[id].successor);
	return successors;
}

void reconcile_nodes(struct placement_cluster *cluster, const struct node_table *table,
		     struct node_set up, struct node_set ineligible, unsigned replicas)
{
	unsigned id;

	for (id = 1; id < NODE_ID_LIMIT; id++) {
		const struct node_row *m = &table->rows[id];

		cluster->node[id] = (struct placement_node){ .state = m->state,
							     .up = node_set_has(&up, id),
							     .successor = m->successor };
		if (node_set_has(&ineligible, id) && remains_in_cluster(m))
			cluster->node[id].state = NODE_STATE_DRAINING;
		memcpy(cluster->node[id].rack, m->rack, sizeof cluster->node[id].rack);
	}
	cluster->factor = reconcile_factor(table, replicas);
}

bool reconcile_shard(struct placement_shard *out, const struct shard_report *p)
{
	unsigned i;

	memset(out, 0, sizeof *out);
	if (!p->known)
		return false;
	out->leader = p->leader;
	out->busy = p->busy;
	out->n = p->n;
	for (i = 0; i < p->n; i++)
		out->replica[i] = (struct placement_replica){ p->member[i].id, p->member[i].voter,
							      p->member[i].ready };
	return true;
}

static struct placement_limits limits_of(enum reconcile_mode mode)
{
	struct placement_limits limits = placement_default_limits;

	limits.keep_replicas = mode != RECONCILE_ALL;
	if (mode == RECONCILE_REQUIRED)
		limits.leader_slack = SLACK_UNLIMITED;
	return limits;
}

static void mark_caught_up(struct placement_cluster *cluster, uint32_t shard)
{
	struct placement_shard *s = &cluster->shard[shard];
	unsigned k;

	for (k = 0; k < s->n; k++)
		s->replica[k].ready |= cluster->node[s->replica[k].node].up;
}

unsigned reconcile_dry_run(struct placement_cluster *cluster, enum reconcile_mode mode,
			   void (*cb)(void *arg, const struct placement_step *s), void *arg,
			   struct placement_plan *last)
{
	struct placement_limits limits = limits_of(mode);
	unsigned n = 0, round, i;
	uint32_t s;

	/* A dry run copies no data, so it needs no concurrency limits. It treats every
	 * reachable replica as caught up; otherwise it would stop at the first standby. */
	limits.moves_max = SHARDS_MAX;
	limits.transfers_max = PLACEMENT_STEPS_MAX;
	for (s = 0; s < cluster->n_shards; s++) {
		cluster->shard[s].busy = false;
		mark_caught_up(cluster, s);
	}
	for (round = 0; round < DRY_RUN_ROUNDS_MAX; round++) {
		placement_plan(cluster, &limits, last);
		for (i = 0; i < last->n; i++) {
			placement_apply(cluster, &last->step[i]);
			mark_caught_up(cluster, last->step[i].shard);
			if (cb)
				cb(arg, &last->step[i]);
		}
		n += last->n;
		if (!last->n)
			break;
	}
	return n;
}

/* ---- Operator requests ------------------------------------------------------------------- */

static const struct placement_replica *replica_on(const struct placement_shard *s, uint16_t id)
{
	unsigned i;

	for (i = 0; i < s->n; i++)
		if (s->replica[i].node == id)
			return &s->replica[i];
	return NULL;
}

static bool node_exists(const struct placement_cluster *cluster, uint16_t id)
{
	return id && id < NODE_ID_LIMIT && cluster->node[id].state != NODE_STATE_NONE;
}

static int validate_target(const struct placement_cluster *cluster, uint16_t id, struct err *e)
{
	const struct placement_node *n = &cluster->node[id];

	/* A temporarily ineligible node also appears as draining. */
	if (n->state == NODE_STATE_DRAINING)
		return err_set(e, ERR_UNAVAILABLE,
			       "node %u does not accept replicas: it is draining, is shutting "
			       "down, is degraded, or has a full disk",
			       id);
	if (n->state != NODE_STATE_ACTIVE)
		return err_set(e, ERR_UNAVAILABLE, "node %u does not accept replicas: it is %s", id,
			       node_state_name(n->state));
	if (!n->up)
		return err_set(e, ERR_UNAVAILABLE, "node %u is down", id);
	return 0;
}

static int validate_shard(const struct placement_cluster *cluster, uint32_t shard, uint16_t from,
			  uint16_t to, struct err *e)
{
	const struct placement_shard *s = &cluster->shard[shard];
	unsigned i, voters = 0, up = 0;

	if (!s->leader)
		return err_set(e, ERR_UNAVAILABLE, "shard %u has no reachable leader", shard);
	if (!replica_on(s, from))
		return err_set(e, ERR_NOT_FOUND, "node %u has no replica of shard %u", from, shard);
	if (replica_on(s, to))
		return err_set(e, ERR_EXISTS, "node %u already has a replica of shard %u", to,
			       shard);
	for (i = 0; i < s->n; i++) {
		voters += s->replica[i].voter;
		up += s->replica[i].voter && s->replica[i].ready &&
		      cluster->node[s->replica[i].node].up;
	}
	if (s->busy || voters < s->n || voters > cluster->factor)
		return err_set(e, ERR_BUSY, "a membership change of shard %u is in progress",
			       shard);
	/* A majority now implies a majority after `to` is added and after `from` is removed. */
	if (up < voters / 2 + 1)
		return err_set(e, ERR_UNAVAILABLE,
			       "no majority: only %u of the %u voters of shard %u are up "
			       "and caught up",
			       up, voters, shard);
	return 0;
}

int reconcile_validate_move(struct placement_cluster *cluster, enum reconcile_mode mode,
			    uint32_t shard, uint16_t from, uint16_t to,
			    void (*cb)(void *arg, const struct placement_step *s), void *arg,
			    unsigned *n, struct err *e)
{
	struct placement_plan last;
	struct placement_limits limits;
	int rv;

	*n = 0;
	if (shard >= cluster->n_shards)
		return err_set(e, ERR_NOT_FOUND, "the cluster has no shard %u", shard);
	if (!node_exists(cluster, to))
		return err_set(e, ERR_NOT_FOUND, "the cluster has no node %u", to);
	rv = validate_shard(cluster, shard, from, to, e);
	if (!rv)
		rv = validate_target(cluster, to, e);
	if (rv)
		return rv;
	cluster->shard[shard].from = from;
	cluster->shard[shard].to = to;
	cluster->shard[shard].held = true;
	*n = reconcile_dry_run(cluster, mode, cb, arg, &last);
	cluster->shard[shard].held = false;
	cluster->shard[shard].from = cluster->shard[shard].to = 0;
	if (!replica_on(&cluster->shard[shard], to) || replica_on(&cluster->shard[shard], from))
		return err_set(e, ERR_UNAVAILABLE, "the move of shard %u would not complete: %s",
			       shard,
			       last.n_stuck ? last.stuck[0].reason : "other moves take priority");
	limits = limits_of(mode);
	placement_plan(cluster, &limits, &last);
	if (last.n)
		return err_set(e, ERR_INVALID,
			       "automatic placement would undo the move: %s "
			       "(see the setting placement.automatic)",
			       last.step[0].reason);
	return 0;
}

/* Runs before the poll, so that no request is compared with a report that is older than itself. */
static void load_move_requests(struct reconcile *r, uint64_t now_ms, const struct node_table *table)
{
	for (uint32_t shard = 0; shard < r->n_shards; shard++) {
		const struct replica_move *move = &table->moves[shard];
		struct move_request *request = &r->requests[shard];

		if (!move->version) {
			*request = (struct move_request){ 0 };
		} else if (move->version != request->move.version) {
			*request = (struct move_request){ *move, REQUEST_MOVING, now_ms };
			log_event(LOG_INFO, "placement_requested", "op=move shard=%u from=%u to=%u",
				  shard, move->from, move->to);
		} else if (request->phase == REQUEST_CLOSED) {
			r->ops->delete_move(r->arg, move);
		}
	}
}

void reconcile_balance(struct reconcile *r, uint64_t now_ms)
{
	r->balance_ms = now_ms + RECONCILE_BALANCE_MS;
	if (r->state == RECONCILE_IDLE)
		r->due_ms = now_ms;
	log_event(LOG_INFO, "placement_requested", "op=balance shard=0 from=0 to=0");
}

/* Returns why an incomplete move must be abandoned, or NULL. */
static const char *move_obstacle(const struct reconcile *r, const struct move_request *request,
				 uint64_t now_ms, const struct node_table *table)
{
	const struct placement_shard *s = &r->placements[request->move.shard];
	const struct placement_replica *to = replica_on(s, request->move.to);
	const struct node_row *target = &table->rows[request->move.to];

	if (!reconcile_is_managed(table, r->cfg.replicas))
		return "the cluster has returned to its fixed placement";
	/* A target that has its replica would be promoted anyway, in place of an arbitrary one. */
	if (to ? !remains_in_cluster(target) : target->state != NODE_STATE_ACTIVE)
		return "the target node no longer accepts replicas";
	if (to && to->voter && s->n <= r->cluster.factor)
		return "the target node has replaced another replica of the shard";
	if (!to && !replica_on(s, request->move.from))
		return "the replica has moved to another node";
	if (!to && now_ms - request->since_ms >= RECONCILE_REQUEST_MS)
		return "the move could not start before its deadline";
	return NULL;
}

/* Detects the completion or failure of the shard's move request, and passes it to the planner. */
static void update_move_request(struct reconcile *r, uint32_t shard, uint64_t now_ms,
				const struct node_table *table)
{
	struct move_request *request = &r->requests[shard];
	const struct replica_move *move = &request->move;
	struct placement_shard *s = &r->placements[shard];
	const struct placement_replica *to = replica_on(s, move->to);
	const char *obstacle;

	if (request->phase == REQUEST_HELD && now_ms - request->since_ms >= RECONCILE_HOLD_MS)
		request->phase = REQUEST_CLOSED;
	s->held = request->phase != REQUEST_CLOSED;
	if (request->phase != REQUEST_MOVING || !s->leader)
		return;
	if (to && to->voter && !replica_on(s, move->from)) {
		/* Until the removal is committed, a new leader can undo it. */
		if (s->busy)
			return;
		request->phase = REQUEST_HELD;
		request->since_ms = now_ms;
		log_event(LOG_INFO, "placement_done", "shard=%u from=%u to=%u", shard, move->from,
			  move->to);
	} else if ((obstacle = move_obstacle(r, request, now_ms, table))) {
		request->phase = REQUEST_CLOSED;
		log_event(LOG_WARN, "placement_abandoned", "shard=%u from=%u to=%u reason=%s",
			  shard, move->from, move->to, log_quote(obstacle));
	} else {
		s->from = move->from;
		s->to = move->to;
	}
}

/* Ends leader balancing and releases completed moves, once the planner has no steps left. It may
 * still have to rebalance if a shard is changing, or if a move's source takes no replicas. */
static void release_completed_requests(struct reconcile *r)
{
	r->balance_ms = 0;
	for (const struct placement_shard *s = r->placements; s < r->placements + r->n_shards; s++)
		if (!s->leader || s->busy || s->n > r->cluster.factor)
			return;
	for (uint32_t i = 0; i < r->n_shards; i++)
		if (r->requests[i].phase == REQUEST_HELD &&
		    !validate_target(&r->cluster, r->requests[i].move.from, NULL))
			r->requests[i].phase = REQUEST_CLOSED;
}

/* ---- Reconciliation loop ----------------------------------------------------------------- */

void reconcile_init(struct reconcile *r, uint32_t n_shards, const struct reconcile_config *cfg,
		    const struct reconcile_ops *ops, void *arg)
{
	AN(n_shards <= SHARDS_MAX);
	AN(cfg->replicas < PLACEMENT_REPLICAS_MAX);
	r->n_shards = n_shards;
	r->cfg = *cfg;
	r->ops = ops;
	r->arg = arg;
}

static void enter_idle(struct reconcile *r, uint64_t due_ms)
{
	r->state = RECONCILE_IDLE;
	r->waiting = 0;
	r->round++;
	r->due_ms = due_ms;
}

void reconcile_add_shard(struct reconcile *r)
{
	AN(r->n_shards < SHARDS_MAX);
	r->n_shards++;
	if (r->state == RECONCILE_POLL && r->waiting)
		r->waiting++;
}

static void start_poll(struct reconcile *r, uint64_t now_ms, const struct node_table *table)
{
	uint32_t i;

	load_move_requests(r, now_ms, table);
	r->state = RECONCILE_POLL;
	r->round++;
	r->due_ms = now_ms + RECONCILE_POLL_MS;
	r->waiting = r->n_shards;
	memset(r->reports, 0, r->n_shards * sizeof r->reports[0]);
	for (i = 0; i < r->n_shards; i++)
		r->ops->request_report(r->arg, i);
}

void reconcile_on_report(struct reconcile *r, uint32_t round, uint32_t shard,
			 const struct shard_report *p)
{
	if (r->state != RECONCILE_POLL || round != r->round || shard >= r->n_shards)
		return;
	r->reports[shard] = *p;
	r->waiting--;
}

/* Returns true, with its node in *node_id, if the standby of shard `i` has stalled. A voter that
 * has not confirmed its promotion still counts as the standby. */
static bool standby_stalled(struct reconcile *r, uint32_t i, uint64_t now_ms, uint16_t *node_id)
{
	struct reconcile_standby *sb = &r->standby[i];
	const struct shard_report *p = &r->reports[i];
	unsigned k;

	if (!p->known)
		return false;
	for (k = 0; k < p->n; k++) {
		if (p->member[k].voter && p->member[k].id != p->unconfirmed_voter)
			continue;
		if (sb->id != p->member[k].id || sb->match != p->member[k].match ||
		    sb->voter != p->member[k].voter || (p->member[k].ready && !sb->voter)) {
			sb->voter = p->member[k].voter;
			sb->id = p->member[k].id;
			sb->match = p->member[k].match;
			sb->since_ms = now_ms;
		}
		*node_id = sb->id;
		return now_ms - sb->since_ms >= RECONCILE_STALL_MS;
	}
	sb->id = 0;
	return false;
}

/* Returns true if the new voter `id` of shard `i` is not going to confirm its promotion. */
static bool promotion_failed(const struct reconcile *r, uint32_t i, uint16_t id)
{
	const struct placement_node *node = &r->cluster.node[id];

	return !node->up || node->state == NODE_STATE_LEAVING || node->state == NODE_STATE_GONE ||
	       r->ops->replica_missing(r->arg, id, i);
}

/* Plans a removal for a problem that the planner cannot see: a stalled standby, a failed promotion,
 * or a replica that was lost with its disk or journal. Returns false if there is none. */
static bool plan_forced_removal(struct reconcile *r, uint32_t i, uint64_t now_ms,
				struct placement_step *out)
{
	const struct shard_report *p = &r->reports[i];
	uint16_t node_id = 0;
	unsigned k;

	*out = (struct placement_step){ .op = PLACEMENT_REMOVE, .shard = i };
	if (standby_stalled(r, i, now_ms, &node_id) &&
	    (!p->busy || node_id == p->unconfirmed_voter)) {
		out->node = node_id;
		snprintf(out->reason, sizeof out->reason,
			 "the standby on node %u made no progress for %u min", node_id,
			 RECONCILE_STALL_MS / 60000);
		return true;
	}
	if (p->unconfirmed_voter && promotion_failed(r, i, p->unconfirmed_voter)) {
		out->node = p->unconfirmed_voter;
		snprintf(out->reason, sizeof out->reason, "node %u has not confirmed its promotion",
			 out->node);
		return true;
	}
	if (!p->known || p->busy)
		return false;
	for (k = 0; k < p->n; k++) {
		uint16_t id = p->member[k].id;

		/* Ignore `ready`: the leader still has the match index of the lost replica. */
		if (id == p->leader || !r->ops->replica_missing(r->arg, id, i))
			continue;
		out->node = id;
		snprintf(out->reason, sizeof out->reason, "node %u has lost its replica", id);
		return true;
	}
	return false;
}

static void update_cluster_model(struct reconcile *r, uint64_t now_ms,
				 const struct node_table *table, struct node_set up,
				 struct node_set ineligible)
{
	struct node_set seen = { 0 };
	unsigned id;

	for (id = 1; id < NODE_ID_LIMIT; id++)
		if (node_set_has(&up, id) ||
		    (r->up_ms[id] && now_ms - r->up_ms[id] < RECONCILE_DOWN_MS))
			node_set_add(&seen, id);
	r->cluster.shard = r->placements;
	r->cluster.n_shards = r->n_shards;
	reconcile_nodes(&r->cluster, table, seen, ineligible, r->cfg.replicas);
}

static void execute_step(struct reconcile *r, const struct placement_step *s, bool managed)
{
	r->steps++;
	r->waiting++;
	metric_add(M_PLACE_STEPS, 1);
	log_event(LOG_INFO, "placement_step", "op=%s shard=%u node=%u from=%u reason=%s",
		  placement_op_name(s->op), s->shard, s->node, s->from, log_quote(s->reason));
	r->ops->execute_step(r->arg, s, r->cluster.factor == 1 && managed);
}

/* Drops all steps except those that add or promote a replica. */
static void keep_only_additions(struct placement_plan *p)
{
	unsigned i, n = 0;

	for (i = 0; i < p->n; i++)
		if (p->step[i].op == PLACEMENT_ADD || p->step[i].op == PLACEMENT_PROMOTE)
			p->step[n++] = p->step[i];
	p->n = n;
}

static void plan_and_execute(struct reconcile *r, uint64_t now_ms, const struct node_table *table,
			     struct node_set up, struct node_set ineligible)
{
	struct placement_step removals[PLACEMENT_STEPS_MAX];
	struct placement_limits limits;
	bool managed = reconcile_is_managed(table, r->cfg.replicas), degraded = false;
	unsigned n = 0, i;
	uint32_t s;

	update_cluster_model(r, now_ms, table, up, ineligible);
	for (s = 0; s < r->n_shards; s++) {
		reconcile_shard(&r->placements[s], &r->reports[s]);
		update_move_request(r, s, now_ms, table);
		degraded |= r->reports[s].known && !has_all_voters(table, &r->reports[s]);
		if (n < PLACEMENT_STEPS_MAX && plan_forced_removal(r, s, now_ms, &removals[n])) {
			r->placements[s].busy = true;
			n++;
		}
	}
	/* With the bootstrap membership, the only task is to restore lost voters. */
	if (!managed && !degraded && !n) {
		r->plan.n = r->plan.n_stuck = 0;
		metric_set(M_PLACE_STUCK, 0);
		enter_idle(r, now_ms + RECONCILE_IDLE_MS);
		return;
	}
	if (r->balance_ms && now_ms >= r->balance_ms)
		r->balance_ms = 0;
	limits = limits_of(managed && r->cfg.automatic ? RECONCILE_ALL :
			   r->balance_ms	       ? RECONCILE_LEADERS :
							 RECONCILE_REQUIRED);
	if (r->balance_ms)
		limits.transfers_max = RECONCILE_BALANCE_AT_ONCE;
	placement_plan(&r->cluster, &limits, &r->plan);
	if (!managed)
		keep_only_additions(&r->plan);
	metric_set(M_PLACE_STUCK, r->plan.n_stuck);
	if (r->plan.n_stuck)
		log_event(LOG_DEBUG, "placement_stuck", "shards=%u shard=%u reason=%s",
			  r->plan.n_stuck, r->plan.stuck[0].shard,
			  log_quote(r->plan.stuck[0].reason));
	if (!n && !r->plan.n) {
		release_completed_requests(r);
		enter_idle(r, now_ms + RECONCILE_IDLE_MS);
		return;
	}
	r->state = RECONCILE_ACT;
	r->round++;
	r->due_ms = now_ms + RECONCILE_STEPS_MS;
	r->waiting = 0;
	for (i = 0; i < n; i++)
		execute_step(r, &removals[i], managed);
	for (i = 0; i < r->plan.n; i++)
		execute_step(r, &r->plan.step[i], managed);
}

void reconcile_on_step_done(struct reconcile *r, uint32_t round, const struct placement_step *s,
			    int status, const char *reason)
{
	if (status) {
		r->failed++;
		/* ERR_BUSY is normal while the target node creates its empty replica. */
		log_event(status == ERR_BUSY ? LOG_DEBUG : LOG_WARN, "placement_step_failed",
			  "op=%s shard=%u node=%u code=%s reason=%s", placement_op_name(s->op),
			  s->shard, s->node, err_name(status), log_quote(reason));
	}
	if (r->state == RECONCILE_ACT && round == r->round && r->waiting)
		r->waiting--;
}

void reconcile_tick(struct reconcile *r, uint64_t now_ms, bool is_controller,
		    const struct node_table *table, struct node_set up, struct node_set ineligible)
{
	const struct node_set successors = reconcile_successors(table);
	const struct node_set seen = node_set_union(up,
						    node_set_difference(successors, r->successors));

	/* A replacement that has just started may not have reached this node yet. It gets the same
	 * grace period as a node that has just disconnected, before other nodes take its place. */
	FOREACH_NODE(id, &seen)
		r->up_ms[id] = now_ms;
	r->successors = successors;
	if (r->is_controller != is_controller)
		memset(r->requests, 0, r->n_shards * sizeof r->requests[0]);
	r->is_controller = is_controller;
	if (!is_controller || !table->epoch) {
		if (r->state != RECONCILE_IDLE || r->plan.n_stuck) {
			r->plan.n = r->plan.n_stuck = 0;
			metric_set(M_PLACE_STUCK, 0);
		}
		r->balance_ms = 0;
		/* A new controller waits briefly, so that it knows which peers are up. */
		enter_idle(r, now_ms + RECONCILE_ACT_MS);
		return;
	}
	if (!reconcile_is_managed(table, r->cfg.replicas))
		r->balance_ms = 0;
	if (r->epoch != table->epoch && r->state == RECONCILE_IDLE) {
		r->epoch = table->epoch;
		r->due_ms = now_ms;
	}
	switch (r->state) {
	case RECONCILE_IDLE:
		if (now_ms >= r->due_ms)
			start_poll(r, now_ms, table);
		break;
	case RECONCILE_POLL:
		if (!r->waiting || now_ms >= r->due_ms)
			plan_and_execute(r, now_ms, table, up, ineligible);
		break;
	case RECONCILE_ACT:
		if (!r->waiting || now_ms >= r->due_ms)
			enter_idle(r, now_ms + RECONCILE_ACT_MS);
		break;
	}
}
