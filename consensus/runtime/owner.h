/* The operations by which the files directly in consensus/ construct a node's runtime and report
 * events to it. Subsystems do not use them. */
#ifndef QUIPU_CONSENSUS_RUNTIME_OWNER_H
#define QUIPU_CONSENSUS_RUNTIME_OWNER_H

#include "consensus/runtime/node_core.h"

/* The steps of a graceful shutdown, in order. See the node_is_*() functions. */
enum node_phase { NODE_RUNNING, NODE_DRAINING, NODE_STOPPING, NODE_DETACHED };

/* Allocates a node without subsystems. The caller stores their handles in **modules. */
struct node *node_new(const struct node_config *cfg, const struct node_env *env,
		      struct node_modules **modules);

/* Replaces node_env.clock. */
void node_set_clock(struct node *n, struct clock *clock);

/* Opens node_journal(), which the caller must close. Fails like journal_open(). */
int node_open_journal(struct node *n, struct err *e);

/* Advances to `phase`, unless the node is past it. */
void node_enter_phase(struct node *n, enum node_phase phase);

/* Makes node_is_halted() true. */
void node_halt(struct node *n);

/* Runs the close() handlers and frees the node. */
void node_free(struct node *n);

/* Update node_peer() and node_connected_nodes(). They run no handlers. */
void peer_table_connect(struct node *n, uint64_t peer);
void peer_table_disconnect(struct node *n, uint64_t peer);

/* Passes a message, which starts with its type, to its handler if the peer may send it. */
void peer_table_dispatch(struct node *n, uint64_t peer, struct cursor *message);

/* Removes the message handlers that were registered with `arg`. */
void peer_table_unregister(struct node *n, void *arg);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct peer_table *peer_table_create(struct node *n);

#endif
