/* Translates the IDs of the requests and subscriptions that this node passes on. See proxy.h. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/server/metric.h"
#include "consensus/client/proxy.h"
#include "consensus/client/rpc.h"
#include "consensus/leader/stream.h"
#include "consensus/runtime/node_core.h"
#include "consensus/runtime/trace.h"

#include <stdlib.h>

#define EXCHANGES_MAX (1u << 20)

/* A request or subscription that has been passed on. */
struct exchange {
	struct list link; /* in proxy.open, or in proxy.failed */
	uint64_t client, client_id;
	uint64_t leader, id;
	uint8_t type; /* MSG_PROPOSE, MSG_QUERY or MSG_SUB */
	int status;   /* once it has failed */
};

struct proxy {
	struct node *node;
	uint64_t last_id;
	struct map by_id;	  /* the open exchanges */
	struct map subscriptions; /* the open subscriptions, by client_key() */
	struct list open;
	struct list failed; /* the client has not been notified yet */
	unsigned count;
};

struct buf *proxy_message_begin(struct node *n, struct route route, uint8_t type)
{
	struct buf *msg;

	if (route.peer == route.leader)
		return node_message_begin(n, type);
	msg = node_message_begin(n, MSG_PROXY_REQUEST);
	buf_u16(msg, (uint16_t)route.leader);
	buf_u8(msg, type);
	return msg;
}

/* ---- Exchanges --------------------------------------------------------------------------- */

static uint64_t client_key(uint64_t client, uint64_t client_id)
{
	return client << 48 ^ client_id;
}

/* Ends the exchange with the leader. */
static void detach(struct proxy *p, struct exchange *x)
{
	list_remove(&x->link);
	if (!map_del(&p->by_id, x->id) || x->type != MSG_SUB)
		return;
	map_del(&p->subscriptions, client_key(x->client, x->client_id));
	buf_u64(node_message_begin(p->node, MSG_UNSUB), x->id);
	if (node_can_send(p->node, x->leader))
		node_message_send(p->node, x->leader);
}

static void release(struct proxy *p, struct exchange *x)
{
	detach(p, x);
	p->count--;
	free(x);
}

static int send_failure(struct node *n, const struct exchange *x)
{
	struct buf *msg = node_message_begin(n, x->type == MSG_SUB ? MSG_END : MSG_RESULT);

	buf_u64(msg, x->client_id);
	buf_u32(msg, (uint32_t)x->status);
	return node_message_send(n, x->client);
}

/* A client that missed the failure would wait forever, so a full send queue only postpones it. */
static void fail(struct proxy *p, struct exchange *x, int status)
{
	detach(p, x);
	x->status = status;
	if (!subscription_peer_overloaded(p->node, x->client) && !send_failure(p->node, x))
		release(p, x);
	else
		list_append(&p->failed, &x->link);
}

static void fail_after_sending(struct proxy *p, struct exchange *x)
{
	fail(p, x, x->type == MSG_PROPOSE ? ERR_UNKNOWN_OUTCOME : ERR_UNAVAILABLE);
}

/* ---- From the client --------------------------------------------------------------------- */

static int send_to_leader(struct node *n, const struct exchange *x, uint8_t type,
			  const struct cursor *rest)
{
	struct buf *msg = node_message_begin(n, type);

	buf_u64(msg, x->id);
	buf_put(msg, rest->p, cursor_left(rest));
	if (node_trace_received(n)->span_id)
		node_trace_wrap(msg, node_trace_received(n));
	return node_message_send(n, x->leader);
}

static bool may_subscribe(const struct node *n, uint64_t peer)
{
	return peer < NODE_ID_LIMIT || net_worker_has_role(node_env(n)->net, peer, ROLE_GATEWAY);
}

/* The leader trusts this node with any request, so the worker's rights are checked here. */
static int admit(const struct proxy *p, const struct exchange *x, struct cursor rest)
{
	const struct node *n = p->node;

	if (x->type != MSG_SUB)
		cursor_bytes(&rest, x->type == MSG_QUERY ? RPC_QUERY_FIELDS : RPC_PROPOSE_FIELDS);
	if (rest.bad || cursor_left(&rest) > CMD_MAX)
		return ERR_FORMAT;
	if (x->type == MSG_SUB ? !may_subscribe(n, x->client) :
				 !rpc_is_permitted(n, x->client, x->type == MSG_QUERY, &rest))
		return ERR_PERM;
	if (!node_can_send(n, x->leader) ||
	    (x->type == MSG_SUB && map_get(&p->subscriptions, client_key(x->client, x->client_id))))
		return ERR_UNAVAILABLE;
	if (p->count >= EXCHANGES_MAX || subscription_peer_overloaded(p->node, x->leader))
		return x->type == MSG_SUB ? ERR_UNAVAILABLE : ERR_BUSY;
	return 0;
}

static void open_exchange(struct proxy *p, struct exchange request, const struct cursor *rest)
{
	struct exchange *x;

	request.id = ++p->last_id | PROXY_ID_BIT;
	request.status = admit(p, &request, *rest);
	if (!request.status && send_to_leader(p->node, &request, request.type, rest))
		request.status = ERR_UNAVAILABLE;
	if (request.status) {
		send_failure(p->node, &request);
		return;
	}
	x = xmalloc(sizeof *x);
	*x = request;
	p->count++;
	list_append(&p->open, &x->link);
	map_put(&p->by_id, x->id, x);
	if (x->type == MSG_SUB)
		map_put(&p->subscriptions, client_key(x->client, x->client_id), x);
	metric_add(M_PROXIED, 1);
}

static void continue_subscription(struct proxy *p, const struct exchange *request,
				  const struct cursor *rest)
{
	struct exchange *x = map_get(&p->subscriptions,
				     client_key(request->client, request->client_id));

	/* The ID may be chosen so that the key is that of another client. */
	if (!x || x->client != request->client)
		return;
	if (request->type == MSG_UNSUB)
		release(p, x);
	else if (send_to_leader(p->node, x, request->type, rest))
		fail_after_sending(p, x);
}

static void pass_datagram(struct node *n, const struct exchange *request, const struct cursor *rest)
{
	if (!may_subscribe(n, request->client) || !node_can_send(n, request->leader) ||
	    subscription_peer_congested(n, request->leader))
		return;
	buf_put(node_message_begin(n, MSG_DATAGRAM), rest->p, cursor_left(rest));
	node_message_send(n, request->leader);
}

static void on_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct proxy *p = arg;
	struct exchange request = { .client = peer, .leader = cursor_u16(c) };

	request.type = cursor_u8(c);
	if (request.type != MSG_DATAGRAM)
		request.client_id = cursor_u64(c);
	if (c->bad || request.leader >= NODE_ID_LIMIT || cursor_left(c) > NET_MESSAGE_MAX / 2)
		request.type = 0;
	switch (request.type) {
	case MSG_PROPOSE:
	case MSG_QUERY:
	case MSG_SUB:
		open_exchange(p, request, c);
		break;
	case MSG_CREDIT:
	case MSG_SUB_FLAGS:
	case MSG_UNSUB:
		continue_subscription(p, &request, c);
		break;
	case MSG_DATAGRAM:
		pass_datagram(p->node, &request, c);
		break;
	default:
		node_log_malformed(peer, MSG_PROXY_REQUEST);
	}
}

/* ---- From the leader --------------------------------------------------------------------- */

static bool is_response(uint8_t type)
{
	return type == MSG_RESULT || type == MSG_START || type == MSG_RECORDS ||
	       type == MSG_SUB_DATAGRAM || type == MSG_END;
}

bool proxy_handle_response(struct node *n, uint64_t peer, const uint8_t *message, size_t len)
{
	struct proxy *p = node_modules(n)->proxy;
	size_t at = len && message[0] == MSG_TRACED ? NODE_TRACE_ENVELOPE : 0;
	struct exchange *x;
	struct buf *copy;

	if (!p || len < at + 9 || !is_response(message[at]) ||
	    !(get_u64(message + at + 1) & PROXY_ID_BIT))
		return false;
	x = map_get(&p->by_id, get_u64(message + at + 1));
	if (!x || x->leader != peer)
		return true;
	copy = node_message_begin(n, message[0]);
	buf_put(copy, message + 1, len - 1);
	put_u64(copy->data + at + 1, x->client_id);
	/* The leader cannot see the queue to the client, and so does not pause for it. */
	if (subscription_peer_overloaded(n, x->client) || node_message_send(n, x->client))
		fail_after_sending(p, x);
	else if (message[at] == MSG_RESULT || message[at] == MSG_END)
		release(p, x);
	return true;
}

/* ---- Node events ------------------------------------------------------------------------- */

static void release_all_of(struct proxy *p, struct list *list, uint64_t client)
{
	LIST_FOREACH_SAFE(it, list)
		if (container_of(it, struct exchange, link)->client == client)
			release(p, container_of(it, struct exchange, link));
}

static void on_peer_down(void *arg, uint64_t peer)
{
	struct proxy *p = arg;

	release_all_of(p, &p->open, peer);
	release_all_of(p, &p->failed, peer);
	LIST_FOREACH_SAFE(it, &p->open)
		if (container_of(it, struct exchange, link)->leader == peer)
			fail_after_sending(p, container_of(it, struct exchange, link));
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct proxy *p = arg;

	(void)now_ms;
	LIST_FOREACH_SAFE(it, &p->failed) {
		struct exchange *x = container_of(it, struct exchange, link);

		if (!subscription_peer_overloaded(p->node, x->client) && !send_failure(p->node, x))
			release(p, x);
	}
}

static void on_close(void *arg)
{
	struct proxy *p = arg;
	struct list *link;

	while ((link = list_pop(&p->open)) || (link = list_pop(&p->failed)))
		free(container_of(link, struct exchange, link));
	map_release(&p->by_id);
	map_release(&p->subscriptions);
	free(p);
}

struct proxy *proxy_create(struct node *n)
{
	static const struct subsystem_ops ops = { .tick = on_tick,
						  .peer_down = on_peer_down,
						  .worker_down = on_peer_down,
						  .close = on_close };
	struct proxy *p = xcalloc(1, sizeof *p);

	p->node = n;
	map_init(&p->by_id);
	map_init(&p->subscriptions);
	list_init(&p->open);
	list_init(&p->failed);
	node_register(n, &ops, p);
	node_register_worker_message(n, MSG_PROXY_REQUEST, WORKER_ROLES, on_request, p);
	return p;
}
