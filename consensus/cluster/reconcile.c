#include "consensus/cluster/reconcile.h"
#include "base/assert.h"
#include "base/logf.h"
#include "base/metric.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define FORESEE_ROUNDS_MAX 2000

/* ---- the picture ------------------------------------------------------------------ */

bool reconcile_needed(const struct members *t)
{
	unsigned id;

	for (id = 1; id < PLACE_NODES; id++) {
		const struct member *m = &t->m[id];

		if ((m->state != PLACE_NONE) != (t->founders >> id & 1) ||
		    m->state > PLACE_ACTIVE || m->replaced)
			return true;
	}
	return false;
}

/* May shards of founders that are as they began be looked after?  Not before all of them
 * are in the table: it would take the others for surplus. */
static bool all_entered(const struct members *t, const struct shard_picture *p, uint32_t n)
{
	unsigned k;

	for (; n--; p++)
		for (k = 0; p->known && k < p->n; k++)
			if (!(t->founders >> p->member[k].id & 1))
				return false;
	return true;
}

/* All founders are voters of the shard. */
static bool is_whole(const struct members *t, const struct shard_picture *p)
{
	unsigned i, voters = 0;

	for (i = 0; i < p->n; i++)
		voters += p->member[i].voter;
	return voters == (unsigned)__builtin_popcountll(t->founders);
}

static bool stays(const struct member *m)
{
	return m->state == PLACE_ACTIVE || m->state == PLACE_CORDONED || m->state == PLACE_DRAINING;
}

unsigned reconcile_factor(const struct members *t, unsigned replicas)
{
	unsigned founders = (unsigned)__builtin_popcountll(t->founders);
	unsigned id, n = 0;

	for (id = 1; id < PLACE_NODES; id++)
		n += stays(&t->m[id]);
	if (!replicas)
		replicas = founders > 1 ? founders : 3;
	if (replicas > n)
		replicas = n;
	if (replicas >= PLACE_REPLICAS_MAX)
		replicas = PLACE_REPLICAS_MAX - 1;
	return replicas ? replicas : 1;
}

void reconcile_nodes(struct place_world *w, const struct members *t, uint64_t up, uint64_t unfit,
		     unsigned replicas)
{
	unsigned id;

	for (id = 1; id < PLACE_NODES; id++) {
		const struct member *m = &t->m[id];

		w->node[id] = (struct place_node){ .state = m->state,
						   .up = up >> id & 1,
						   .successor = m->successor };
		if (unfit >> id & 1 && stays(m))
			w->node[id].state = PLACE_DRAINING;
		memcpy(w->node[id].rack, m->rack, sizeof w->node[id].rack);
	}
	w->factor = reconcile_factor(t, replicas);
}

bool reconcile_shard(struct place_shard *out, const struct shard_picture *p)
{
	unsigned i;

	memset(out, 0, sizeof *out);
	if (!p->known)
		return false;
	out->leader = p->leader;
	out->busy = p->busy;
	out->n = p->n;
	for (i = 0; i < p->n; i++)
		out->replica[i] = (struct place_replica){ p->member[i].id, p->member[i].voter,
							  p->member[i].ready };
	return true;
}

struct place_limits reconcile_limits(struct place_world *w, enum reconcile_mode mode)
{
	struct place_limits l = place_usual;
	unsigned id;

	if (mode == RECONCILE_ALL)
		return l;
	l.replica_slack = 1000000;
	if (mode == RECONCILE_DEMANDED)
		l.leader_slack = 1000000;
	for (id = 1; id < PLACE_NODES; id++)
		w->node[id].rack[0] = 0;
	return l;
}

static void all_ready(struct place_world *w, uint32_t shard)
{
	struct place_shard *s = &w->shard[shard];
	unsigned k;

	for (k = 0; k < s->n; k++)
		s->replica[k].ready |= w->node[s->replica[k].node].up;
}

unsigned reconcile_foresee(struct place_world *w, enum reconcile_mode mode,
			   void (*cb)(void *arg, const struct place_step *s), void *arg,
			   struct place_plan *last)
{
	struct place_limits l = reconcile_limits(w, mode);
	unsigned n = 0, round, i;
	uint32_t s;

	/* Nothing is on its way here: no need to go slowly.  Who is up has caught up by
	 * then; else a standby that has not would be the end of it, nothing to do. */
	l.moves_max = PLACE_SHARDS_MAX;
	l.transfers_max = PLACE_STEPS_MAX;
	for (s = 0; s < w->n_shards; s++) {
		w->shard[s].busy = false;
		all_ready(w, s);
	}
	for (round = 0; round < FORESEE_ROUNDS_MAX; round++) {
		place_plan(w, &l, last);
		for (i = 0; i < last->n; i++) {
			place_apply(w, &last->step[i]);
			all_ready(w, last->step[i].shard);
			if (cb)
				cb(arg, &last->step[i]);
		}
		n += last->n;
		if (!last->n)
			break;
	}
	return n;
}

/* ---- what operators ask for by name ---------------------------------------------- */

static const struct place_replica *replica_on(const struct place_shard *s, uint8_t id)
{
	unsigned i;

	for (i = 0; i < s->n; i++)
		if (s->replica[i].node == id)
			return &s->replica[i];
	return NULL;
}

static bool is_node(const struct place_world *w, uint8_t id)
{
	return id && id < PLACE_NODES && w->node[id].state != PLACE_NONE;
}

static int check_node(const struct place_world *w, uint8_t id, struct err *e)
{
	const struct place_node *n = &w->node[id];

	/* This is also what one looks like that is not fit now. */
	if (n->state == PLACE_DRAINING)
		return err_set(e, ERR_UNAVAILABLE,
			       "node %u takes no replicas: it is "
			       "drained, up for seconds only, about to stop, or its "
			       "disk is full",
			       id);
	if (n->state != PLACE_ACTIVE)
		return err_set(e, ERR_UNAVAILABLE,
			       "node %u is %s: it takes no "
			       "replicas",
			       id, place_state_name(n->state));
	if (!n->up)
		return err_set(e, ERR_UNAVAILABLE, "node %u is down", id);
	return 0;
}

static int check_shard(const struct place_world *w, uint32_t shard, uint8_t from, uint8_t to,
		       struct err *e)
{
	const struct place_shard *s = &w->shard[shard];
	unsigned i, voters = 0, up = 0;

	if (!s->leader)
		return err_set(e, ERR_UNAVAILABLE, "shard %u has no leader that answers", shard);
	if (!replica_on(s, from))
		return err_set(e, ERR_NOT_FOUND, "node %u has no replica of shard %u", from, shard);
	if (replica_on(s, to))
		return err_set(e, ERR_EXISTS, "node %u has a replica of shard %u", to, shard);
	for (i = 0; i < s->n; i++) {
		voters += s->replica[i].voter;
		up += s->replica[i].voter && s->replica[i].ready && w->node[s->replica[i].node].up;
	}
	if (s->busy || voters < s->n || voters > w->factor)
		return err_set(e, ERR_BUSY, "a change of shard %u is under way", shard);
	/* Then so it is with one more, and at last without `from`. */
	if (up < voters / 2 + 1)
		return err_set(e, ERR_UNAVAILABLE,
			       "%u of the %u voters of shard %u "
			       "are up and caught up: that is no majority",
			       up, voters, shard);
	return 0;
}

int reconcile_may_move(struct place_world *w, enum reconcile_mode mode, uint32_t shard,
		       uint8_t from, uint8_t to, void (*cb)(void *arg, const struct place_step *s),
		       void *arg, unsigned *n, struct err *e)
{
	struct place_plan last;
	struct place_limits l;
	int rv;

	*n = 0;
	if (shard >= w->n_shards)
		return err_set(e, ERR_NOT_FOUND, "there is no shard %u", shard);
	if (!is_node(w, to))
		return err_set(e, ERR_NOT_FOUND, "there is no node %u", to);
	rv = check_shard(w, shard, from, to, e);
	if (!rv)
		rv = check_node(w, to, e);
	if (rv)
		return rv;
	w->shard[shard].from = from;
	w->shard[shard].to = to;
	w->shard[shard].held = true;
	*n = reconcile_foresee(w, mode, cb, arg, &last);
	w->shard[shard].held = false;
	w->shard[shard].from = w->shard[shard].to = 0;
	if (!replica_on(&w->shard[shard], to) || replica_on(&w->shard[shard], from))
		return err_set(e, ERR_UNAVAILABLE, "shard %u would not get there: %s", shard,
			       last.n_stuck ? last.stuck[0].why : "others come first");
	l = reconcile_limits(w, mode);
	place_plan(w, &l, &last);
	if (last.n)
		return err_set(e, ERR_INVALID,
			       "it would not stay there: %s "
			       "(placement.automatic)",
			       last.step[0].why);
	return 0;
}

int reconcile_move(struct reconcile *r, uint64_t now_ms, uint32_t shard, uint8_t from, uint8_t to,
		   struct err *e)
{
	struct reconcile_wish *x;

	if (shard >= r->n_shards || !from || from >= PLACE_NODES || !to || to >= PLACE_NODES ||
	    from == to)
		return err_set(e, ERR_INVALID, "no such shard, or no such nodes");
	x = &r->wish[shard];
	if (x->from && !x->done && (x->from != from || x->to != to))
		return err_set(e, ERR_BUSY, "shard %u is on its way from node %u to node %u", shard,
			       x->from, x->to);
	if (x->from == from && x->to == to && !x->done)
		return 0;
	*x = (struct reconcile_wish){ from, to, false, now_ms };
	r->wishes = true;
	if (r->state == RECONCILE_IDLE)
		r->due_ms = now_ms;
	log_event(LOG_INFO, "placement_requested", "op=move shard=%u from=%u to=%u", shard, from,
		  to);
	return 0;
}

void reconcile_balance(struct reconcile *r, uint64_t now_ms)
{
	r->balance_ms = now_ms + RECONCILE_BALANCE_MS;
	if (r->state == RECONCILE_IDLE)
		r->due_ms = now_ms;
	log_event(LOG_INFO, "placement_requested", "op=balance shard=0 from=0 to=0");
}

static void wish_ends(struct reconcile *r, uint32_t shard, const char *why)
{
	struct reconcile_wish *x = &r->wish[shard];

	log_event(LOG_WARN, "placement_abandoned", "shard=%u from=%u to=%u why=%s", shard, x->from,
		  x->to, log_quote(why));
	memset(x, 0, sizeof *x);
}

/* What has become of it, and what the planner is told. */
static void wish_look(struct reconcile *r, uint32_t shard, uint64_t now_ms, const struct members *t)
{
	struct reconcile_wish *x = &r->wish[shard];
	struct place_shard *s = &r->places[shard];
	const struct place_replica *to = replica_on(s, x->to);
	uint64_t age = now_ms - x->since_ms;

	if (!x->from)
		return;
	if (x->done) {
		s->held = age < RECONCILE_HOLD_MS;
		if (!s->held)
			memset(x, 0, sizeof *x);
		return;
	}
	s->held = true;
	s->from = x->from;
	s->to = x->to;
	if (!s->leader)
		return;
	if (to && to->voter && !replica_on(s, x->from)) {
		*x = (struct reconcile_wish){ x->from, x->to, true, now_ms };
		log_event(LOG_INFO, "placement_done", "shard=%u from=%u to=%u", shard, x->from,
			  x->to);
	} else if (t->m[x->to].state != PLACE_ACTIVE) {
		wish_ends(r, shard, "that node takes no replicas any more");
	} else if (!to && !replica_on(s, x->from)) {
		wish_ends(r, shard, "its replica went elsewhere");
	} else if (!to && age >= RECONCILE_WISH_MS) {
		wish_ends(r, shard, "nothing of it could begin");
	}
}

/* At rest: what was moved by hand is where the planner wants it too. */
static void wishes_rest(struct reconcile *r)
{
	uint32_t i;

	r->balance_ms = 0;
	r->wishes = false;
	for (i = 0; i < r->n_shards; i++) {
		if (r->wish[i].done)
			memset(&r->wish[i], 0, sizeof r->wish[i]);
		r->wishes |= r->wish[i].from;
	}
}

static void wishes_forget(struct reconcile *r)
{
	uint32_t i;

	r->balance_ms = 0;
	for (i = 0; i < r->n_shards && r->wishes; i++)
		if (r->wish[i].from && !r->wish[i].done)
			wish_ends(r, i, "another node leads shard 0");
	if (r->wishes)
		memset(r->wish, 0, sizeof r->wish);
	r->wishes = false;
}

/* ---- the loop --------------------------------------------------------------------- */

void reconcile_init(struct reconcile *r, uint32_t n_shards, const struct reconcile_config *cfg,
		    const struct reconcile_ops *ops, void *arg)
{
	memset(r, 0, sizeof *r);
	AN(n_shards <= PLACE_SHARDS_MAX);
	AN(cfg->replicas < PLACE_REPLICAS_MAX);
	r->n_shards = n_shards;
	r->cfg = *cfg;
	r->ops = ops;
	r->arg = arg;
}

static void rest(struct reconcile *r, uint64_t due_ms)
{
	r->state = RECONCILE_IDLE;
	r->waiting = 0;
	r->round++;
	r->due_ms = due_ms;
}

static void look(struct reconcile *r, uint64_t now_ms)
{
	uint32_t i;

	r->state = RECONCILE_LOOK;
	r->round++;
	r->due_ms = now_ms + RECONCILE_LOOK_MS;
	r->waiting = r->n_shards;
	memset(r->shard, 0, sizeof r->shard);
	for (i = 0; i < r->n_shards; i++)
		r->ops->view(r->arg, i);
}

void reconcile_viewed(struct reconcile *r, uint32_t round, uint32_t shard,
		      const struct shard_picture *p)
{
	if (r->state != RECONCILE_LOOK || round != r->round || shard >= r->n_shards)
		return;
	r->shard[shard] = *p;
	r->waiting--;
}

/* How long the standby of a shard has stood still. */
static bool stalls(struct reconcile *r, uint32_t i, uint64_t now_ms, uint8_t *who)
{
	struct reconcile_standby *sb = &r->standby[i];
	const struct shard_picture *p = &r->shard[i];
	unsigned k;

	if (!p->known)
		return false;
	for (k = 0; k < p->n; k++) {
		if (p->member[k].voter)
			continue;
		if (sb->id != p->member[k].id || sb->match != p->member[k].match ||
		    p->member[k].ready) {
			sb->id = p->member[k].id;
			sb->match = p->member[k].match;
			sb->since_ms = now_ms;
		}
		*who = sb->id;
		return now_ms - sb->since_ms >= RECONCILE_STALL_MS;
	}
	sb->id = 0;
	return false;
}

/* What the planner cannot see: the replica of a disk that is no more, or whose journal
 * lost what it promised, and a standby to which nothing comes.  The shard is left
 * to this step then. */
static bool own_step(struct reconcile *r, uint32_t i, uint64_t now_ms, struct place_step *out)
{
	const struct shard_picture *p = &r->shard[i];
	uint8_t who = 0;
	unsigned k;

	*out = (struct place_step){ .op = PLACE_REMOVE, .shard = i };
	if (stalls(r, i, now_ms, &who) && !p->busy) {
		out->node = who;
		snprintf(out->why, sizeof out->why, "the standby on node %u got nothing for %u min",
			 who, RECONCILE_STALL_MS / 60000);
		return true;
	}
	if (!p->known || p->busy)
		return false;
	for (k = 0; k < p->n; k++) {
		uint8_t id = p->member[k].id;

		/* Its match is that of the old one, and may look ready. */
		if (id == p->leader || !r->ops->lacks(r->arg, id, i))
			continue;
		out->node = id;
		snprintf(out->why, sizeof out->why, "node %u has lost its replica", id);
		return true;
	}
	return false;
}

static void picture(struct reconcile *r, uint64_t now_ms, const struct members *t, uint64_t up,
		    uint64_t unfit)
{
	uint64_t seen = 0;
	unsigned id;

	for (id = 1; id < PLACE_NODES; id++)
		if (up >> id & 1 || (r->up_ms[id] && now_ms - r->up_ms[id] < RECONCILE_DOWN_MS))
			seen |= 1ull << id;
	r->world.shard = r->places;
	r->world.n_shards = r->n_shards;
	reconcile_nodes(&r->world, t, seen, unfit, r->cfg.replicas);
}

static void carry_out(struct reconcile *r, const struct place_step *s, bool kept)
{
	r->steps++;
	r->waiting++;
	metric_add(M_PLACE_STEPS, 1);
	log_event(LOG_INFO, "placement_step", "op=%s shard=%u node=%u from=%u why=%s",
		  place_op_name(s->op), s->shard, s->node, s->from, log_quote(s->why));
	r->ops->step(r->arg, s, r->world.factor == 1 && kept);
}

/* Of a plan, the steps that add voters. */
static void only_more(struct place_plan *p)
{
	unsigned i, n = 0;

	for (i = 0; i < p->n; i++)
		if (p->step[i].op == PLACE_ADD || p->step[i].op == PLACE_PROMOTE)
			p->step[n++] = p->step[i];
	p->n = n;
}

static void act(struct reconcile *r, uint64_t now_ms, const struct members *t, uint64_t up,
		uint64_t unfit)
{
	struct place_step own[PLACE_STEPS_MAX];
	struct place_limits l;
	bool kept = reconcile_needed(t), hurt = false;
	unsigned n = 0, i;
	uint32_t s;

	picture(r, now_ms, t, up, unfit);
	for (s = 0; s < r->n_shards; s++) {
		reconcile_shard(&r->places[s], &r->shard[s]);
		if (r->wishes)
			wish_look(r, s, now_ms, t);
		hurt |= r->shard[s].known && !is_whole(t, &r->shard[s]);
		if (n < PLACE_STEPS_MAX && own_step(r, s, now_ms, &own[n])) {
			r->places[s].busy = true;
			n++;
		}
	}
	/* Founders that are as they began only have to be whole. */
	if (!kept && ((!hurt && !n) || !all_entered(t, r->shard, r->n_shards))) {
		r->plan.n = r->plan.n_stuck = 0;
		metric_set(M_PLACE_STUCK, 0);
		rest(r, now_ms + RECONCILE_REST_MS);
		return;
	}
	if (r->balance_ms && now_ms >= r->balance_ms)
		r->balance_ms = 0;
	l = reconcile_limits(&r->world, kept && r->cfg.automatic ? RECONCILE_ALL :
					r->balance_ms		 ? RECONCILE_LEADERS :
								   RECONCILE_DEMANDED);
	if (r->balance_ms)
		l.transfers_max = RECONCILE_BALANCE_AT_ONCE;
	place_plan(&r->world, &l, &r->plan);
	if (!kept)
		only_more(&r->plan);
	metric_set(M_PLACE_STUCK, r->plan.n_stuck);
	if (r->plan.n_stuck)
		log_event(LOG_DEBUG, "placement_stuck", "shards=%u shard=%u why=%s",
			  r->plan.n_stuck, r->plan.stuck[0].shard, log_quote(r->plan.stuck[0].why));
	if (!n && !r->plan.n) {
		wishes_rest(r);
		rest(r, now_ms + RECONCILE_REST_MS);
		return;
	}
	r->state = RECONCILE_ACT;
	r->round++;
	r->due_ms = now_ms + RECONCILE_STEPS_MS;
	r->waiting = 0;
	for (i = 0; i < n; i++)
		carry_out(r, &own[i], kept);
	for (i = 0; i < r->plan.n; i++)
		carry_out(r, &r->plan.step[i], kept);
}

void reconcile_stepped(struct reconcile *r, uint32_t round, const struct place_step *s, int status,
		       const char *why)
{
	if (status) {
		r->failed++;
		/* Busy is how an empty replica says that it is being made. */
		log_event(status == ERR_BUSY ? LOG_DEBUG : LOG_WARN, "placement_step_failed",
			  "op=%s shard=%u node=%u code=%s why=%s", place_op_name(s->op), s->shard,
			  s->node, err_name(status), log_quote(why));
	}
	if (r->state == RECONCILE_ACT && round == r->round && r->waiting)
		r->waiting--;
}

void reconcile_tick(struct reconcile *r, uint64_t now_ms, bool lead, const struct members *t,
		    uint64_t up, uint64_t unfit)
{
	unsigned id;

	for (id = 1; id < PLACE_NODES; id++)
		if (up >> id & 1)
			r->up_ms[id] = now_ms;
	if (!lead || !t->epoch) {
		if (r->state != RECONCILE_IDLE || r->plan.n_stuck) {
			r->plan.n = r->plan.n_stuck = 0;
			metric_set(M_PLACE_STUCK, 0);
		}
		wishes_forget(r);
		/* A new leader knows its peers when it has led for a while. */
		rest(r, now_ms + RECONCILE_ACT_MS);
		return;
	}
	if (!reconcile_needed(t))
		wishes_forget(r);
	if (r->epoch != t->epoch && r->state == RECONCILE_IDLE) {
		r->epoch = t->epoch;
		r->due_ms = now_ms;
	}
	switch (r->state) {
	case RECONCILE_IDLE:
		if (now_ms >= r->due_ms)
			look(r, now_ms);
		break;
	case RECONCILE_LOOK:
		if (!r->waiting || now_ms >= r->due_ms)
			act(r, now_ms, t, up, unfit);
		break;
	case RECONCILE_ACT:
		if (!r->waiting || now_ms >= r->due_ms)
			rest(r, now_ms + RECONCILE_ACT_MS);
		break;
	}
}
