#include "push/dispatcher.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "push/consumer.h"
#include "base/conf.h"
#include "consensus/node.h"
#include "push/push.h"

#include <stdlib.h>
#include <string.h>

struct push_dispatcher {
	struct wake_out out; /* first */
	struct node *node;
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
	struct push_dispatcher *w = (struct push_dispatcher *)(void *)out;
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

struct push_dispatcher *push_dispatcher_start(struct node *node, struct push *push,
					      const struct conf *c)
{
	struct wake_config cfg = { .grace_ms = c->push.grace_ms,
				   .again_ms = c->push.min_interval_s * 1000,
				   .quiet_ms = c->push.low_priority_delay_s * 1000,
				   .tries = (unsigned)c->push.max_attempts };
	struct push_dispatcher *d;

	if (!push_has(push, PUSH_APNS) && !push_has(push, PUSH_FCM) && !push_has(push, PUSH_WEB))
		return NULL;
	d = xmalloc(sizeof *d);
	*d = (struct push_dispatcher){ { on_send, on_cancel }, node, push };
	node_wake_by(node, &d->out, &cfg);
	return d;
}

void push_dispatcher_stop(struct push_dispatcher *d)
{
	if (d)
		node_wake_by(d->node, NULL, NULL);
	free(d);
}
