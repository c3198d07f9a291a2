/* Exchanges the addresses of connected nodes with peers and workers. See addresses.h. */
#include "base/alloc.h"
#include "consensus/cluster/addresses.h"
#include "consensus/cluster/node_table.h"
#include "consensus/runtime/node_core.h"

#include <stdlib.h>
#include <string.h>

/* Well below the time for which a node must be connected before it receives leaderships. */
#define REQUEST_INTERVAL_MS 500

struct addresses {
	struct node *n;
	struct net *net;
	uint64_t request_ms; /* monotonic time of the next request */
	uint64_t asked;	     /* the node that received the last request */
	char announced[NODE_ID_LIMIT][NET_ADDRESS_MAX]; /* empty unless the node is connected */
};

static void put_address(struct buf *msg, uint64_t id, const char *address)
{
	buf_u16(msg, (uint16_t)id);
	buf_u8(msg, (uint8_t)strlen(address));
	buf_puts(msg, address);
}

static void on_peer_up(void *arg, uint64_t peer)
{
	struct addresses *state = arg;
	char address[NET_ADDRESS_MAX];

	if (node_is_worker(state->n) || !state->net->ops->local_address(state->net, peer, address))
		return;
	put_address(node_message_begin(state->n, MSG_ADDRESSES), node_id(state->n), address);
	node_message_send(state->n, peer); /* The queue of a new connection has space. */
}

static void on_peer_down(void *arg, uint64_t peer)
{
	struct addresses *state = arg;

	state->announced[peer][0] = 0;
}

static void on_addresses(void *arg, uint64_t peer, struct cursor *c)
{
	struct addresses *state = arg;

	while (cursor_left(c)) {
		char address[NET_ADDRESS_MAX] = "";
		uint16_t id = cursor_u16(c);
		uint8_t len = cursor_u8(c);
		const char *text = (const char *)cursor_bytes(c, len);

		if (c->bad || !id || id >= NODE_ID_LIMIT || len >= sizeof address ||
		    !node_address_valid(text, len)) {
			node_log_malformed(peer, MSG_ADDRESSES);
			return;
		}
		memcpy(address, text, len);
		/* Only a node's own announcement is passed on, so a stale one cannot circulate. */
		if (id == peer)
			memcpy(state->announced[id], address, sizeof address);
		state->net->ops->suggest_address(state->net, id, address);
	}
}

static void on_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct addresses *state = arg;
	struct buf *msg = node_message_begin(state->n, MSG_ADDRESSES);
	size_t empty = msg->len;

	for (unsigned i = 0; i < NODE_ID_MAX && cursor_left(c) >= sizeof(uint16_t); i++) {
		uint16_t id = cursor_u16(c);

		if (id < NODE_ID_LIMIT && state->announced[id][0])
			put_address(msg, id, state->announced[id]);
	}
	if (msg->len > empty)
		node_message_send(state->n, peer); /* The peer repeats its request. */
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct addresses *state = arg;
	struct node *n = state->n;
	struct node_set missing;
	struct buf *msg;

	if (now_ms < state->request_ms || !node_has_connection(n))
		return;
	state->request_ms = now_ms + REQUEST_INTERVAL_MS;
	missing = node_set_difference(node_table_members(n), *node_connected_nodes(n));
	node_set_remove(&missing, node_id(n));
	if (node_set_is_empty(missing))
		return;
	do
		state->asked = state->asked % NODE_ID_MAX + 1;
	while (!node_set_has(node_connected_nodes(n), state->asked));
	msg = node_message_begin(n, MSG_ADDRESS_REQUEST);
	FOREACH_NODE(id, &missing)
		buf_u16(msg, (uint16_t)id);
	node_message_send(n, state->asked); /* The next request makes up for a failure. */
}

void addresses_start(struct node *n)
{
	static const struct subsystem_ops ops = {
		.tick = on_tick,
		.peer_up = on_peer_up,
		.peer_down = on_peer_down,
		.close = free,
	};
	struct net *net = node_env(n)->net;
	struct addresses *state;

	if (!net || !net->ops->local_address)
		return;
	state = xcalloc(1, sizeof *state);
	state->n = n;
	state->net = net;
	node_register(n, &ops, state);
	node_register_message(n, MSG_ADDRESSES, on_addresses, state);
	node_register_worker_message(n, MSG_ADDRESS_REQUEST, WORKER_ROLES, on_request, state);
}
