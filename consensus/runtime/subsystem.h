/* Interface between a node and the subsystems that run on its event loop.
 *
 * A subsystem keeps its own state and registers handlers, so the node does not need to know its
 * type. Call every function here from the node's event loop. */
#ifndef QUIPU_CONSENSUS_RUNTIME_SUBSYSTEM_H
#define QUIPU_CONSENSUS_RUNTIME_SUBSYSTEM_H

#include "base/buf.h"
#include "base/cluster/node_set.h"
#include "base/cluster/role.h"
#include "base/cursor.h"
#include "consensus/runtime/config.h"
#include "consensus/transport/message_type.h"

#define NODE_SUBSYSTEMS_MAX 64

struct node;

/* Event handlers of a subsystem. Any of them may be NULL. For each event, handlers run in the
 * order of registration. All times are monotonic. */
struct subsystem_ops {
	/* Does a bounded amount of pending work, after the shards have applied their committed
	 * entries. Returns true if it made progress; the node then polls again in the same loop
	 * iteration. */
	bool (*poll)(void *arg);
	/* Periodic maintenance: runs every 100 ms, or every 20 ms while the node drains. */
	void (*tick)(void *arg, uint64_t now_ms);
	/* Returns the time at which timer() must run next, or UINT64_MAX. */
	uint64_t (*deadline_ms)(void *arg);
	/* Runs in every node_tick(), so possibly before the subsystem's own deadline. */
	void (*timer)(void *arg, uint64_t now_ms);
	/* This node became the leader of `shard`, or no longer leads it. The handler also runs with
	 * `leading` false when a follower replica fails or is removed. */
	void (*leadership)(void *arg, uint32_t shard, bool leading);
	/* The local replica has become faulty, and its Raft group has stopped. */
	void (*replica_failed)(void *arg, uint32_t shard);
	/* The store and Raft group of the local replica are about to close, while the node runs. */
	void (*replica_closing)(void *arg, uint32_t shard);
	/* The cluster has a new shard, which has no local replica yet. */
	void (*shard_added)(void *arg, uint32_t shard);
	/* A local replica applied a batch that raised `events` (consensus/fsm/fsm.h). */
	void (*fsm_events)(void *arg, uint32_t shard, uint32_t events);
	/* Returns true if the leader of `shard` must not change its voters yet. The change fails
	 * with ERR_BUSY and is retried, so the delay must be short. */
	bool (*delays_membership_change)(void *arg, uint32_t shard);
	/* The connection to `peer` was established or lost. */
	void (*peer_up)(void *arg, uint64_t peer);
	void (*peer_down)(void *arg, uint64_t peer);
	/* The same for a worker, whose `peer` is from NODE_ID_LIMIT to PEER_ID_LIMIT - 1. */
	void (*worker_up)(void *arg, uint64_t peer);
	void (*worker_down)(void *arg, uint64_t peer);
	/* Frees the subsystem in node_close(). The shards are already closed, and pending requests
	 * will never complete. Subsystems close in reverse order of registration. */
	void (*close)(void *arg);
};

/* Registers a subsystem. `ops` is not copied. `arg` is passed to every handler. */
void node_register(struct node *n, const struct subsystem_ops *ops, void *arg);

/* Iterates over the `arg` values that were registered with `ops`. *position starts at 0. Returns
 * NULL at the end. */
void *node_next_subsystem(const struct node *n, const struct subsystem_ops *ops,
			  unsigned *position);

/* Removes the event and message handlers that were registered with `arg`, without calling close().
 * Must not be called from a handler. */
void node_unregister(struct node *n, void *arg);

/* Handles a peer message. `body` starts after the type byte and is valid during the call. */
typedef void peer_message_fn(void *arg, uint64_t peer, struct cursor *body);

/* Registers the only handler for peer messages of `type`. */
void node_register_message(struct node *n, uint8_t type, peer_message_fn *handler, void *arg);

/* Like node_register_message(), but workers with one of `roles` may also send the message. The
 * handler must accept any `peer` below PEER_ID_LIMIT. Other messages from workers are dropped. */
void node_register_worker_message(struct node *n, uint8_t type, unsigned roles,
				  peer_message_fn *handler, void *arg);

/* Returns true if the transport has a connection to `peer`, and false for 0 and for this node. */
bool node_can_send(const struct node *n, uint64_t peer);

/* Returns the other nodes that are connected. The set is updated in place. */
const struct node_set *node_connected_nodes(const struct node *n);

/* Returns true if this process is a worker (node.h). */
bool node_is_worker(const struct node *n);

/* Starts a peer message in the node's shared buffer and returns the buffer, to which the caller
 * appends the body. The next message overwrites it. */
struct buf *node_message_begin(struct node *n, uint8_t type);

/* Queues a copy of the current message for `peer`. Returns 0, ERR_CLOSED if the peer is not
 * connected, or ERR_FULL if its send queue is full. */
int node_message_send(struct node *n, uint64_t peer);

/* Schedules another round of poll() handlers before the event loop blocks. */
void node_request_poll(struct node *n);

/* Return the node's copies of the arguments of node_open(). */
const struct node_config *node_config(const struct node *n);
const struct node_env *node_env(const struct node *n);

/* Call journal_request_purge() and journal_is_purged() for the journal. Not for a worker. */
uint64_t node_request_journal_purge(struct node *n);
bool node_journal_is_purged(const struct node *n, uint64_t mark);

/* Returns true once node_stop() has been called. */
bool node_is_stopping(const struct node *n);

/* Returns this node's ID. */
uint64_t node_id(const struct node *n);

/* Returns the monotonic time. */
uint64_t node_now_ms(const struct node *n);

/* Returns true once node_drain() or node_stop() has been called. */
bool node_is_draining(const struct node *n);

#endif
