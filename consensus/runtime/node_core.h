/* Interface between the node and its built-in subsystems. It extends subsystem.h with access to the
 * other subsystems, the journal and the peers, and is not for use outside consensus/. */
#ifndef QUIPU_CONSENSUS_RUNTIME_NODE_CORE_H
#define QUIPU_CONSENSUS_RUNTIME_NODE_CORE_H

#include "consensus/runtime/subsystem.h"
#include "consensus/transport/message_type.h"

/* Shards that a round-robin search for background work examines in one tick. */
#define NODE_SHARDS_PER_TICK 64

/* Handles of the built-in subsystems. Each type is private to the module that implements it. */
struct node_modules {
	struct peer_table *peer_table;
	struct cold_read_queue *cold_read_queue;
	struct shard_set *shard_set;
	struct proposer *proposer;
	struct query_server *query_server;
	struct checkpointer *checkpointer;
	struct shutdown *shutdown;
	struct shard_client *shard_client;
	struct feature_gate *feature_gate;
	struct time_sync *time_sync;
	struct node_table_cache *node_table_cache;
	struct shard_table *shard_table;
	struct replica_poller *replica_poller;
	struct replica_manager *replica_manager;
	struct reversion *reversion;
	struct conflict_checker *conflict_checker;
	struct discarded_entries *discarded_entries;
	struct recovery_state *recovery_state;
	struct controller *controller;
	struct change_router *change_router;
	struct consistency_checker *consistency_checker;
	struct scrubber *scrubber;
	struct file_scrubber *file_scrubber;
	struct link_health *link_health;
	struct node_health *node_health;
	struct proxy *proxy;
	struct leader_cache *leader_cache;
	struct slot_table *slot_table;
	struct leader_balancer *leader_balancer;
	struct disk_monitor *disk_monitor;
	struct repairer *repairer;
	struct installer *installer;
	struct snapshot_sender *snapshot_sender;
	struct retention *retention;
	struct tier *tier;
	struct quiescence *quiescence;
	struct subscription_server *subscription_server;
	struct subscription_client *subscription_client;
	struct worker_list *worker_list;
};

struct subsystem {
	const struct subsystem_ops *ops;
	void *arg;
};

/* Returns the registered subsystems, followed by one whose `ops` is NULL. */
const struct subsystem *node_subsystems(const struct node *n);

/* Iterates over the subsystems of node `n` that have a handler for `event`. */
#define FOREACH_HANDLER(it, n, event)                                        \
	for (const struct subsystem *it = node_subsystems(n); it->ops; it++) \
		if (it->ops->event)

struct node_peer {
	uint64_t connected_ms; /* monotonic time of the connection, or 0 while disconnected */
	uint64_t received;     /* messages */
	uint32_t connection;   /* incremented at each disconnection, to detect stale requests */
	bool draining;	       /* the peer is shutting down and must not become a leader */
};

/* Returns the connection state of the node or worker with the given valid peer ID. */
const struct node_peer *node_peer(const struct node *n, uint64_t id);

/* Returns true if any other node is connected. */
bool node_has_connection(const struct node *n);

/* Logs that a message from `peer` could not be decoded. */
void node_log_malformed(uint64_t peer, enum peer_message_type type);

/* Stops all work after an unrecoverable error and calls node_env.fatal. In the simulator, this
 * function returns; see node_is_halted(). */
void node_fatal(struct node *n, const struct err *e);

/* Returns true in the last phase of shutdown, when the node ignores its peers. */
bool node_is_detached(const struct node *n);

/* Returns true after a fatal error and during node_close(). No new work may start then. */
bool node_is_halted(const struct node *n);

/* Returns the subsystem handles, which do not change after node_open(). */
static inline const struct node_modules *node_modules(const struct node *n)
{
	return (const struct node_modules *)n; /* its first member */
}

/* Returns the write-ahead log that the shards share. */
struct journal *node_journal(const struct node *n);

/* Returns the in-memory copy of node.meta. A caller that changes it must save it. */
struct nodemeta *node_stored_meta(struct node *n);

/* Makes the tick() handlers due immediately. */
void node_request_tick(struct node *n);

/* Runs `work` on the disk's helper thread. Shutdown waits until the work has finished. */
void node_work_submit(struct node *n, struct disk_work *work);

/* Must be called once from the done() callback of each submitted job. */
void node_work_finished(struct node *n);

#endif
