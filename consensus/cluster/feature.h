/* The feature level, which makes rolling upgrades safe by limiting the formats and commands
 * that the cluster may use. It only rises, and is stored in the metadata shard and in each
 * node.meta.
 * Level 1 is the only one so far. A release that changes a format or the effect of a command
 * increases FEATURE_MAX, and keeps the earlier behaviour for batches of a lower level (fsm.level).
 * tests/lib/next_version.c is an example, with which the tests perform rolling upgrades.
 *
 * A new cluster starts at the highest level that its nodes support. Later, the leader of the
 * metadata shard raises the level once every node is connected and supports it. A node saves a
 * new level before using it, so that older software rejects the data directory without changing
 * it.
 *
 * A node sends the FEATURES message when a peer connects and when the level rises. The body has
 * four little-endian u32 values: the lowest and highest supported level, the active level and
 * the cluster epoch (0 if unknown). Further bytes are ignored. The epoch starts at 1 and grows
 * with each restore or unsafe recovery. Nodes with different epochs drop each other's messages. */
#ifndef QUIPU_CONSENSUS_CLUSTER_FEATURE_H
#define QUIPU_CONSENSUS_CLUSTER_FEATURE_H

#include "base/cluster/node_set.h"
#include "base/err.h"

struct node;
struct cursor;

/* Initializes the level and epoch from node.meta. Returns 0, or ERR_VERSION if the level is too
 * new for this program. */
int feature_open(struct node *n, struct err *e);

/* Adopts the level and epoch stored in the local metadata shard. An unsupported level is fatal. */
void feature_load(struct node *n);

/* Sends the feature level to a connected peer, unless the peer has already received it. */
void feature_update_peer(struct node *n, uint64_t peer);

/* Handle a new connection, a lost connection and a FEATURES message. */
void feature_peer_up(struct node *n, uint64_t peer);
void feature_worker_up(struct node *n, uint64_t peer);
void feature_peer_down(struct node *n, uint64_t peer);
void feature_on_announcement(struct node *n, uint64_t peer, struct cursor *c);
/* Returns the members of the cluster other than this node. */
struct node_set feature_other_nodes(struct node *n);

/* Returns the level for a new cluster, or 0 while the node still waits for other bootstrap
 * nodes. */
uint32_t feature_initial_level(struct node *n, uint64_t now_ms);

/* Returns the highest level that all nodes and connected workers support. *lacking receives the
 * nodes that have not announced support for this node's maximum. */
uint32_t feature_common_level(struct node *n, struct node_set *lacking);

/* Returns the active feature level as far as this node knows, which is at least 1. */
uint32_t feature_level(const struct node *n);

/* Returns the highest level that this node supports. */
uint32_t feature_supported(const struct node *n);

/* Returns the highest level that `peer` announced on its current connection, or 0. */
uint32_t feature_peer_supported(const struct node *n, uint64_t peer);

/* Returns the cluster epoch, or 0 if this node has joined and not yet learned it. */
uint32_t feature_epoch(const struct node *n);

/* Like feature_epoch(), but returns 1 instead of 0. */
uint32_t node_epoch(const struct node *n);

/* Changes the cluster epoch in memory only, so that tests can simulate a restore. */
void feature_override_epoch(struct node *n, uint32_t epoch);

/* Returns true if `peer` may have another cluster epoch. Its messages are then dropped. */
bool feature_peer_fenced(const struct node *n, uint64_t peer);

struct node_feature_info {
	uint32_t level;			  /* active level */
	uint32_t max;			  /* highest level that this node supports */
	uint32_t possible;		  /* highest level that all nodes support */
	uint32_t epoch;			  /* cluster epoch */
	bool automatic;			  /* the level is raised automatically */
	struct node_set lacking;	  /* disconnected or older nodes */
	uint32_t peer_max[NODE_ID_LIMIT]; /* 0 if the peer has announced no level */
};
void node_feature_info(struct node *n, struct node_feature_info *out);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct feature_gate *feature_gate_create(struct node *n);

#endif
