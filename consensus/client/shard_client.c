/* Commands and queries of the shard client. A request goes directly to a shard that this node
 * leads, and otherwise to the leader's node (rpc.h). */
#include "base/alloc.h"
#include "base/server/metric.h"
#include "consensus/client/proxy.h"
#include "consensus/client/relay_impl.h"
#include "consensus/client/rpc.h"
#include "consensus/client/shard_client.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/leader/proposal.h"
#include "consensus/leader/query.h"
#include "consensus/runtime/node_core.h"
#include "consensus/runtime/trace.h"
#include "consensus/shard/leader_cache.h"
#include "consensus/shard/shard_set.h"

#include <stdlib.h>

/* Forwarded calls occupy slots in a table. A request ID is slot | generation << 20. */
#define REMOTE_SLOTS_MAX (1u << 20)
#define NO_SLOT UINT32_MAX

struct forwarded_call {
	struct shard_call *call; /* NULL if the slot is free */
	struct route route;
	uint64_t sent_us;
	uint32_t generation; /* incremented when the slot is freed */
	uint32_t next_free;
	uint32_t shard;
	bool is_query;
};

struct call_table {
	struct forwarded_call *slots;
	uint32_t cap, used, free_head; /* free_head is NO_SLOT if the free list is empty */
};

struct shard_client {
	struct relay_client *relay; /* if set, only `request` is used besides it */
	struct node *node;
	struct buf request; /* see shard_client_request_buffer() */
	struct call_table forwarded;
	struct shard_call *done_head, **done_tail; /* failed calls that await their callback */
	uint64_t route_version;			   /* at the last check of the forwarded calls */
	uint64_t calls;				   /* number of requests in flight */
};

/* The client's state of a call, stored in its `priv` field. */
struct call_priv {
	struct shard_call *next;
	uint64_t id;
	struct trace_span span;
	enum span_type span_type;
	uint32_t shard;
	int status;
	uint32_t remote; /* slot + 1 while the call is forwarded, otherwise 0 */
};
static_assert(sizeof(struct call_priv) <= sizeof(((struct shard_call *)0)->priv), "call_priv fits");

static inline struct call_priv *call_priv(struct shard_call *c)
{
	return (struct call_priv *)(void *)c->priv;
}

/* ---- Table of forwarded calls ---- */

static uint64_t call_table_add(struct call_table *r, void *call, uint32_t shard, struct route route,
			       bool is_query, uint64_t now_us, uint32_t *slot)
{
	uint32_t i = r->free_head;
	struct forwarded_call *entry;

	if (i != NO_SLOT) {
		r->free_head = r->slots[i].next_free;
	} else {
		if (r->used == r->cap) {
			r->cap = r->cap ? 2 * r->cap : 256;
			AN(r->cap <= REMOTE_SLOTS_MAX);
			r->slots = xrealloc(r->slots, r->cap * sizeof *r->slots);
		}
		i = r->used++;
		r->slots[i].generation = 1;
	}
	entry = &r->slots[i];
	entry->call = call;
	entry->shard = shard;
	entry->route = route;
	entry->is_query = is_query;
	entry->sent_us = now_us;
	*slot = i + 1;
	return i | (uint64_t)entry->generation << 20;
}

static void call_table_remove(struct call_table *r, uint32_t i)
{
	struct forwarded_call *entry = &r->slots[i];

	entry->call = NULL;
	entry->generation = (entry->generation + 1) & 0xfffffff;
	entry->next_free = r->free_head;
	r->free_head = i;
}

static struct forwarded_call *call_table_find(struct call_table *r, uint64_t peer, uint64_t id)
{
	uint32_t i = (uint32_t)(id & (REMOTE_SLOTS_MAX - 1));

	/* A response to a cancelled call matches no slot. */
	if (i >= r->used || !r->slots[i].call || r->slots[i].generation != id >> 20 ||
	    r->slots[i].route.peer != peer)
		return NULL;
	return &r->slots[i];
}

static void release_slot(struct node *n, struct shard_call *c)
{
	struct call_priv *cp = call_priv(c);

	if (cp->remote)
		call_table_remove(&node_client(n)->forwarded, cp->remote - 1);
	cp->remote = 0;
}

/* ---- Completion ---- */

static void end_span(struct shard_call *c, const char *error)
{
	struct call_priv *cp = call_priv(c);

	TRACE_END(&cp->span, cp->span_type, .number = cp->shard, .error = error);
}

/* Schedules the callback with `status` and no result. */
static void shard_call_defer(struct node *n, struct shard_call *c, int status)
{
	struct call_priv *cp = call_priv(c);

	end_span(c, trace_error(status));
	cp->next = NULL;
	cp->status = status;
	*node_client(n)->done_tail = c;
	node_client(n)->done_tail = &cp->next;
}

/* The outcome of a query for one replica shows nothing about the leader. */
static int track_outage(struct node *n, struct shard_call *c, int status)
{
	return c->replica ? status :
			    leader_cache_track_outage(node_shard(n, call_priv(c)->shard), status);
}

static void shard_call_complete(struct node *n, struct shard_call *c, const struct fsm_result *r)
{
	if (r->status == FSM_MOVED) {
		slot_table_refresh(n);
		shard_call_defer(n, c, ERR_MOVED);
		node_request_poll(n);
		return;
	}
	if (r->status == FSM_UNREADABLE && !c->wants_cause) {
		shard_call_defer(n, c, ERR_UNAVAILABLE);
		node_request_poll(n);
		return;
	}
	end_span(c, NULL);
	track_outage(n, c, 0);
	node_client(n)->calls--;
	c->cb(c, 0, r);
}

static void on_local_result(struct node *n, const struct waiter *w, int status,
			    const struct fsm_result *r)
{
	if (!w->call)
		return;
	if (status)
		shard_call_defer(n, w->call, status);
	else
		shard_call_complete(n, w->call, r);
}

static bool on_poll(void *arg)
{
	struct node *n = arg;
	struct shard_call *c;
	unsigned remaining = 0;
	bool progress = false;

	/* A callback may cancel other calls, so each call is unlinked before its callback runs.
	 * Calls that a callback adds wait for the next round. */
	for (c = node_client(n)->done_head; c; c = call_priv(c)->next)
		remaining++;
	while (remaining-- && node_client(n)->done_head) {
		c = node_client(n)->done_head;
		node_client(n)->done_head = call_priv(c)->next;
		if (!node_client(n)->done_head)
			node_client(n)->done_tail = &node_client(n)->done_head;
		progress = true;
		node_client(n)->calls--;
		c->cb(c, track_outage(n, c, call_priv(c)->status), NULL);
	}
	return progress;
}

static void on_result(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint64_t id = cursor_u64(c);
	int status = (int)cursor_u32(c);
	struct forwarded_call *entry = call_table_find(&node_client(n)->forwarded, peer, id);
	struct shard_call *call;
	struct fsm_result r;

	if (!entry || c->bad)
		return;
	call = entry->call;
	if (!entry->is_query && call->deferral == DEFER_NEVER)
		metric_observe_us(M_STAGE_FORWARD, clock_us(node_env(n)->clock) - entry->sent_us);
	if (!call->replica)
		leader_cache_on_status(n, entry->shard, entry->route.leader, status);
	release_slot(n, call);
	if (!status && fsm_result_decode(&r, c->p, cursor_left(c), NULL))
		status = ERR_UNKNOWN_OUTCOME;
	if (status)
		shard_call_defer(n, call, status);
	else
		shard_call_complete(n, call, &r);
}

static void abandon_call(struct node *n, struct forwarded_call *entry)
{
	struct shard_call *call = entry->call;

	release_slot(n, call);
	shard_call_defer(n, call, entry->is_query ? ERR_UNAVAILABLE : ERR_UNKNOWN_OUTCOME);
}

static void on_peer_down(void *arg, uint64_t peer)
{
	const struct call_table *table = &node_client(arg)->forwarded;

	for (uint32_t i = 0; i < table->used; i++)
		if (table->slots[i].call && table->slots[i].route.peer == peer)
			abandon_call(arg, &table->slots[i]);
}

/* Fails the calls that wait on a poor link, if their retry can take a better route. */
static void on_tick(void *arg, uint64_t now_ms)
{
	struct shard_client *client = node_client(arg);

	(void)now_ms;
	if (client->route_version == leader_cache_version(arg))
		return;
	client->route_version = leader_cache_version(arg);
	for (uint32_t i = 0; i < client->forwarded.used; i++) {
		struct forwarded_call *entry = &client->forwarded.slots[i];

		if (entry->call && !entry->call->replica &&
		    leader_cache_should_abandon(node_shard(arg, entry->shard), entry->route))
			abandon_call(arg, entry);
	}
}

/* ---- Requests ---- */

static struct shard *begin_call(struct node *n, uint32_t shard, struct shard_call *c,
				enum span_type span_type)
{
	*call_priv(c) = (struct call_priv){ .span_type = span_type, .shard = shard };
	trace_start(&call_priv(c)->span, &c->trace);
	node_request_poll(n);
	node_client(n)->calls++;
	AN(shard < node_shard_count(n));
	if (node_client(n)->calls > SHARD_CLIENT_CALLS_MAX) {
		shard_call_defer(n, c, ERR_BUSY);
		return NULL;
	}
	return node_shard(n, shard);
}

static int forward_call(struct shard *s, uint8_t type, const void *request, size_t len,
			struct shard_call *c)
{
	struct node *n = s->node;
	struct route route = type == MSG_REPLICA_QUERY ?
				     (struct route){ .peer = c->replica, .leader = c->replica } :
				     leader_cache_route(s);
	uint64_t term;
	struct buf *msg;
	int rv;

	if (!route.peer)
		return ERR_NOT_LEADER;
	call_priv(c)->id = call_table_add(&node_client(n)->forwarded, c, s->id, route,
					  type != MSG_PROPOSE, clock_us(node_env(n)->clock),
					  &call_priv(c)->remote);
	msg = proxy_message_begin(n, route, type);
	buf_u64(msg, call_priv(c)->id);
	buf_u32(msg, s->id);
	if (type == MSG_PROPOSE) {
		leader_cache_get(s, &term);
		buf_u64(msg, term);
		buf_u8(msg, (uint8_t)c->deferral);
	}
	buf_put(msg, request, len);
	if (type == MSG_PROPOSE && trace_is_active(&call_priv(c)->span))
		node_trace_wrap(msg, &call_priv(c)->span.context);
	rv = node_message_send(n, route.peer);
	if (!rv)
		return 0;
	release_slot(n, c);
	return rv == ERR_FULL ? ERR_BUSY : ERR_UNAVAILABLE;
}

/* Until the feature level is active, a replica may be unable to apply the command, and the leader
 * may reject the query as malformed. */
static bool needs_higher_level(struct node *n, const void *request, size_t len)
{
	return fsm_command_level(node_env(n)->fsm, node_env(n)->fsm_arg, request, len) >
	       feature_level(n);
}

void shard_client_propose(struct shard_client *client, uint32_t shard, const void *cmd, size_t len,
			  struct shard_call *c)
{
	struct node *n = client->node;
	struct shard *s;
	int rv;

	if (client->relay) {
		relay_call(client->relay, RELAY_PROPOSE, shard, cmd, len, c);
		return;
	}
	s = begin_call(n, shard, c, SPAN_PROPOSE);
	if (!s)
		return;
	if (needs_higher_level(n, cmd, len))
		rv = ERR_BUSY;
	else if (s->role == RAFT_GROUP_LEADER)
		rv = shard_propose(
			s, cmd, len,
			&(struct waiter){ on_local_result, .call = c, .deferral = c->deferral },
			&call_priv(c)->span.context);
	else
		rv = forward_call(s, MSG_PROPOSE, cmd, len, c);
	if (rv)
		shard_call_defer(n, c, rv);
}

void node_propose_system(struct node *n, uint32_t shard, const struct system_cmd *cmd,
			 struct shard_call *c)
{
	struct buf *request = shard_client_request_buffer(node_client(n));
	const struct fsm *m = node_leads(n, shard) ? node_local_fsm(n, shard) : NULL;

	/* A corrupt row reads as a missing row, so the caller's decision may be wrong. The next
	 * poll of the shard stops the replica. */
	if (m && store_check(m->store, NULL)) {
		shard_schedule(node_shard(n, shard));
		if (begin_call(n, shard, c, SPAN_PROPOSE))
			shard_call_defer(n, c, ERR_UNAVAILABLE);
		return;
	}
	system_cmd_encode(request, cmd);
	shard_client_propose(node_client(n), shard, request->data, request->len, c);
}

void shard_client_query(struct shard_client *client, uint32_t shard, const void *query, size_t len,
			struct shard_call *c)
{
	struct node *n = client->node;
	struct shard *s;
	int rv;

	if (client->relay) {
		relay_call(client->relay, RELAY_QUERY, shard, query, len, c);
		return;
	}
	s = begin_call(n, shard, c, SPAN_QUERY);
	if (!s)
		return;
	if (needs_higher_level(n, query, len))
		rv = ERR_BUSY;
	else if (c->replica ? c->replica == node_id(n) : s->role == RAFT_GROUP_LEADER)
		rv = shard_query(s, query, len, &(struct waiter){ on_local_result, .call = c },
				 !c->replica);
	else
		rv = forward_call(s, c->replica ? MSG_REPLICA_QUERY : MSG_QUERY, query, len, c);
	if (rv)
		shard_call_defer(n, c, rv);
}

/* Cancellation is rare, so a linear search is acceptable. */
void shard_client_cancel(struct shard_client *client, struct shard_call *c)
{
	struct node *n = client->node;
	struct shard_call **pp = &client->done_head;

	if (client->relay) {
		relay_cancel(client->relay, c);
		return;
	}
	end_span(c, "cancelled");
	node_client(n)->calls--;
	if (call_priv(c)->remote) {
		release_slot(n, c);
		return;
	}
	for (; *pp; pp = &call_priv(*pp)->next) {
		if (*pp == c) {
			*pp = call_priv(c)->next;
			if (!*pp)
				node_client(n)->done_tail = pp;
			return;
		}
	}
	proposal_cancel(node_shard(n, call_priv(c)->shard), c);
	shard_cancel_query(node_shard(n, call_priv(c)->shard), c);
}

/* ---- Accessors and lifecycle ---- */

uint32_t shard_client_shard_count(const struct shard_client *client)
{
	return client->relay ? relay_view(client->relay)->shard_count :
			       node_shard_count(client->node);
}

uint32_t shard_client_initial_shard_count(const struct shard_client *client)
{
	return client->relay ? relay_view(client->relay)->initial_shard_count :
			       node_initial_shard_count(client->node);
}

uint32_t shard_client_shard_of(const struct shard_client *client, uint64_t key)
{
	return client->relay ? relay_shard_of(client->relay, key) :
			       node_shard_of(client->node, key);
}

uint32_t shard_client_slot_epoch(const struct shard_client *client)
{
	return client->relay ? relay_view(client->relay)->slot_epoch :
			       slot_table_epoch(client->node);
}

bool shard_client_can_route(const struct shard_client *client)
{
	if (client->relay)
		return relay_view(client->relay)->can_route;
	return !node_is_worker(client->node) || slot_table_epoch(client->node);
}

uint32_t shard_client_epoch(const struct shard_client *client)
{
	return client->relay ? relay_view(client->relay)->cluster_epoch : node_epoch(client->node);
}

uint32_t shard_client_feature_level(const struct shard_client *client)
{
	return client->relay ? relay_view(client->relay)->feature_level :
			       feature_level(client->node);
}

struct buf *shard_client_request_buffer(struct shard_client *client)
{
	buf_clear(&client->request);
	return &client->request;
}

struct shard_client *node_client(struct node *n)
{
	return node_modules(n)->shard_client;
}

struct node *shard_client_node(const struct shard_client *client)
{
	return client->node;
}

uint64_t shard_client_in_flight(const struct shard_client *client)
{
	return client->calls;
}

bool shard_client_has_callbacks(const struct shard_client *client)
{
	return client->done_head != NULL;
}

uint64_t rpc_request_id(struct shard_call *c)
{
	return call_priv(c)->remote ? call_priv(c)->id : 0;
}

struct relay_client *shard_client_relay(const struct shard_client *client)
{
	return client->relay;
}

struct shard_client *shard_client_new_relayed(struct relay_client *relay)
{
	struct shard_client *client = xcalloc(1, sizeof *client);

	client->relay = relay;
	return client;
}

void shard_client_free(struct shard_client *client)
{
	free(client->forwarded.slots);
	buf_release(&client->request);
	free(client);
}

static void on_close(void *arg)
{
	shard_client_free(node_client(arg));
}

static const struct subsystem_ops handlers = {
	.poll = on_poll,
	.tick = on_tick,
	.peer_down = on_peer_down,
	.close = on_close,
};

struct shard_client *shard_client_create(struct node *n)
{
	struct shard_client *state = xcalloc(1, sizeof *state);

	state->node = n;
	state->done_tail = &state->done_head;
	state->forwarded.free_head = NO_SLOT;
	node_register(n, &handlers, n);
	node_register_message(n, MSG_RESULT, on_result, n);
	return state;
}
