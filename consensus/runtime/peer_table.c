/* Tracks which peers are connected, sends messages to them, and dispatches their messages to the
 * registered handlers. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "consensus/runtime/owner.h"
#include "consensus/runtime/trace.h"

#include <inttypes.h>
#include <stdlib.h>

struct message_handler {
	peer_message_fn *fn;
	void *arg;
	unsigned worker_roles; /* of the workers that may send the message */
};

struct peer_table {
	struct node_peer peers[PEER_ID_LIMIT];
	struct node_set connected;
	struct message_handler handlers[UINT8_MAX + 1];
	struct buf message;		     /* see node_message_begin() */
	struct trace_context received_trace; /* of the message that is being handled */
};

static struct peer_table *state_of(const struct node *n)
{
	return node_modules(n)->peer_table;
}

void peer_table_connect(struct node *n, uint64_t peer)
{
	state_of(n)->peers[peer].connected_ms = node_now_ms(n);
	state_of(n)->peers[peer].draining = false;
	if (peer < NODE_ID_LIMIT)
		node_set_add(&state_of(n)->connected, peer);
}

void peer_table_disconnect(struct node *n, uint64_t peer)
{
	state_of(n)->peers[peer].connected_ms = 0;
	state_of(n)->peers[peer].connection++;
	node_set_remove(&state_of(n)->connected, peer);
}

const struct node_peer *node_peer(const struct node *n, uint64_t id)
{
	return &state_of(n)->peers[id];
}

bool node_can_send(const struct node *n, uint64_t peer)
{
	return node_env(n)->net && peer && peer != node_id(n) &&
	       node_env(n)->net->ops->is_up(node_env(n)->net, peer);
}

bool node_has_connection(const struct node *n)
{
	return !node_set_is_empty(state_of(n)->connected);
}

const struct node_set *node_connected_nodes(const struct node *n)
{
	return &state_of(n)->connected;
}

void node_log_malformed(uint64_t peer, enum peer_message_type type)
{
	log_event(LOG_WARN, "peer_message_invalid", "peer=%" PRIu64 " type=%u reason=\"malformed\"",
		  peer, (unsigned)type);
}

void node_register_message(struct node *n, uint8_t type, peer_message_fn *handler, void *arg)
{
	AN(!state_of(n)->handlers[type].fn);
	state_of(n)->handlers[type] = (struct message_handler){ .fn = handler, .arg = arg };
}

void node_register_worker_message(struct node *n, uint8_t type, unsigned roles,
				  peer_message_fn *handler, void *arg)
{
	node_register_message(n, type, handler, arg);
	state_of(n)->handlers[type].worker_roles = roles;
}

struct buf *node_message_begin(struct node *n, uint8_t type)
{
	buf_clear(&state_of(n)->message);
	buf_u8(&state_of(n)->message, type);
	return &state_of(n)->message;
}

int node_message_send(struct node *n, uint64_t peer)
{
	return node_env(n)->net->ops->send(node_env(n)->net, peer, state_of(n)->message.data,
					   state_of(n)->message.len, NULL, 0);
}

void peer_table_unregister(struct node *n, void *arg)
{
	for (unsigned i = 0; i <= UINT8_MAX; i++)
		if (state_of(n)->handlers[i].arg == arg)
			state_of(n)->handlers[i] = (struct message_handler){ 0 };
}

void peer_table_dispatch(struct node *n, uint64_t peer, struct cursor *message)
{
	uint8_t type = cursor_u8(message);
	const struct message_handler *handler = &state_of(n)->handlers[type];

	state_of(n)->peers[peer].received++;
	if (peer >= NODE_ID_LIMIT &&
	    !net_worker_has_role(node_env(n)->net, peer, handler->worker_roles)) {
		log_event(LOG_WARN, "peer_message_invalid",
			  "peer=%" PRIu64 " type=%u reason=\"not allowed from this worker\"", peer,
			  type);
		return;
	}
	if (handler->fn) {
		handler->fn(handler->arg, peer, message);
		return;
	}
	log_event(LOG_WARN, "peer_message_invalid",
		  "peer=%" PRIu64 " type=%u reason=\"unknown type\"", peer, type);
}

const struct trace_context *node_trace_received(const struct node *n)
{
	return &state_of(n)->received_trace;
}

/* The inner message passes the same checks as any other, including those of the peer's rights. */
static void on_traced_message(void *arg, uint64_t peer, struct cursor *body)
{
	struct node *n = arg;
	struct trace_context context;

	context.trace_id[0] = cursor_u64(body);
	context.trace_id[1] = cursor_u64(body);
	context.span_id = cursor_u64(body);
	if (body->bad || !cursor_left(body) || body->p[0] == MSG_TRACED) {
		node_log_malformed(peer, MSG_TRACED);
		return;
	}
	state_of(n)->received_trace = context;
	peer_table_dispatch(n, peer, body);
	state_of(n)->received_trace.span_id = 0;
}

static void on_draining(void *arg, uint64_t peer, struct cursor *body)
{
	(void)body;
	state_of(arg)->peers[peer].draining = true;
}

static void on_close(void *arg)
{
	buf_release(&state_of(arg)->message);
	free(state_of(arg));
}

struct peer_table *peer_table_create(struct node *n)
{
	static const struct subsystem_ops ops = { .close = on_close };
	struct peer_table *table = xcalloc(1, sizeof *table);

	table->handlers[MSG_DRAINING] = (struct message_handler){ .fn = on_draining, .arg = n };
	table->handlers[MSG_TRACED] = (struct message_handler){ on_traced_message, n,
								WORKER_ROLES };
	node_register(n, &ops, n);
	return table;
}
