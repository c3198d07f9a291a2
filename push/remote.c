/* Both ends of the protocol that carries notifications from leaders to push workers (remote.h). */
#include "base/alloc.h"
#include "base/map.h"
#include "base/server/metric.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/runtime/trace.h"
#include "push/remote.h"
#include "push/state/command.h"

#include <stdlib.h>
#include <string.h>

#define RESULT_TIMEOUT_MS 300000 /* longer than all attempts of a worker together */
#define REASON_MAX 200

static bool same_providers(const struct push_providers *a, const struct push_providers *b)
{
	return a->kinds == b->kinds && !memcmp(a->web_key, b->web_key, sizeof a->web_key);
}

static void send_providers(struct node *node, uint64_t peer, const struct push_providers *p)
{
	struct buf *msg = node_message_begin(node, MSG_PUSH_PROVIDERS);

	buf_u8(msg, p->kinds);
	buf_put(msg, p->web_key, sizeof p->web_key);
	node_message_send(node, peer);
}

static bool decode_providers(struct push_providers *p, struct cursor *c)
{
	p->kinds = cursor_u8(c);
	cursor_copy(c, p->web_key, sizeof p->web_key);
	return !c->bad;
}

/* ---- On a node --------------------------------------------------------------------------- */

struct push_remote {
	struct push_sender sender;
	struct node *node;
	struct push *push;
	struct push_consumer_config cfg;
	bool consuming;
	struct push_providers announced; /* to the workers */
	struct {
		bool offering;
		unsigned in_flight;
	} workers[PEER_ID_LIMIT];
	struct map by_id;     /* request ID -> struct request */
	struct list requests; /* oldest first */
	uint64_t last_id;
};

struct request {
	struct list link;
	struct push_notification *notification;
	uint64_t id, peer, deadline_ms;
};

/* Returns 0 if no worker is available. */
static uint64_t choose_worker(const struct push_remote *r)
{
	uint64_t best = 0;

	for (uint64_t peer = NODE_ID_LIMIT; peer < PEER_ID_LIMIT; peer++)
		if (r->workers[peer].offering &&
		    (!best || r->workers[peer].in_flight < r->workers[best].in_flight))
			best = peer;
	return best;
}

static int send_to_worker(struct push_sender *sender, struct push_notification *n)
{
	struct push_remote *r = container_of(sender, struct push_remote, sender);
	uint64_t peer = choose_worker(r);
	struct request *req;
	struct buf *msg;

	if (!peer)
		return ERR_FULL;
	msg = node_message_begin(r->node, MSG_PUSH_SEND);
	buf_u64(msg, ++r->last_id);
	buf_put(msg, n->id, sizeof n->id);
	buf_u8(msg, n->urgent);
	buf_u8(msg, n->call);
	buf_u32(msg, n->badge);
	buf_u32(msg, n->ttl_s);
	buf_put(msg, n->endpoint, n->endpoint_len);
	node_trace_wrap(msg, &n->trace);
	if (node_message_send(r->node, peer))
		return ERR_FULL;
	n->priv = req = xmalloc(sizeof *req);
	*req = (struct request){ .notification = n,
				 .id = r->last_id,
				 .peer = peer,
				 .deadline_ms = node_now_ms(r->node) + RESULT_TIMEOUT_MS };
	list_append(&r->requests, &req->link);
	map_put(&r->by_id, req->id, req);
	r->workers[peer].in_flight++;
	return 0;
}

static struct push_notification *end_request(struct push_remote *r, struct request *req)
{
	struct push_notification *n = req->notification;

	r->workers[req->peer].in_flight--;
	map_del(&r->by_id, req->id);
	list_remove(&req->link);
	free(req);
	return n;
}

static void cancel_request(struct push_sender *sender, struct push_notification *n)
{
	end_request(container_of(sender, struct push_remote, sender), n->priv);
}

static void retry_request(struct push_remote *r, struct request *req, const char *reason)
{
	struct push_notification *n = end_request(r, req);

	n->done(n, PUSH_RETRY, 0, 0, reason);
}

static void on_result(void *arg, uint64_t peer, struct cursor *c)
{
	struct push_remote *r = arg;
	struct request *req = map_get(&r->by_id, cursor_u64(c));
	uint8_t outcome = cursor_u8(c);
	uint32_t retry_ms = cursor_u32(c);
	uint64_t gone_ms = cursor_u64(c);
	char reason[REASON_MAX + 1];
	struct push_notification *n;

	if (c->bad || !req || req->peer != peer || outcome > PUSH_RETRY)
		return;
	cursor_printable(c, reason, sizeof reason);
	n = end_request(r, req);
	n->done(n, outcome, retry_ms, gone_ms, reason);
}

static void set_offering(struct push_remote *r, uint64_t peer, bool offering)
{
	if (offering && !r->workers[peer].offering)
		metric_add(M_PUSH_WORKERS, 1);
	else if (!offering && r->workers[peer].offering)
		metric_sub(M_PUSH_WORKERS, 1);
	r->workers[peer].offering = offering;
}

/* The providers outlive the offer, so that devices can register while push workers restart. */
static void on_offer(void *arg, uint64_t peer, struct cursor *c)
{
	struct push_remote *r = arg;
	struct push_providers offer;

	if (!decode_providers(&offer, c) || peer < NODE_ID_LIMIT)
		return;
	set_offering(r, peer, offer.kinds);
	if (offer.kinds)
		push_set_remote_providers(r->push, &offer);
}

static void on_worker_up(void *arg, uint64_t peer)
{
	struct push_remote *r = arg;

	if (r->announced.kinds)
		send_providers(r->node, peer, &r->announced);
}

static void on_worker_down(void *arg, uint64_t peer)
{
	struct push_remote *r = arg;
	struct list lost;

	set_offering(r, peer, false);
	/* Collect the requests first, because the callback of one may cancel others. */
	list_init(&lost);
	LIST_FOREACH_SAFE(l, &r->requests) {
		if (container_of(l, struct request, link)->peer == peer) {
			list_remove(l);
			list_append(&lost, l);
		}
	}
	while (!list_empty(&lost))
		retry_request(r, container_of(lost.next, struct request, link),
			      "the push worker disconnected");
}

static void on_node_tick(void *arg, uint64_t now_ms)
{
	struct push_remote *r = arg;
	struct push_providers available = push_available_providers(r->push);

	if (!same_providers(&available, &r->announced)) {
		r->announced = available;
		for (uint64_t peer = NODE_ID_LIMIT; peer < PEER_ID_LIMIT; peer++)
			if (node_can_send(r->node, peer))
				send_providers(r->node, peer, &available);
	}
	if (!r->consuming && available.kinds) {
		r->consuming = true;
		push_consumer_configure(r->node, &r->sender, &r->cfg);
	}
	while (!list_empty(&r->requests)) {
		struct request *oldest = container_of(r->requests.next, struct request, link);

		if (oldest->deadline_ms > now_ms)
			break;
		retry_request(r, oldest, "the push worker did not respond");
	}
}

struct push_remote *push_remote_start(struct node *node, struct push *push,
				      const struct push_consumer_config *cfg)
{
	static const struct subsystem_ops ops = { .tick = on_node_tick,
						  .worker_up = on_worker_up,
						  .worker_down = on_worker_down };
	struct push_remote *r = xcalloc(1, sizeof *r);

	r->sender = (struct push_sender){ send_to_worker, cancel_request };
	r->node = node;
	r->push = push;
	r->cfg = *cfg;
	r->consuming = push_local_providers(push).kinds;
	map_init(&r->by_id);
	list_init(&r->requests);
	node_register(node, &ops, r);
	node_register_worker_message(node, MSG_PUSH_PROVIDERS, ROLE_PUSH, on_offer, r);
	node_register_worker_message(node, MSG_PUSH_RESULT, ROLE_PUSH, on_result, r);
	return r;
}

struct push_sender *push_remote_sender(struct push_remote *r)
{
	return &r->sender;
}

void push_remote_stop(struct push_remote *r)
{
	if (!r)
		return;
	node_unregister(r->node, r);
	map_release(&r->by_id);
	free(r);
}

/* ---- On a worker ------------------------------------------------------------------------- */

struct push_worker {
	struct node *node;
	struct push *push;
	struct push_sender *local;
	struct push_providers offer;
	struct list jobs;
};

struct job {
	struct list link;
	struct push_notification notification;
	struct push_worker *worker;
	uint64_t peer, id;
	uint8_t endpoint[];
};

static void on_job_done(struct push_notification *n, enum push_outcome outcome, uint32_t retry_ms,
			uint64_t gone_ms, const char *reason)
{
	struct job *job = container_of(n, struct job, notification);
	struct buf *msg = node_message_begin(job->worker->node, MSG_PUSH_RESULT);

	buf_u64(msg, job->id);
	buf_u8(msg, (uint8_t)outcome);
	buf_u32(msg, retry_ms);
	buf_u64(msg, gone_ms);
	buf_puts(msg, reason ? reason : "");
	node_message_send(job->worker->node, job->peer); /* The node retries a lost result. */
	list_remove(&job->link);
	free(job);
}

static void on_send(void *arg, uint64_t peer, struct cursor *c)
{
	struct push_worker *w = arg;
	struct push_notification n = { .done = on_job_done,
				       .trace = *node_trace_received(w->node) };
	uint64_t id = cursor_u64(c);
	struct job *job;
	int rv;

	cursor_copy(c, n.id, sizeof n.id);
	n.urgent = cursor_u8(c);
	n.call = cursor_u8(c);
	n.badge = cursor_u32(c);
	n.ttl_s = cursor_u32(c);
	if (c->bad || cursor_left(c) > PUSH_CMD_ENDPOINT_MAX)
		return;
	n.endpoint_len = (uint32_t)cursor_left(c);
	job = xmalloc(sizeof *job + n.endpoint_len);
	n.endpoint = job->endpoint;
	*job = (struct job){ .notification = n, .worker = w, .peer = peer, .id = id };
	memcpy(job->endpoint, c->p, n.endpoint_len);
	list_append(&w->jobs, &job->link);
	rv = w->local->send(w->local, &job->notification);
	/* Another worker may have the provider, for example during a rolling update. */
	if (rv)
		on_job_done(&job->notification, PUSH_RETRY, 0, 0,
			    rv == ERR_FULL ? "the queue of the push worker is full" :
					     "the push worker has no provider for this endpoint");
}

static void on_providers(void *arg, uint64_t peer, struct cursor *c)
{
	struct push_worker *w = arg;
	struct push_providers providers;

	(void)peer;
	if (decode_providers(&providers, c))
		push_set_remote_providers(w->push, &providers);
}

static void on_node_up(void *arg, uint64_t peer)
{
	struct push_worker *w = arg;

	if (w->offer.kinds)
		send_providers(w->node, peer, &w->offer);
}

/* Cancels the jobs of `peer`, or all jobs if it is 0. A restarted node reuses request IDs. */
static void cancel_jobs(void *arg, uint64_t peer)
{
	struct push_worker *w = arg;

	LIST_FOREACH_SAFE(l, &w->jobs) {
		struct job *job = container_of(l, struct job, link);

		if (peer && job->peer != peer)
			continue;
		w->local->cancel(w->local, &job->notification);
		list_remove(l);
		free(job);
	}
}

/* The offer changes when keys are reloaded, and when the worker drains. */
static void on_worker_tick(void *arg, uint64_t now_ms)
{
	struct push_worker *w = arg;
	struct push_providers offer = { 0 };

	(void)now_ms;
	if (!node_is_draining(w->node))
		offer = push_local_providers(w->push);
	if (same_providers(&offer, &w->offer))
		return;
	w->offer = offer;
	for (uint64_t peer = 1; peer < NODE_ID_LIMIT; peer++)
		if (node_can_send(w->node, peer))
			send_providers(w->node, peer, &offer);
}

struct push_worker *push_worker_start(struct node *node, struct push *push,
				      struct push_sender *local)
{
	static const struct subsystem_ops ops = { .tick = on_worker_tick,
						  .peer_up = on_node_up,
						  .peer_down = cancel_jobs };
	struct push_worker *w = xmalloc(sizeof *w);

	*w = (struct push_worker){
		.node = node, .push = push, .local = local, .offer = push_local_providers(push)
	};
	list_init(&w->jobs);
	node_register(node, &ops, w);
	node_register_message(node, MSG_PUSH_PROVIDERS, on_providers, w);
	node_register_message(node, MSG_PUSH_SEND, on_send, w);
	return w;
}

bool push_worker_is_idle(const struct push_worker *w)
{
	return list_empty(&w->jobs);
}

void push_worker_stop(struct push_worker *w)
{
	if (!w)
		return;
	cancel_jobs(w, 0);
	node_unregister(w->node, w);
	free(w);
}
