/* Configuration and lifecycle of a node, which hosts the local replicas of all shards. See
 * shard_client.h for reading and writing, and node_info.h for its status.
 *
 * A worker is a node with ID 0. It has no disk and no replicas, takes no part in Raft, and only
 * routes the requests of its shard client to the leaders (cluster/workers.h). Of the
 * configuration it uses cluster_id, feature_max and description.
 *
 * A node runs on the main event loop. It gets I/O and threads through node_env, so the
 * simulator runs the same code. The owner calls node_poll() in every loop iteration before it
 * blocks, and node_tick() at node_deadline_us(). */
#ifndef QUIPU_CONSENSUS_NODE_H
#define QUIPU_CONSENSUS_NODE_H

#include "base/clock.h"
#include "base/rand.h"
#include "consensus/client/shard_client.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard_set.h"
#include "log/disk.h"
#include "log/journal/journal.h"
#include "log/kv/kv.h"
#include "log/meta/node_meta.h"
#include "log/meta/recovery_marker.h"
#include "log/store/store.h"

/* The batch limits of a server. Simulations vary them. */
#define NODE_BATCH_BYTES (128u << 10)
#define NODE_BATCHES_IN_FLIGHT 8

/* Opens the journal and the local replicas. Blocks. `cfg` and `env` are copied, but the objects
 * in `env` must outlive the node. A corrupt replica is marked as faulty and does not fail the
 * call. Returns 0, ERR_CONFIG, ERR_VERSION, or an error from reading the data directory. */
int node_open(struct node **out, const struct node_config *cfg, const struct node_env *env,
	      struct err *e);

/* Starts the first phase of a graceful shutdown: the node transfers its leaderships, a few at a
 * time, and keeps serving requests. done() runs from node_tick() once all shards have other
 * leaders or no peer can take over, and after 5 seconds at the latest. */
void node_drain(struct node *n, void (*done)(void *arg), void *arg);

/* Starts the final phase: the node rejects proposals, transfers any remaining leaderships and
 * writes checkpoints. done() runs from node_tick() when no disk I/O is outstanding. */
void node_stop(struct node *n, void (*done)(void *arg), void *arg);

/* Frees the node without running pending callbacks. Call it after node_stop() has completed, or
 * at any time to simulate a crash. */
void node_close(struct node *n);

/* Does a bounded amount of pending work, then flushes the journal and the peer connections. */
void node_poll(struct node *n);

/* Returns the monotonic time at which node_tick() is due, or 0 if work is pending. */
uint64_t node_deadline_us(const struct node *n);

/* Runs the expired timers and the periodic maintenance. */
void node_tick(struct node *n);

/* Returns true if the slot table and the leader of every shard are known, and no local replica
 * is faulty. */
bool node_ready(const struct node *n);

/* Returns true if the slot table is known, and the leader of at least one shard can be reached. */
bool node_can_serve(const struct node *n);

#endif
