#include "consensus/cluster/controller.h"
#include "base/alloc.h"
#include "consensus/cluster/node_table.h"
#include "consensus/cluster/replica_report.h"
#include "consensus/disk_monitor.h"
#include "consensus/node_admin.h"
#include "consensus/node_core.h"

#include <stdlib.h>

#define UP_MS 3000			/* as for every hand-over */
#define STEPS_MAX (3 * PLACE_STEPS_MAX) /* also those whose outcome nobody awaits */

struct asked {
	struct node_change_call call;
	struct place_step step;
	struct controller *sw;
	uint32_t round;
	bool used;
};

struct controller {
	struct node *n;
	struct reconcile r;
	struct node_look look;
	uint32_t look_round;
	bool looking;
	struct asked asked[STEPS_MAX];
};

static struct controller *state_of(const struct node *n)
{
	return node_modules(n)->controller;
}

bool node_is_kept(const struct node *n)
{
	const struct members *t = node_members(n);

	return t->epoch && reconcile_needed(t);
}

uint64_t node_unfit(const struct node *n)
{
	uint64_t unfit = 0, id, now_ms = node_now_ms(n);

	for (id = 1; id < NET_NODE_MAX; id++) {
		uint64_t up = node_peer(n, id)->connected_ms;

		if (id == node_id(n) ?
			    node_is_draining(n) || disk_monitor_level(n) >= LEVEL_REFUSE :
			    node_peer(n, id)->draining ||
				    disk_monitor_peer_level(n, id) >= LEVEL_REFUSE ||
				    (up && now_ms - up < UP_MS))
			unfit |= 1ull << id;
	}
	return unfit;
}

const struct place_plan *node_plan(const struct node *n)
{
	return &state_of(n)->r.plan;
}

static void looked(struct node_look *l)
{
	struct controller *sw = l->arg;
	uint32_t i;

	sw->looking = false;
	for (i = 0; i < node_shards(sw->n); i++)
		reconcile_viewed(&sw->r, sw->look_round, i, node_picture(sw->n, i));
}

/* One look answers for all shards. */
static void view(void *arg, uint32_t shard)
{
	struct controller *sw = arg;

	if (shard != 0)
		return;
	sw->look_round = sw->r.round;
	if (sw->looking)
		return;
	sw->looking = true;
	sw->look = (struct node_look){ .cb = looked, .arg = sw };
	node_look(sw->n, &sw->look);
}

static void stepped(struct node_change_call *c, int status, const char *why)
{
	struct asked *a = c->arg;

	a->used = false;
	reconcile_stepped(&a->sw->r, a->round, &a->step, status, why);
}

static void step(void *arg, const struct place_step *s, bool to_one)
{
	static const enum group_change_op change[] = {
		[PLACE_ADD] = GROUP_ADD,
		[PLACE_PROMOTE] = GROUP_PROMOTE,
		[PLACE_REMOVE] = GROUP_REMOVE,
	};
	struct controller *sw = arg;
	struct asked *a;
	unsigned i;

	for (i = 0; i < STEPS_MAX && sw->asked[i].used; i++)
		;
	if (i == STEPS_MAX) {
		reconcile_stepped(&sw->r, sw->r.round, s, ERR_BUSY, "too many steps are under way");
		return;
	}
	a = &sw->asked[i];
	*a = (struct asked){ .sw = sw, .round = sw->r.round, .used = true, .step = *s };
	a->call = (struct node_change_call){ .cb = stepped, .arg = a };
	if (s->op == PLACE_TRANSFER)
		node_transfer_to(sw->n, s->shard, s->node, &a->call);
	else
		node_change(sw->n, s->shard, change[s->op], s->node, to_one, &a->call);
}

static bool lacks(void *arg, uint8_t id, uint32_t shard)
{
	struct controller *sw = arg;

	return node_lacks(sw->n, id, shard);
}

static const struct reconcile_ops ops = { view, step, lacks };

static bool is_steward(const struct node *n)
{
	const struct shard *s = node_shard(n, 0);

	return s->group && !s->faulty && s->role == GROUP_LEADER && !node_is_draining(n);
}

static int may_order(const struct node *n, struct err *e)
{
	if (!is_steward(n))
		return err_set(e, ERR_NOT_LEADER, "the node asked leads shard 0 no more");
	if (!node_is_kept(n))
		return err_set(e, ERR_INVALID,
			       "the nodes are the founders, all of them "
			       "active: each shard is where its number says");
	return 0;
}

int steward_move(struct node *n, uint32_t shard, uint8_t from, uint8_t to, struct err *e)
{
	int rv = may_order(n, e);

	if (!rv)
		rv = reconcile_move(&state_of(n)->r, node_now_ms(n), shard, from, to, e);
	return rv;
}

int steward_balance(struct node *n, struct err *e)
{
	int rv = may_order(n, e);

	if (!rv)
		reconcile_balance(&state_of(n)->r, node_now_ms(n));
	return rv;
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	bool lead = is_steward(n);

	reconcile_tick(&state_of(n)->r, now_ms, lead, node_members(n), node_reach(n),
		       node_unfit(n));
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.close = on_close,
};

struct controller *controller_create(struct node *n)
{
	struct controller *state = xcalloc(1, sizeof *state);

	state->n = n;
	reconcile_init(&state->r, node_shards(n), &node_config(n)->placement, &ops, state);
	node_register(n, &handlers, n);
	return state;
}
