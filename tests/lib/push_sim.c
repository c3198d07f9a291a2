/* Simulated push provider with fault injection. See push_sim.h. */
#include "tests/lib/push_sim.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <stdlib.h>

struct request {
	struct push_sim *provider;
	struct push_notification *job; /* NULL if cancelled */
	enum push_outcome outcome;
};

static void on_arrival(void *arg)
{
	struct request req = *(struct request *)arg;
	struct push_sim *c = req.provider;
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

static enum push_outcome outcome(struct push_sim *c)
{
	uint64_t sample = rand_below(&c->rand, 1000);

	if (c->down || sample < c->retry_permille)
		return PUSH_RETRY;
	sample -= c->retry_permille;
	if (sample < c->rejected_permille)
		return PUSH_REJECTED;
	sample -= c->rejected_permille;
	return sample < c->gone_permille ? PUSH_GONE : PUSH_SENT;
}

static int on_send(struct push_sender *sender, struct push_notification *j)
{
	struct push_sim_endpoint *d = (struct push_sim_endpoint *)(void *)sender;
	struct push_sim *c = d->provider;
	struct request *req = xcalloc(1, sizeof *req);

	c->n_requests++;
	if (c->on_request)
		c->on_request(c->arg, d->node, j);
	req->provider = c;
	req->job = j;
	req->outcome = outcome(c);
	if (c->outcome)
		c->outcome(c->arg, j, req->outcome);
	if (req->outcome == PUSH_SENT && rand_below(&c->rand, 1000) < c->lost_response_permille)
		req->outcome = PUSH_RETRY;
	j->priv = req;
	sim_after(c->sim, (int)d->node, 1 + rand_below(&c->rand, c->delay_max_us), on_arrival, req);
	return 0;
}

static void on_cancel(struct push_sender *sender, struct push_notification *j)
{
	struct request *req = j->priv;

	(void)sender;
	AN(req && req->job == j);
	req->job = NULL;
}

void push_sim_init(struct push_sim *c, struct sim *sim, uint64_t seed)
{
	unsigned i;

	*c = (struct push_sim){ .sim = sim, .delay_max_us = 50000 };
	rand_seeded(&c->rand, seed);
	for (i = 0; i < PUSH_SIM_NODES; i++)
		c->endpoints[i] = (struct push_sim_endpoint){ { on_send, on_cancel }, c, i };
}

struct push_sender *push_sim_sender(struct push_sim *c, unsigned node)
{
	AN(node < PUSH_SIM_NODES);
	return &c->endpoints[node].sender;
}
