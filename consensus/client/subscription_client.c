/* The client's end of subscriptions and datagrams (consensus/client/shard_client.h). A subscription
 * streams the records of one key, such as an account's inbox, from the shard's leader. A datagram
 * is a small best-effort message that bypasses the log. Each operation runs locally if this node
 * leads the shard, and is otherwise sent to the leader. */
#include "base/alloc.h"
#include "consensus/client/proxy.h"
#include "consensus/client/relay_impl.h"
#include "consensus/client/rpc.h"
#include "consensus/client/subscription_client.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/health/link_health.h"
#include "consensus/leader/stream.h"
#include "consensus/runtime/node_core.h"
#include "consensus/runtime/trace.h"
#include "consensus/shard/leader_cache.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <stdlib.h>
#include <string.h>

struct subscription_client {
	struct node *node;
	struct map by_id;     /* ID -> struct shard_subscription that a peer serves */
	struct list remote;   /* the same subscriptions, oldest first */
	struct list ended;    /* subscriptions whose end() callback is due */
	struct list poll_end; /* during a poll, follows the entries of `ended` that it handles */
	uint64_t count, last_id;
	uint64_t proxied;	/* subscriptions whose route has a proxy */
	uint64_t route_version; /* at the last check of the routes */
};

/* Stored in shard_subscription.priv. */
struct sub_state {
	struct list link;      /* in `remote` or `ended` */
	struct stream *stream; /* set if this node is the leader */
	struct route route;    /* set if another node is the leader */
	uint64_t id;	       /* likewise */
	uint32_t shard;
	int end_status;
};
static_assert(sizeof(struct sub_state) <= sizeof(((struct shard_subscription *)0)->priv),
	      "sub_state fits");

static struct subscription_client *subscriptions_of(const struct shard_client *client)
{
	return node_modules(shard_client_node(client))->subscription_client;
}

static struct sub_state *state_of(struct shard_subscription *sub)
{
	return (struct sub_state *)(void *)sub->priv;
}

static struct shard_subscription *sub_of(struct list *link)
{
	return container_of(container_of(link, struct sub_state, link), struct shard_subscription,
			    priv);
}

static struct buf *begin_message(struct node *n, uint8_t type, const struct sub_state *state)
{
	struct buf *message = proxy_message_begin(n, state->route, type);

	buf_u64(message, state->id);
	return message;
}

static void detach_from_leader(struct node *n, struct sub_state *state)
{
	if (state->stream)
		stream_close(state->stream);
	if (state->route.peer) {
		node_modules(n)->subscription_client->proxied -= state->route.peer !=
								 state->route.leader;
		map_del(&node_modules(n)->subscription_client->by_id, state->id);
		begin_message(n, MSG_UNSUB, state);
		node_message_send(n, state->route.peer);
	}
	state->stream = NULL;
	state->route = (struct route){ 0 };
	state->id = 0;
	list_remove(&state->link);
	node_request_poll(n);
}

/* Detaches `sub` from its leader and schedules its end() callback. */
static void subscription_client_end(struct node *n, struct shard_subscription *sub, int status)
{
	struct sub_state *state = state_of(sub);

	detach_from_leader(n, state);
	state->end_status = status;
	list_append(&node_modules(n)->subscription_client->ended, &state->link);
	if (status == ERR_MOVED)
		slot_table_refresh(n);
}

uint64_t subscription_client_count(const struct node *n)
{
	return node_modules(n)->subscription_client->count;
}

uint64_t subscription_client_id(struct shard_subscription *sub)
{
	return state_of(sub)->id;
}

/* ---- Client operations ------------------------------------------------------------------- */

static int subscribe_remote(struct subscription_client *subs, struct shard_subscription *sub)
{
	struct sub_state *state = state_of(sub);
	struct node *n = subs->node;
	struct route route = leader_cache_route(node_shard(n, state->shard));
	struct buf *message;

	if (!route.peer)
		return ERR_NOT_LEADER;
	if (subscription_peer_overloaded(n, route.peer))
		return ERR_UNAVAILABLE;
	state->route = route;
	subs->proxied += route.peer != route.leader;
	state->id = ++subs->last_id;
	map_put(&subs->by_id, state->id, sub);
	list_append(&subs->remote, &state->link);
	message = begin_message(n, MSG_SUB, state);
	buf_u32(message, state->shard);
	buf_u64(message, sub->key);
	buf_u32(message, sub->reader);
	buf_u32(message, sub->window);
	buf_u64(message, sub->from);
	buf_u64(message, sub->session_ms);
	buf_u8(message, sub->yields);
	return node_message_send(n, state->route.peer) ? ERR_UNAVAILABLE : 0;
}

void shard_client_subscribe(struct shard_client *client, uint32_t shard,
			    struct shard_subscription *sub)
{
	struct sub_state *state = state_of(sub);
	struct node *n = shard_client_node(client);
	int rv = 0;

	if (shard_client_relay(client)) {
		relay_subscribe(shard_client_relay(client), shard, sub);
		return;
	}
	AN(shard < node_shard_count(n));
	memset(sub->priv, 0, sizeof sub->priv);
	list_init(&state->link);
	state->shard = shard;
	node_request_poll(n);
	if (subscriptions_of(client)->count++ >= SUBSCRIPTIONS_MAX)
		rv = ERR_UNAVAILABLE;
	else if (node_shard(n, shard)->role == RAFT_GROUP_LEADER)
		state->stream = stream_open_local(node_shard(n, shard), sub,
						  subscription_client_end);
	else
		rv = subscribe_remote(subscriptions_of(client), sub);
	if (rv)
		subscription_client_end(n, sub, rv);
}

void shard_client_unsubscribe(struct shard_client *client, struct shard_subscription *sub)
{
	if (shard_client_relay(client)) {
		relay_unsubscribe(shard_client_relay(client), sub);
		return;
	}
	subscriptions_of(client)->count--;
	detach_from_leader(shard_client_node(client), state_of(sub));
}

static void send_credit(struct node *n, struct shard_subscription *sub, uint64_t acked,
			enum stream_pause pause)
{
	struct sub_state *state = state_of(sub);

	node_request_poll(n);
	if (state->stream) {
		stream_credit(state->stream, acked, sub->window, pause);
	} else if (state->route.peer) {
		struct buf *message = begin_message(n, MSG_CREDIT, state);

		buf_u64(message, acked);
		buf_u32(message, sub->window);
		buf_u8(message, (uint8_t)pause);
		/* Lost credit could stall the stream forever, so make the client resubscribe. */
		if (node_message_send(n, state->route.peer) == ERR_FULL)
			subscription_client_end(n, sub, ERR_UNAVAILABLE);
	}
}

void shard_client_credit(struct shard_client *client, struct shard_subscription *sub,
			 uint64_t acked, uint32_t window)
{
	sub->window = window;
	if (shard_client_relay(client)) {
		relay_credit(shard_client_relay(client), sub, acked);
		return;
	}
	send_credit(shard_client_node(client), sub, acked, STREAM_UNCHANGED);
}

void shard_client_pause(struct shard_client *client, struct shard_subscription *sub, bool paused)
{
	if (shard_client_relay(client)) {
		relay_pause(shard_client_relay(client), sub, paused);
		return;
	}
	send_credit(shard_client_node(client), sub, 0, paused ? STREAM_PAUSE : STREAM_RESUME);
}

void shard_client_set_flags(struct shard_client *client, struct shard_subscription *sub,
			    uint8_t flags)
{
	struct sub_state *state = state_of(sub);

	if (shard_client_relay(client)) {
		relay_set_flags(shard_client_relay(client), sub, flags);
	} else if (state->stream) {
		stream_set_flags(state->stream, flags);
	} else if (state->route.peer) {
		buf_u8(begin_message(shard_client_node(client), MSG_SUB_FLAGS, state), flags);
		node_message_send(shard_client_node(client), state->route.peer);
	}
}

void shard_client_send_datagram(struct shard_client *client, uint32_t shard, const uint8_t *data,
				size_t len)
{
	struct buf *message;
	struct node *n = shard_client_node(client);
	struct route route;

	if (shard_client_relay(client)) {
		relay_send_datagram(shard_client_relay(client), shard, data, len);
		return;
	}
	AN(shard < node_shard_count(n));
	if (node_shard(n, shard)->role == RAFT_GROUP_LEADER) {
		shard_receive_datagram(node_shard(n, shard), data, len);
		return;
	}
	route = leader_cache_route(node_shard(n, shard));
	if (!route.peer || subscription_peer_congested(n, route.peer))
		return;
	message = proxy_message_begin(n, route, MSG_DATAGRAM);
	buf_u32(message, shard);
	buf_put(message, data, len);
	node_message_send(n, route.peer);
}

/* ---- Peer messages ----------------------------------------------------------------------- */

/* Reads the ID at the start of a message. Returns NULL if that subscription has ended. */
static struct shard_subscription *find_sub(struct subscription_client *subs, uint64_t peer,
					   struct cursor *body)
{
	struct shard_subscription *sub = map_get(&subs->by_id, cursor_u64(body));

	return sub && !body->bad && state_of(sub)->route.peer == peer ? sub : NULL;
}

static void on_start(void *arg, uint64_t peer, struct cursor *body)
{
	struct subscription_client *subs = arg;
	struct shard_subscription *sub = find_sub(subs, peer, body);
	struct fsm_result start;
	struct err e;

	if (!sub)
		return;
	if (fsm_result_decode(&start, body->p, cursor_left(body), &e))
		subscription_client_end(subs->node, sub, ERR_UNAVAILABLE);
	else
		sub->start(sub, &start);
}

static void on_records(void *arg, uint64_t peer, struct cursor *body)
{
	struct subscription_client *subs = arg;
	struct shard_subscription *sub = find_sub(subs, peer, body);
	struct record record;
	uint64_t id;

	if (!sub)
		return;
	id = state_of(sub)->id;
	while (cursor_left(body)) {
		if (record_get_wire(&record, body)) {
			subscription_client_end(subs->node, sub, ERR_UNAVAILABLE);
			return;
		}
		if (cursor_left(body))
			sub->record(sub, &record);
		else
			subscription_deliver(sub, &record, node_trace_received(subs->node));
		if (!map_get(&subs->by_id, id))
			return; /* unsubscribed in the callback */
	}
	sub->flush(sub);
}

static void on_datagram(void *arg, uint64_t peer, struct cursor *body)
{
	struct shard_subscription *sub = find_sub(arg, peer, body);

	if (sub && sub->datagram)
		sub->datagram(sub, body->p, cursor_left(body));
}

static void on_end(void *arg, uint64_t peer, struct cursor *body)
{
	struct subscription_client *subs = arg;
	struct shard_subscription *sub = find_sub(subs, peer, body);
	int status = (int)cursor_u32(body);

	if (!sub)
		return;
	leader_cache_on_status(subs->node, state_of(sub)->shard, state_of(sub)->route.leader,
			       status);
	subscription_client_end(subs->node, sub, body->bad || !status ? ERR_UNAVAILABLE : status);
}

/* ---- Node events ------------------------------------------------------------------------- */

/* Runs the deferred callbacks. Work that they add waits for the next poll. */
static bool on_poll(void *arg)
{
	struct subscription_client *subs = arg;
	struct list *l;

	if (list_empty(&subs->ended))
		return false;
	list_append(&subs->ended, &subs->poll_end);
	while ((l = list_pop(&subs->ended)) != &subs->poll_end) {
		struct shard_subscription *sub = sub_of(l);
		int status = state_of(sub)->end_status;

		/* A working leader also ends subscriptions with ERR_UNAVAILABLE. */
		if (status == ERR_NOT_LEADER)
			status = leader_cache_track_outage(
				node_shard(subs->node, state_of(sub)->shard), status);
		subs->count--;
		sub->end(sub, status);
	}
	return true;
}

static void on_peer_down(void *arg, uint64_t peer)
{
	struct subscription_client *subs = arg;

	LIST_FOREACH_SAFE(l, &subs->remote)
		if (state_of(sub_of(l))->route.peer == peer)
			subscription_client_end(subs->node, sub_of(l), ERR_UNAVAILABLE);
}

/* Ends the subscriptions for which there is a better route: one without a poor link, or a direct
 * one that has recovered. */
static void on_tick(void *arg, uint64_t now_ms)
{
	struct subscription_client *subs = arg;
	struct node *n = subs->node;

	(void)now_ms;
	if (subs->route_version == leader_cache_version(n) || (!subs->proxied && !link_any_poor(n)))
		return;
	subs->route_version = leader_cache_version(n);
	LIST_FOREACH_SAFE(l, &subs->remote) {
		const struct sub_state *state = state_of(sub_of(l));
		struct route r = state->route;

		if (leader_cache_should_abandon(node_shard(n, state->shard), r) ||
		    (r.peer != r.leader && link_get(n, node_id(n), r.leader) == LINK_GOOD))
			subscription_client_end(n, sub_of(l), ERR_UNAVAILABLE);
	}
}

static void on_close(void *arg)
{
	struct subscription_client *subs = arg;

	map_release(&subs->by_id);
	free(subs);
}

struct subscription_client *subscription_client_create(struct node *n)
{
	static const struct subsystem_ops ops = {
		.poll = on_poll,
		.tick = on_tick,
		.peer_down = on_peer_down,
		.close = on_close,
	};
	struct subscription_client *subs = xcalloc(1, sizeof *subs);

	subs->node = n;
	map_init(&subs->by_id);
	list_init(&subs->remote);
	list_init(&subs->ended);
	node_register(n, &ops, subs);
	node_register_message(n, MSG_START, on_start, subs);
	node_register_message(n, MSG_RECORDS, on_records, subs);
	node_register_message(n, MSG_SUB_DATAGRAM, on_datagram, subs);
	node_register_message(n, MSG_END, on_end, subs);
	return subs;
}
