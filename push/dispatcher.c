/* Converts the push consumer's jobs to provider requests, and reports their outcomes. */
#include "base/alloc.h"
#include "base/server/conf.h"
#include "consensus/node.h"
#include "consensus/runtime/subsystem.h"
#include "push/consumer.h"
#include "push/dispatcher.h"
#include "push/provider/push.h"
#include "push/remote.h"

#include <stdlib.h>
#include <string.h>

struct push_dispatcher {
	struct push_sender sender; /* must be the first member */
	struct node *node;
	struct push *push;
	struct push_remote *remote; /* on a node */
	struct push_worker *worker; /* on a worker */
};

/* A notification in flight. */
struct dispatch {
	struct push_job job;
	struct push_notification *source;
	struct trace_span span;
};

static void on_done(struct push_job *job, enum push_outcome outcome, uint32_t retry_ms,
		    uint64_t gone_ms, const char *reason)
{
	struct dispatch *d = container_of(job, struct dispatch, job);
	struct push_notification *source = d->source;

	TRACE_END(&d->span, SPAN_PUSH_SEND,
		  .text = { push_outcome_name(outcome), push_kind_name(job->endpoint.kind) },
		  .error = outcome == PUSH_SENT ? NULL : push_outcome_name(outcome));
	source->done(source, outcome, retry_ms, gone_ms, reason);
	free(d);
}

static int on_send(struct push_sender *sender, struct push_notification *notification)
{
	struct push_dispatcher *dispatcher = (struct push_dispatcher *)(void *)sender;
	struct dispatch *d = xcalloc(1, sizeof *d);
	int rv;

	d->source = notification;
	d->job.urgent = notification->urgent;
	d->job.call = notification->call;
	d->job.badge = notification->badge;
	d->job.ttl_s = notification->ttl_s;
	d->job.done = on_done;
	memcpy(d->job.id, notification->id, sizeof d->job.id);
	trace_start(&d->span, &notification->trace);
	rv = push_send_stored(dispatcher->push, &d->job, notification->endpoint,
			      notification->endpoint_len);
	if (rv)
		free(d);
	else
		notification->priv = d;
	return rv;
}

static void on_cancel(struct push_sender *sender, struct push_notification *notification)
{
	struct dispatch *d = notification->priv;

	(void)sender;
	push_cancel(&d->job);
	free(d);
}

struct push_dispatcher *push_dispatcher_start(struct node *node, struct push *push,
					      const struct conf *c)
{
	struct push_consumer_config cfg = { .grace_ms = c->push.grace_ms,
					    .min_interval_ms = c->push.min_interval_s * 1000,
					    .low_priority_delay_ms = c->push.low_priority_delay_s *
								     1000,
					    .max_attempts = (unsigned)c->push.max_attempts };
	struct push_dispatcher *d = xmalloc(sizeof *d);

	*d = (struct push_dispatcher){ .sender = { on_send, on_cancel },
				       .node = node,
				       .push = push };
	if (node_is_worker(node)) {
		d->worker = push_worker_start(node, push, &d->sender);
		return d;
	}
	d->remote = push_remote_start(node, push, &cfg);
	if (push_local_providers(push).kinds)
		push_consumer_configure(node, &d->sender, &cfg);
	return d;
}

struct push_sender *push_dispatcher_sender(struct push_dispatcher *d)
{
	return push_local_providers(d->push).kinds ? &d->sender : push_remote_sender(d->remote);
}

bool push_dispatcher_is_idle(const struct push_dispatcher *d)
{
	return !d->worker || push_worker_is_idle(d->worker);
}

void push_dispatcher_stop(struct push_dispatcher *d)
{
	if (!d)
		return;
	push_consumer_configure(d->node, NULL, NULL);
	push_remote_stop(d->remote);
	push_worker_stop(d->worker);
	free(d);
}
