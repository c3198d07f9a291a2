/* Definition of struct node, for the files that implement the node itself. Subsystems use
 * subsystem.h or node_core.h instead. */
#ifndef QUIPU_CONSENSUS_NODE_IMPL_H
#define QUIPU_CONSENSUS_NODE_IMPL_H

#include "consensus/runtime/loop.h"
#include "consensus/runtime/node_core.h"

struct subsystem {
	const struct subsystem_ops *ops;
	void *arg;
};

struct message_handler {
	peer_message_fn *fn;
	void *arg;
	bool from_workers; /* workers may send the message */
};

/* Iterates over the subsystems of node `n` that have a handler for `event`. */
#define FOREACH_HANDLER(it, n, event)                        \
	for (const struct subsystem *it = (n)->subsystems;   \
	     it < (n)->subsystems + (n)->n_subsystems; it++) \
		if (it->ops->event)

/* A phase of graceful shutdown. */
struct shutdown_phase {
	void (*done)(void *arg); /* NULL unless the phase is running */
	void *arg;
	uint64_t started_ms;
};

struct node {
	struct node_config cfg;
	struct node_env env;
	uint32_t n_shards;
	struct node_peer peers[PEER_ID_LIMIT];
	struct node_set connected;
	struct node_loop loop;

	struct node_modules modules;
	struct subsystem subsystems[NODE_SUBSYSTEMS_MAX];
	unsigned n_subsystems;
	struct message_handler message_handlers[UINT8_MAX + 1];
	struct trace_context received_trace; /* of the peer message that is being handled */

	bool draining, stopping, detached, halted; /* see the node_is_*() functions */
	struct shutdown_phase drain, stop;
};

/* Installs the node's callbacks in the transport. */
void node_attach_network(struct node *n);

/* Dispatches a peer message to its handler. `arg` is the node. */
void node_dispatch_message(void *arg, uint64_t peer, const uint8_t *p, size_t len);

/* Handles a TRACED message (trace.h). `arg` is the node. */
void node_on_traced_message(void *arg, uint64_t peer, struct cursor *body);

/* Notifies `peer`, or all peers if it is 0, that this node no longer accepts leadership. */
void node_announce_draining(struct node *n, uint64_t peer);

/* Continues the leadership transfers of a drain or stop. */
void node_drain_tick(struct node *n, uint64_t now_ms);

/* Runs the callback of node_stop() if the stop is complete. If this returns true, the callback may
 * have freed the node. */
bool node_finish_stop(struct node *n, uint64_t now_ms);

#endif
