/* Placement planner. It makes one pass over the shards for each goal listed in placement.h. A
 * shard gets at most one step per plan, so each pass skips the shards that already have one.
 *
 * Convergence: node loads are counted as they will be once all running moves have finished. For
 * a shard with surplus replicas, the replica to remove (the victim) is chosen once and used
 * both for this count and for the removal. The planner starts a move of its own only to vacate
 * a departing node, to improve rack diversity, or to even out two loads that differ by at least
 * the slack (2 or more) without reducing rack diversity. The last kind of move always lowers
 * the sum of the squared loads, so balancing terminates. */
#include "base/assert.h"
#include "consensus/placement/placement.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define VICTIM_ROUNDS 8

struct planner {
	const struct placement_cluster *cluster;
	const struct placement_limits *limits;
	struct placement_plan *out;
	uint16_t rack[NODE_ID_LIMIT]; /* rack of each node, named by its lowest node ID */
	int load[NODE_ID_LIMIT];      /* replicas per node after all moves have finished */
	int leads[NODE_ID_LIMIT];     /* shards led per node after the steps planned so far */
	/* For each shard with surplus replicas, the node to remove first. */
	uint16_t victim[SHARDS_MAX];
	uint16_t
		victims[SHARDS_MAX]; /* all replicas to remove, one bit per position in the shard */
	bool has_step[SHARDS_MAX];
	uint16_t targets[NODE_ID_LIMIT]; /* see rank_targets() */
	unsigned n_targets;
	int max_load;		   /* of the active nodes */
	unsigned moves, transfers; /* running and planned */
};

/* ---- Cluster state ----------------------------------------------------------------------- */

static const struct placement_node *node_of(const struct planner *p, uint16_t id)
{
	AN(id < NODE_ID_LIMIT);
	return &p->cluster->node[id];
}

static bool is_departing(const struct planner *p, uint16_t id)
{
	enum node_state s = node_of(p, id)->state;

	return s == NODE_STATE_LEAVING || s == NODE_STATE_GONE || s == NODE_STATE_NONE;
}

static bool accepts_replicas(const struct planner *p, uint16_t id)
{
	return node_of(p, id)->state == NODE_STATE_ACTIVE && node_of(p, id)->up;
}

static bool may_lead(const struct planner *p, uint16_t id)
{
	enum node_state s = node_of(p, id)->state;

	return s == NODE_STATE_ACTIVE || s == NODE_STATE_CORDONED;
}

static unsigned count_voters(const struct placement_shard *s)
{
	unsigned i, n = 0;

	for (i = 0; i < s->n; i++)
		n += s->replica[i].voter;
	return n;
}

static bool has_standby(const struct placement_shard *s)
{
	return count_voters(s) < s->n;
}

static void number_racks(struct planner *p)
{
	uint16_t i, k;

	for (i = 1; i < NODE_ID_LIMIT; i++) {
		p->rack[i] = i;
		for (k = 1; k < i && node_of(p, i)->rack[0]; k++) {
			if (p->rack[k] == k &&
			    strcmp(node_of(p, k)->rack, node_of(p, i)->rack) == 0) {
				p->rack[i] = k;
				break;
			}
		}
	}
}

/* Counts the replicas in the rack of node `id`, apart from those on `id`, on `except` and on
 * departing nodes. */
static int count_in_rack(const struct planner *p, const struct placement_shard *s, uint16_t id,
			 uint16_t except)
{
	unsigned i;
	int n = 0;

	for (i = 0; i < s->n; i++) {
		uint16_t k = s->replica[i].node;

		n += k != id && k != except && p->rack[k] == p->rack[id] && !is_departing(p, k);
	}
	return n;
}

/* ---- Plan output ------------------------------------------------------------------------- */

static bool plan_is_full(const struct planner *p)
{
	return p->out->n == PLACEMENT_STEPS_MAX;
}

static void add_step(struct planner *p, enum placement_op op, uint32_t shard, uint16_t node,
		     const char *fmt, ...) __attribute__((format(printf, 5, 6)));
static void add_step(struct planner *p, enum placement_op op, uint32_t shard, uint16_t node,
		     const char *fmt, ...)
{
	struct placement_step *s = &p->out->step[p->out->n];
	va_list ap;

	AN(p->out->n < PLACEMENT_STEPS_MAX);
	p->out->n++;
	p->has_step[shard] = true;
	s->op = op;
	s->shard = shard;
	s->node = node;
	s->from = op == PLACEMENT_TRANSFER ? p->cluster->shard[shard].leader : 0;
	va_start(ap, fmt);
	vsnprintf(s->reason, sizeof s->reason, fmt, ap);
	va_end(ap);
}

static void report_stuck(struct planner *p, uint32_t shard, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));
static void report_stuck(struct planner *p, uint32_t shard, const char *fmt, ...)
{
	const unsigned max = sizeof p->out->stuck / sizeof p->out->stuck[0];
	va_list ap;

	if (p->out->n_stuck < max) {
		p->out->stuck[p->out->n_stuck].shard = shard;
		va_start(ap, fmt);
		vsnprintf(p->out->stuck[p->out->n_stuck].reason, PLACEMENT_REASON_MAX, fmt, ap);
		va_end(ap);
	}
	p->out->n_stuck++;
}

/* ---- Choosing surplus replicas ----------------------------------------------------------- */

/* Returns true if `id` is the source of a requested move whose target already has a replica. */
static bool is_move_source(const struct placement_shard *s, uint16_t id)
{
	return id && s->from == id && placement_find_replica(s, s->to) >= 0;
}

/* Returns true if enough other voters are up and caught up to commit the removal and later
 * entries. */
static bool may_remove(const struct planner *p, const struct placement_shard *s, uint16_t id)
{
	unsigned i, n = 0, up = 0;

	for (i = 0; i < s->n; i++) {
		const struct placement_replica *r = &s->replica[i];

		if (!r->voter || r->node == id)
			continue;
		n++;
		up += node_of(p, r->node)->up && r->ready;
	}
	return n >= p->cluster->factor && up >= n / 2 + 1;
}

/* Returns true if the replica on node `a` should be removed before the one on node `b`. */
static bool remove_before(const struct planner *p, const struct placement_shard *s, uint16_t a,
			  uint16_t b)
{
	const int gone_a = node_of(p, a)->state == NODE_STATE_GONE ? 2 : is_departing(p, a);
	const int gone_b = node_of(p, b)->state == NODE_STATE_GONE ? 2 : is_departing(p, b);
	const int rack_a = count_in_rack(p, s, a, 0), rack_b = count_in_rack(p, s, b, 0);

	if (gone_a != gone_b)
		return gone_a > gone_b;
	if (is_move_source(s, a) != is_move_source(s, b))
		return is_move_source(s, a);
	if (rack_a != rack_b)
		return rack_a > rack_b;
	if (p->load[a] != p->load[b])
		return p->load[a] > p->load[b];
	if ((a == s->leader) != (b == s->leader))
		return b == s->leader; /* avoids a leadership transfer */
	return a < b;
}

/* Returns the best replica to remove eventually, whether or not it can be removed now. */
static uint16_t eventual_victim(const struct planner *p, const struct placement_shard *s)
{
	uint16_t best = 0;
	unsigned i;

	for (i = 0; i < s->n; i++)
		if (!best || remove_before(p, s, s->replica[i].node, best))
			best = s->replica[i].node;
	return best;
}

/* Returns the best voter other than `except` that can be removed now, or 0. */
static uint16_t removable_victim(const struct planner *p, const struct placement_shard *s,
				 uint16_t except)
{
	uint16_t best = 0;
	unsigned i;

	for (i = 0; i < s->n; i++) {
		uint16_t id = s->replica[i].node;

		if (id == except || !s->replica[i].voter || !may_remove(p, s, id))
			continue;
		if (!best || remove_before(p, s, id, best))
			best = id;
	}
	return best;
}

/* Chooses the replicas that shard `i` will lose. Returns true if the choice has changed. */
static bool choose_victims(struct planner *p, uint32_t i)
{
	struct placement_shard s = p->cluster->shard[i];
	unsigned previous = p->victims[i], chosen = 0;
	unsigned k;

	if (s.n <= p->cluster->factor)
		return false;
	for (k = 0; k < s.n; k++)
		p->load[s.replica[k].node] += (int)(previous >> k & 1);
	p->victim[i] = 0;
	while (s.n > p->cluster->factor) {
		uint16_t id = eventual_victim(p, &s);

		if (!p->victim[i])
			p->victim[i] = id;
		for (k = 0; k < p->cluster->shard[i].n; k++)
			chosen |= (unsigned)(p->cluster->shard[i].replica[k].node == id) << k;
		p->load[id]--;
		placement_drop_replica(&s, id);
	}
	p->victims[i] = (uint16_t)chosen;
	return chosen != previous;
}

static void compute_loads(struct planner *p)
{
	bool changed = true;
	uint32_t i;
	unsigned k;

	for (i = 0; i < p->cluster->n_shards; i++) {
		const struct placement_shard *s = &p->cluster->shard[i];

		for (k = 0; k < s->n; k++)
			p->load[s->replica[k].node]++;
		p->leads[s->leader]++;
		/* Only shards that are copying data count against moves_max. A shard without a
		 * leader, or one that only awaits a removal, copies nothing. */
		p->moves += s->leader && has_standby(s);
	}
	/* Repeat until the choices are stable. In a single pass, the first shards would see
	 * load that later shards are about to remove. */
	for (k = 0; changed && k < VICTIM_ROUNDS; k++)
		for (i = 0, changed = false; i < p->cluster->n_shards; i++)
			changed |= choose_victims(p, i);
}

/* ---- Leadership -------------------------------------------------------------------------- */

/* Returns the caught-up follower that leads the fewest shards, or 0. It is chosen among the
 * draining nodes if `draining` is true, and otherwise among the nodes that may lead. */
static uint16_t least_loaded_voter(const struct planner *p, const struct placement_shard *s,
				   bool draining)
{
	uint16_t best = 0;
	unsigned i;

	for (i = 0; i < s->n; i++) {
		const struct placement_replica *r = &s->replica[i];
		const struct placement_node *n = node_of(p, r->node);

		if (r->node == s->leader || !r->voter || !r->ready || !n->up ||
		    !(draining ? n->state == NODE_STATE_DRAINING : may_lead(p, r->node)))
			continue;
		if (!best || p->leads[r->node] < p->leads[best])
			best = r->node;
	}
	return best;
}

/* Returns the voter that should take over leadership, or 0. A draining node is a last resort
 * when the leader's node is departing permanently. */
static uint16_t choose_next_leader(const struct planner *p, const struct placement_shard *s)
{
	uint16_t id = least_loaded_voter(p, s, false);

	return id || !is_departing(p, s->leader) ? id : least_loaded_voter(p, s, true);
}

static void count_transfer(struct planner *p, uint32_t shard, uint16_t to)
{
	p->leads[p->cluster->shard[shard].leader]--;
	p->leads[to]++;
	p->transfers++;
}

static bool can_plan_step(const struct planner *p, uint32_t shard)
{
	const struct placement_shard *s = &p->cluster->shard[shard];

	return s->leader && !s->busy && !plan_is_full(p) && !p->has_step[shard];
}

static void evacuate_leaders(struct planner *p)
{
	uint32_t i;

	for (i = 0; i < p->cluster->n_shards; i++) {
		const struct placement_shard *s = &p->cluster->shard[i];
		uint16_t to;

		if (!can_plan_step(p, i) || may_lead(p, s->leader))
			continue;
		to = choose_next_leader(p, s);
		if (!to) {
			report_stuck(p, i,
				     "leader node %u is %s, but no other voter is up, caught up "
				     "and allowed to lead",
				     s->leader, node_state_name(node_of(p, s->leader)->state));
			continue;
		}
		if (p->transfers >= p->limits->transfers_max)
			continue;
		add_step(p, PLACEMENT_TRANSFER, i, to, "leader node %u is %s", s->leader,
			 node_state_name(node_of(p, s->leader)->state));
		count_transfer(p, i, to);
	}
}

static bool balance_one_leader(struct planner *p)
{
	uint32_t i, best_shard = 0;
	int max_gap = 0;
	uint16_t to = 0;

	for (i = 0; i < p->cluster->n_shards; i++) {
		const struct placement_shard *s = &p->cluster->shard[i];
		uint16_t successor;

		if (!can_plan_step(p, i) || has_standby(s))
			continue;
		successor = choose_next_leader(p, s);
		if (successor && p->leads[s->leader] - p->leads[successor] > max_gap) {
			max_gap = p->leads[s->leader] - p->leads[successor];
			to = successor;
			best_shard = i;
		}
	}
	if (!to || max_gap < (int)p->limits->leader_slack)
		return false;
	add_step(p, PLACEMENT_TRANSFER, best_shard, to,
		 "node %u leads %d shards, but node %u only %d",
		 p->cluster->shard[best_shard].leader,
		 p->leads[p->cluster->shard[best_shard].leader], to, p->leads[to]);
	count_transfer(p, best_shard, to);
	return true;
}

static void balance_leaders(struct planner *p)
{
	while (p->transfers < p->limits->transfers_max && !plan_is_full(p) && balance_one_leader(p))
		;
}

/* ---- Finishing running moves ------------------------------------------------------------- */

static void remove_surplus(struct planner *p, uint32_t i)
{
	const struct placement_shard *s = &p->cluster->shard[i];
	uint16_t id = p->victim[i], to;
	int k = placement_find_replica(s, id);

	/* Prefer the chosen victim, because the loads already assume its removal. */
	if (k < 0 || !s->replica[k].voter || !may_remove(p, s, id))
		id = is_move_source(s, id) ? 0 : removable_victim(p, s, 0);
	/* A departing node must be vacated anyway, so a remaining node cannot take its place. */
	if (id && is_departing(p, p->victim[i]) && !is_departing(p, id))
		id = 0;
	/* If the victim leads and no voter can take over, remove another replica, unless the
	 * victim's node must be vacated. */
	if (id && id == s->leader && !choose_next_leader(p, s) && !is_departing(p, id) &&
	    !is_move_source(s, id) && removable_victim(p, s, id))
		id = removable_victim(p, s, id);
	if (!id) {
		report_stuck(p, i, "cannot remove a voter: too few voters are up and caught up");
		return;
	}
	if (id != s->leader) {
		add_step(p, PLACEMENT_REMOVE, i, id,
			 is_departing(p, id) ?
				 "%u voters exceed the target of %u, and node %u is %s" :
			 is_move_source(s, id) ?
				 "%u voters exceed the target of %u, and a move from node "
				 "%u (%s) was requested" :
				 "%u voters exceed the target of %u, and node %u (%s) or "
				 "its rack has the most replicas",
			 count_voters(s), p->cluster->factor, id,
			 node_state_name(node_of(p, id)->state));
		return;
	}
	to = choose_next_leader(p, s);
	if (!to) {
		report_stuck(p, i,
			     "cannot remove the leader on node %u: no other voter can take over",
			     id);
		return;
	}
	if (p->transfers >= p->limits->transfers_max)
		return;
	add_step(p, PLACEMENT_TRANSFER, i, to,
		 "the leader's replica on node %u is about to be removed", id);
	count_transfer(p, i, to);
}

static void finish_standby(struct planner *p, uint32_t i)
{
	const struct placement_shard *s = &p->cluster->shard[i];
	unsigned k;

	for (k = 0; k < s->n; k++) {
		const struct placement_replica *r = &s->replica[k];

		if (r->voter)
			continue;
		if (count_voters(s) > p->cluster->factor) /* the standby is no longer needed */
			add_step(p, PLACEMENT_REMOVE, i, r->node,
				 "%u voters exceed the target of %u, so no standby is needed",
				 count_voters(s), p->cluster->factor);
		else if (is_departing(p, r->node) || !node_of(p, r->node)->up)
			add_step(p, PLACEMENT_REMOVE, i, r->node, "the standby's node %u is %s",
				 r->node,
				 is_departing(p, r->node) ?
					 node_state_name(node_of(p, r->node)->state) :
					 "down");
		else if (r->ready)
			add_step(p, PLACEMENT_PROMOTE, i, r->node,
				 "the standby on node %u has caught up", r->node);
		else
			continue;
		return;
	}
}

static void finish_moves(struct planner *p)
{
	uint32_t i;

	for (i = 0; i < p->cluster->n_shards; i++) {
		const struct placement_shard *s = &p->cluster->shard[i];

		if (!can_plan_step(p, i))
			continue;
		if (has_standby(s))
			finish_standby(p, i);
		else if (count_voters(s) > p->cluster->factor)
			remove_surplus(p, i);
	}
}

/* ---- Starting new moves ------------------------------------------------------------------ */

static int compare_keys(const void *a, const void *b)
{
	return *(const int *)a - *(const int *)b;
}

/* Lists the nodes that accept replicas by ascending load. A shard cannot occupy all of the first
 * PLACEMENT_REPLICAS_MAX + 1 nodes of a rack, so the rack's other nodes are left out. The cost of
 * finding a shard's target therefore does not depend on the size of the cluster. */
static void rank_targets(struct planner *p)
{
	uint16_t in_rack[NODE_ID_LIMIT] = { 0 };
	int keys[NODE_ID_LIMIT];
	unsigned n = 0;

	p->max_load = 0;
	for (uint16_t id = 1; id < NODE_ID_LIMIT; id++) {
		if (node_of(p, id)->state != NODE_STATE_ACTIVE)
			continue;
		if (p->load[id] > p->max_load)
			p->max_load = p->load[id];
		if (accepts_replicas(p, id))
			keys[n++] = p->load[id] * NODE_ID_LIMIT + id;
	}
	qsort(keys, n, sizeof *keys, compare_keys);
	p->n_targets = 0;
	for (unsigned i = 0; i < n; i++) {
		uint16_t id = (uint16_t)((unsigned)keys[i] % NODE_ID_LIMIT);

		if (in_rack[p->rack[id]]++ <= PLACEMENT_REPLICAS_MAX)
			p->targets[p->n_targets++] = id;
	}
}

/* Returns the least loaded node among those whose racks have the fewest replicas of `s`, not
 * counting the one on `replaced`. Returns 0 if no node can take a replica. */
static uint16_t least_loaded_target(const struct planner *p, const struct placement_shard *s,
				    uint16_t replaced)
{
	int fewest = PLACEMENT_REPLICAS_MAX + 1;
	uint16_t best = 0;

	for (unsigned i = 0; i < p->n_targets && fewest; i++) {
		uint16_t id = p->targets[i];
		int in_rack;

		if (p->rack[id] == p->rack[best] || placement_find_replica(s, id) >= 0)
			continue;
		in_rack = count_in_rack(p, s, id, replaced);
		if (in_rack < fewest) {
			fewest = in_rack;
			best = id;
		}
	}
	return best;
}

/* Returns the best node for a new replica of `s`, or 0 if there is none. `replaced` is the node
 * whose replica it replaces, or 0 for an additional replica. */
static uint16_t choose_target(const struct planner *p, const struct placement_shard *s,
			      uint16_t replaced)
{
	uint16_t successor = replaced ? node_of(p, replaced)->successor : 0;

	if (replaced && s->from == replaced && accepts_replicas(p, s->to) &&
	    placement_find_replica(s, s->to) < 0)
		return s->to;
	if (successor && successor < NODE_ID_LIMIT && accepts_replicas(p, successor) &&
	    placement_find_replica(s, successor) < 0)
		return successor;
	return least_loaded_target(p, s, replaced);
}

/* Returns true if the shard has no change in progress, so that a move may start. */
static bool can_start_move(const struct planner *p, uint32_t i)
{
	const struct placement_shard *s = &p->cluster->shard[i];

	return can_plan_step(p, i) && !has_standby(s) && count_voters(s) <= p->cluster->factor;
}

static uint16_t find_departing(const struct planner *p, const struct placement_shard *s)
{
	uint16_t best = 0;
	unsigned i;

	for (i = 0; i < s->n; i++) {
		uint16_t id = s->replica[i].node;

		if (is_departing(p, id) && (!best || remove_before(p, s, id, best)))
			best = id;
	}
	return best;
}

static unsigned count_reachable_voters(const struct planner *p, const struct placement_shard *s)
{
	unsigned i, n = 0;

	for (i = 0; i < s->n; i++)
		n += s->replica[i].voter && node_of(p, s->replica[i].node)->up;
	return n;
}

/* Accounts for the effect that a new move will have on the loads. */
static void count_move(struct planner *p, uint16_t to, uint16_t replaced)
{
	p->moves++;
	p->load[to]++;
	if (replaced)
		p->load[replaced]--;
	rank_targets(p);
}

/* Adds missing replicas and replaces those on departing nodes, starting with the shards that
 * have the fewest reachable voters. */
static void restore_replication(struct planner *p)
{
	unsigned up;
	uint32_t i;

	for (up = 0; up <= p->cluster->factor; up++) {
		for (i = 0; i < p->cluster->n_shards; i++) {
			const struct placement_shard *s = &p->cluster->shard[i];
			unsigned n = count_voters(s);
			uint16_t departing, to;

			if (count_reachable_voters(p, s) != up || !can_start_move(p, i))
				continue;
			departing = find_departing(p, s);
			if (n >= p->cluster->factor && !departing)
				continue;
			to = choose_target(p, s, departing);
			if (!to) {
				if (departing)
					report_stuck(p, i,
						     "no node can replace node %u, which is %s",
						     departing,
						     node_state_name(node_of(p, departing)->state));
				else
					report_stuck(p, i,
						     "only %u voters; no node can take another", n);
				continue;
			}
			if (p->moves >= p->limits->moves_max)
				continue;
			if (departing)
				add_step(p, PLACEMENT_ADD, i, to,
					 "replaces the replica on node %u, which is %s", departing,
					 node_state_name(node_of(p, departing)->state));
			else
				add_step(p, PLACEMENT_ADD, i, to,
					 "the shard has only %u of %u voters", n,
					 p->cluster->factor);
			/* If the shard is also short of voters, the departing replica stays
			 * until a later step has restored the voter count. */
			count_move(p, to, n >= p->cluster->factor ? departing : 0);
		}
	}
}

/* Starts the moves that an operator requested. Victim selection completes them later. */
static void start_requested_moves(struct planner *p)
{
	uint32_t i;

	for (i = 0; i < p->cluster->n_shards; i++) {
		const struct placement_shard *s = &p->cluster->shard[i];

		if (!s->from || placement_find_replica(s, s->from) < 0 ||
		    placement_find_replica(s, s->to) >= 0 || !can_start_move(p, i))
			continue;
		if (!accepts_replicas(p, s->to)) {
			report_stuck(
				p, i, "cannot move the replica to node %u: the node is %s", s->to,
				node_of(p, s->to)->up ? node_state_name(node_of(p, s->to)->state) :
							"down");
			continue;
		}
		if (p->moves >= p->limits->moves_max)
			continue;
		add_step(p, PLACEMENT_ADD, i, s->to, "requested move from node %u", s->from);
		count_move(p, s->to, s->from);
	}
}

struct move {
	uint32_t shard;
	uint16_t from, to;
	int rack_gain, load_gap; /* gain in rack diversity; load difference of the nodes */
};

static bool is_better_move(const struct move *a, const struct move *b)
{
	return a->rack_gain != b->rack_gain ? a->rack_gain > b->rack_gain :
					      a->load_gap > b->load_gap;
}

static void find_best_move(const struct planner *p, uint32_t i, struct move *best)
{
	const struct placement_shard *s = &p->cluster->shard[i];
	unsigned k;

	for (k = 0; k < s->n; k++) {
		struct move m = { .shard = i, .from = s->replica[k].node };
		int previous = count_in_rack(p, s, m.from, 0);

		/* Only active nodes give up replicas for balancing. */
		if (node_of(p, m.from)->state != NODE_STATE_ACTIVE)
			continue;
		m.to = least_loaded_target(p, s, m.from);
		if (!m.to)
			return;
		m.rack_gain = previous - count_in_rack(p, s, m.to, m.from);
		m.load_gap = p->load[m.from] - p->load[m.to];
		if ((m.rack_gain > 0 ||
		     (m.rack_gain == 0 && m.load_gap >= (int)p->limits->replica_slack)) &&
		    (!best->to || is_better_move(&m, best)))
			*best = m;
	}
}

static void balance_replicas(struct planner *p)
{
	/* No move is better than this, so the search ends when it finds one as good. */
	struct move bound = { .rack_gain = PLACEMENT_REPLICAS_MAX };

	while (p->moves < p->limits->moves_max && !plan_is_full(p) && p->n_targets) {
		struct move best = { 0 };
		uint32_t i;

		bound.load_gap = p->max_load - p->load[p->targets[0]];
		for (i = 0; i < p->cluster->n_shards && is_better_move(&bound, &best); i++)
			if (can_start_move(p, i) && !p->cluster->shard[i].held &&
			    count_voters(&p->cluster->shard[i]) == p->cluster->factor)
				find_best_move(p, i, &best);
		if (!best.to)
			return;
		bound.rack_gain = best.rack_gain;
		if (best.rack_gain)
			add_step(p, PLACEMENT_ADD, best.shard, best.to,
				 "the replica on node %u shares a rack; the rack of node %u "
				 "has fewer replicas of the shard",
				 best.from, best.to);
		else
			add_step(p, PLACEMENT_ADD, best.shard, best.to,
				 "node %u has %d replicas, but node %u only %d", best.from,
				 p->load[best.from], best.to, p->load[best.to]);
		count_move(p, best.to, best.from);
	}
}

/* ---- Public interface -------------------------------------------------------------------- */

void placement_plan(const struct placement_cluster *cluster, const struct placement_limits *limits,
		    struct placement_plan *out)
{
	struct planner p = { .cluster = cluster, .limits = limits, .out = out };

	AN(cluster->factor >= 1 && cluster->factor < PLACEMENT_REPLICAS_MAX);
	AN(cluster->n_shards <= SHARDS_MAX);
	AN(limits->replica_slack >= 2 && limits->leader_slack >= 2);
	memset(out, 0, sizeof *out);
	number_racks(&p);
	compute_loads(&p);
	rank_targets(&p);
	evacuate_leaders(&p);
	finish_moves(&p);
	restore_replication(&p);
	start_requested_moves(&p);
	if (!limits->keep_replicas)
		balance_replicas(&p);
	balance_leaders(&p);
}
