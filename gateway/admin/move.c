/* Verbs of the admin socket that move what an operator names: one replica, or as many
 * leaderships as it takes.  They are looked at here, with a picture of all nodes, and
 * carried out by the meta shard's leader (consensus/cluster/reconcile.h). */
#include "base/alloc.h"
#include "consensus/cluster/replica_report.h"
#include "consensus/cluster/controller.h"
#include "consensus/node_admin.h"
#include "gateway/admin/admin_impl.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define STEPS_SHOWN 500

/* ---- the order, on its way ------------------------------------------------------------ */

struct order {
	struct node_change_call call;
	struct admin_req *r; /* NULL: it has gone */
};

static void order_drop(struct admin_req *r)
{
	struct order *o = r->aside;

	o->r = NULL; /* the node has it until its callback */
	r->aside = NULL;
	r->drop = NULL;
}

static const char *name_of(int status)
{
	switch (status) {
	case ERR_EXISTS:
		return "exists";
	case ERR_NOT_FOUND:
		return "not-found";
	case ERR_BUSY:
		return "busy";
	case ERR_INVALID:
		return "refused";
	default:
		return "unavailable";
	}
}

static void ordered(struct node_change_call *c, int status, const char *why)
{
	struct order *o = c->arg;
	struct admin_req *r = o->r;

	free(o);
	if (!r)
		return;
	r->aside = NULL;
	r->drop = NULL;
	if (status)
		admin_fail(r, name_of(status), "%s", why);
	else
		admin_ok(r, json_pack("{s:b}", "asked", 1));
}

static struct node_change_call *order_new(struct admin_req *r)
{
	struct order *o = xcalloc(1, sizeof *o);

	o->r = r;
	o->call = (struct node_change_call){ .cb = ordered, .arg = o };
	r->aside = o;
	r->drop = order_drop;
	return &o->call;
}

/* ---- what would be done ----------------------------------------------------------------- */

static enum reconcile_mode mode_of(const struct admin_req *r)
{
	return admin_placement(r->env)->automatic ? RECONCILE_ALL : RECONCILE_DEMANDED;
}

static bool wants(const struct admin_req *r, const char *name)
{
	return json_is_true(json_object_get(r->in, name));
}

/* Nothing moves where each shard is where its number says. */
static bool is_kept(struct admin_req *r)
{
	const struct members *t = node_members(r->env->node);

	if (!t->epoch)
		admin_fail(r, "unavailable",
			   "the cluster has no table of nodes yet: "
			   "see `quipuctl feature`, then try again in a second");
	else if (!reconcile_needed(t))
		admin_fail(r, "refused",
			   "the nodes are the founders, all of them "
			   "active: each shard is, and is led, where its number says");
	else
		return true;
	return false;
}

static void foreseen(struct admin_req *r, struct admin_steps *sh, uint64_t unknown)
{
	admin_ok(r, json_pack("{s:I,s:I,s:I,s:o,s:[]}", "total", (json_int_t)sh->seen, "stuck",
			      (json_int_t)0, "unknown", (json_int_t)unknown, "steps", sh->list,
			      "why"));
}

/* ---- a move ------------------------------------------------------------------------------ */

static bool has(const struct shard_picture *p, uint64_t id, bool voter)
{
	unsigned i;

	for (i = 0; i < p->n; i++)
		if (p->member[i].id == id)
			return !voter || p->member[i].voter;
	return false;
}

struct move {
	uint32_t shard;
	uint8_t from, to;
	bool dry_run, again;
};

static uint64_t num(const struct admin_req *r, const char *name)
{
	return (uint64_t)json_integer_value(json_object_get(r->in, name));
}

/* Whoever waits asks again, lest a new leader of shard 0 does not know of it: half of it
 * may be done, or all. */
static void move_again(struct admin_req *r, const struct move *m, const struct shard_picture *p)
{
	if (has(p, m->to, true) && !has(p, m->from, false))
		admin_ok(r, json_pack("{s:b}", "there", 1));
	else if (is_kept(r))
		node_move(r->env->node, m->shard, m->from, m->to, order_new(r));
}

static void move_seen(struct admin_req *r)
{
	struct node *n = r->env->node;
	const struct move m = { (uint32_t)num(r, "shard"), (uint8_t)num(r, "from"),
				(uint8_t)num(r, "to"), wants(r, "dry_run"), wants(r, "again") };
	const struct shard_picture *p = node_picture(n, m.shard);
	struct admin_steps sh = { .max = STEPS_SHOWN };
	struct place_world w;
	struct err e = { 0 };
	uint64_t unknown;
	unsigned steps;
	int rv;

	if (m.again && has(p, m.to, false)) {
		move_again(r, &m, p);
		return;
	}
	sh.list = json_array();
	unknown = admin_world(r, node_members(n), node_reach(n), &w);
	rv = reconcile_may_move(&w, mode_of(r), m.shard, m.from, m.to, admin_step, &sh, &steps, &e);
	free(w.shard);
	if (!rv && m.dry_run && reconcile_needed(node_members(n))) {
		foreseen(r, &sh, unknown);
		return;
	}
	json_decref(sh.list);
	if (rv)
		admin_fail(r, name_of(rv), "%s", e.msg);
	else if (is_kept(r))
		node_move(n, m.shard, m.from, m.to, order_new(r));
}

void admin_shard_move(struct admin_req *r)
{
	uint64_t shard, from, to;

	if (!admin_want_num(r, "shard", 0, node_shards(r->env->node) - 1, &shard) ||
	    !admin_want_num(r, "from", 1, CONF_NODE_MAX, &from) ||
	    !admin_want_num(r, "to", 1, CONF_NODE_MAX, &to))
		return;
	if (from == to)
		admin_fail(r, "bad-request", "\"from\" and \"to\" are the same node");
	else
		admin_see(r, move_seen);
}

/* ---- leaderships --------------------------------------------------------------------------- */

static void balance_seen(struct admin_req *r)
{
	struct node *n = r->env->node;
	struct admin_steps sh = { .max = STEPS_SHOWN, .transfers_only = true };
	struct place_plan last;
	struct place_world w;
	uint64_t unknown;

	if (!is_kept(r))
		return;
	if (!wants(r, "dry_run")) {
		node_balance(n, order_new(r));
		return;
	}
	sh.list = json_array();
	unknown = admin_world(r, node_members(n), node_reach(n), &w);
	reconcile_foresee(&w, mode_of(r) == RECONCILE_ALL ? RECONCILE_ALL : RECONCILE_LEADERS,
			  admin_step, &sh, &last);
	free(w.shard);
	foreseen(r, &sh, unknown);
}

void admin_leaders_balance(struct admin_req *r)
{
	admin_see(r, balance_seen);
}
