#include "tests/lib/push_sim.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <stdlib.h>

struct trip {
	struct carrier *carrier;
	struct push_notification *job; /* NULL: nobody waits for it */
	enum push_outcome outcome;
};

static void on_arrival(void *arg)
{
	struct trip t = *(struct trip *)arg;
	struct carrier *c = t.carrier;
	struct push_notification *j = t.job;
	uint64_t gone = t.outcome == PUSH_GONE && rand_below(&c->rand, 2) ?
				clock_wall_ms(&c->sim->clock) :
				0;

	free(arg);
	if (!j)
		return;
	j->priv = NULL;
	j->done(j, t.outcome, (uint32_t)rand_below(&c->rand, 500), gone,
		t.outcome == PUSH_SENT ? "" : "as the dice fell");
}

static enum push_outcome outcome(struct carrier *c)
{
	uint64_t dice = rand_below(&c->rand, 1000);

	if (c->down || dice < c->later)
		return PUSH_RETRY;
	dice -= c->later;
	if (dice < c->refused)
		return PUSH_REJECTED;
	dice -= c->refused;
	return dice < c->gone ? PUSH_GONE : PUSH_SENT;
}

static int on_send(struct push_sender *out, struct push_notification *j)
{
	struct carrier_door *d = (struct carrier_door *)(void *)out;
	struct carrier *c = d->carrier;
	struct trip *t = xcalloc(1, sizeof *t);

	c->n_asked++;
	if (c->asked)
		c->asked(c->arg, d->node, j);
	t->carrier = c;
	t->job = j;
	t->outcome = outcome(c);
	if (c->outcome)
		c->outcome(c->arg, j, t->outcome);
	if (t->outcome == PUSH_SENT && rand_below(&c->rand, 1000) < c->lost)
		t->outcome = PUSH_RETRY;
	j->priv = t;
	sim_after(c->sim, (int)d->node, 1 + rand_below(&c->rand, c->delay_max_us), on_arrival, t);
	return 0;
}

static void on_cancel(struct push_sender *out, struct push_notification *j)
{
	struct trip *t = j->priv;

	(void)out;
	AN(t && t->job == j);
	t->job = NULL;
}

void carrier_init(struct carrier *c, struct sim *sim, uint64_t seed)
{
	unsigned i;

	*c = (struct carrier){ .sim = sim, .delay_max_us = 50000 };
	rand_seeded(&c->rand, seed);
	for (i = 0; i < CARRIER_NODES; i++)
		c->door[i] = (struct carrier_door){ { on_send, on_cancel }, c, i };
}

struct push_sender *carrier_out(struct carrier *c, unsigned node)
{
	AN(node < CARRIER_NODES);
	return &c->door[node].out;
}
