#include "push/dispatcher.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "push/consumer.h"
#include "gateway/gateway_impl.h"
#include "push/push.h"

#include <stdlib.h>
#include <string.h>

struct waker_way {
	struct wake_out out; /* first */
	struct push *push;
};

/* One wake-up, on its way. */
struct errand {
	struct push_job job;
	struct wake_job *wake;
};

_Static_assert((int)PUSH_SENT == WAKE_SENT && (int)PUSH_GONE == WAKE_GONE &&
		       (int)PUSH_REFUSED == WAKE_REFUSED && (int)PUSH_LATER == WAKE_LATER,
	       "the same outcomes in the same order");

static void on_done(struct push_job *j, enum push_outcome o, uint32_t retry_ms, uint64_t gone_ms,
		    const char *why)
{
	struct errand *e = container_of(j, struct errand, job);
	struct wake_job *wake = e->wake;

	wake->done(wake, (enum wake_outcome)o, retry_ms, gone_ms, why);
	free(e);
}

static int on_send(struct wake_out *out, struct wake_job *j)
{
	struct waker_way *w = (struct waker_way *)(void *)out;
	struct errand *e = xcalloc(1, sizeof *e);
	struct err why;
	int rv;

	e->wake = j;
	e->job.urgent = j->urgent;
	e->job.badge = j->badge;
	e->job.ttl_s = j->ttl_s;
	e->job.done = on_done;
	memcpy(e->job.id, j->id, sizeof e->job.id);
	/* Of a later version: nobody here knows the way. */
	rv = push_place_get(&e->job.place, j->place, j->place_len, &why) ?
		     ERR_NOT_FOUND :
		     push_send(w->push, &e->job);
	if (rv)
		free(e);
	else
		j->priv = e;
	return rv;
}

static void on_cancel(struct wake_out *out, struct wake_job *j)
{
	struct errand *e = j->priv;

	(void)out;
	push_cancel(&e->job);
	free(e);
}

int waker_open(struct gateway *g, struct err *e)
{
	const struct conf *c = g->conf;
	struct wake_config cfg = { .grace_ms = c->push.grace_ms,
				   .again_ms = c->push.min_interval_s * 1000,
				   .quiet_ms = c->push.low_priority_delay_s * 1000,
				   .tries = (unsigned)c->push.max_attempts };
	int rv = push_open(&g->push, g->loop, c, g->clock, g->rand, e);

	if (rv)
		return rv;
	/* What lies in the log waits until there is somebody. */
	if (!push_has(g->push, PUSH_APNS) && !push_has(g->push, PUSH_FCM) &&
	    !push_has(g->push, PUSH_WEB))
		return 0;
	g->way = xcalloc(1, sizeof *g->way);
	*g->way = (struct waker_way){ { on_send, on_cancel }, g->push };
	node_wake_by(g->node, &g->way->out, &cfg);
	return 0;
}

void waker_close(struct gateway *g)
{
	if (g->way)
		node_wake_by(g->node, NULL, NULL);
	if (g->push)
		push_close(g->push);
	free(g->way);
	g->way = NULL;
	g->push = NULL;
}
