/* Simulated push provider with fault injection. See push_sim.h. */
#include "tests/lib/push_sim.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <stdlib.h>

struct request {
	struct carrier *provider;
	struct push_notification *job; /* NULL if cancelled */
	enum push_outcome outcome;
};

static void on_arrival(void *arg)
{
	struct request req = *(struct request *)arg;
	struct carrier *c = req.provider;
	struct push_notification *j = req.job;
	uint64_t unregistered_ms = req.outcome == PUSH_GONE && rand_below(&c->rand, 2) ?
					   clock_wall_ms(&c->sim->clock) :
					   0;

	free(arg);
	if (!j)
		return;
	j->priv = NULL;
	j->done(j, req.outcome, (uint32_t)rand_below(&c->rand, 500), unregistered_ms,
		req.outcome == PUSH_SENT ? "" : "injected failure");
}

static enum push_outcome outcome(struct carrier *c)
{
	uint64_t sample = rand_below(&c->rand, 1000);

	if (c->down || sample < c->later)
		return PUSH_RETRY;
	sample -= c->later;
	if (sample < c->refused)
		return PUSH_REJECTED;
	sample -= c->refused;
	return sample < c->gone ? PUSH_GONE : PUSH_SENT;
}

static int on_send(struct push_sender *out, struct push_notification *j)
{
	struct carrier_door *d = (struct carrier_door *)(void *)out;
	struct carrier *c = d->carrier;
	struct request *req = xcalloc(1, sizeof *req);

	c->n_asked++;
	if (c->asked)
		c->asked(c->arg, d->node, j);
	req->provider = c;
	req->job = j;
	req->outcome = outcome(c);
	if (c->outcome)
		c->outcome(c->arg, j, req->outcome);
	if (req->outcome == PUSH_SENT && rand_below(&c->rand, 1000) < c->lost)
		req->outcome = PUSH_RETRY;
	j->priv = req;
	sim_after(c->sim, (int)d->node, 1 + rand_below(&c->rand, c->delay_max_us), on_arrival, req);
	return 0;
}

static void on_cancel(struct push_sender *out, struct push_notification *j)
{
	struct request *req = j->priv;

	(void)out;
	AN(req && req->job == j);
	req->job = NULL;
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
