/* A node's cached copy of the node table, which lists the nodes of the cluster, the revoked
 * certificates and the requested replica moves.
 *
 * The metadata shard holds the authoritative table. It lists all bootstrap nodes from the start,
 * and each node registers its own disk ID, address and rack. Every node refreshes its copy
 * periodically and saves it in the file `members`, so that it can find its peers after a restart.
 *
 * Nodes also fetch the table from each other, because a joining node may not be connected to
 * the leader of the metadata shard. Peer messages, little-endian, after the type byte:
 *   NODE_TABLE_EPOCH     epoch u64; a receiver with an older table requests the new one
 *   NODE_TABLE_REQUEST   empty
 *   NODE_TABLE_RESPONSE  the table, in the format of the file */
#ifndef QUIPU_CONSENSUS_CLUSTER_NODE_TABLE_H
#define QUIPU_CONSENSUS_CLUSTER_NODE_TABLE_H

#include "base/cursor.h"
#include "consensus/fsm/cmd.h"
#include "log/disk.h"

struct node;

#define NODE_TABLE_FILE_MAX (640u << 10) /* bytes */
#define NODE_TABLE_VERSION 1

struct node_table {
	uint64_t epoch;		  /* grows with each change; 0 if no table is known */
	uint64_t bootstrap_nodes; /* one bit per node ID, including nodes that have left */
	/* The default number of replicas before a restore made all nodes bootstrap nodes, or 0. */
	uint32_t original_replicas;
	struct node_row rows[NODE_ID_LIMIT]; /* indexed by node ID */
	struct revoked_cert revoked[REVOKED_CERTS_MAX];
	unsigned n_revoked;
	struct replica_move moves[SHARDS_MAX]; /* indexed by shard; zeros if there is no request */
};

/* Returns true if the certificate `name` is revoked. As in DNS, case does not matter. */
bool node_table_revokes(const struct node_table *table, const char *name);

/* Appends the table in the format described in node_table_file.c. */
void node_table_encode(struct buf *out, const struct node_table *table,
		       const uint8_t cluster_id[16]);

/* Fills an empty table from an encoded struct nodes_result. Returns false if it is malformed. */
bool node_table_fill(struct node_table *table, const uint8_t *p, size_t n);

/* Decodes a table. A NULL cluster_id accepts any cluster. Returns 0, ERR_FORMAT, ERR_CHECKSUM,
 * ERR_CONFIG for another cluster's table, or ERR_VERSION. */
int node_table_decode(struct node_table *table, const uint8_t cluster_id[16], const uint8_t *p,
		      size_t n, struct err *e);

/* Reads the `members` file. A missing or corrupt file yields an empty table, because the
 * cluster can supply it again. Returns 0, ERR_VERSION or a disk error. */
int node_table_load(struct node_table *table, struct disk *disk, const uint8_t cluster_id[16],
		    struct err *e);

/* Returns the cached table. It is updated in place and valid until node_close(). */
const struct node_table *node_table_get(const struct node *n);

/* Returns the members of the cluster: the nodes of the table that are not gone. While no table is
 * known, returns the bootstrap nodes, of which a worker or a node that has joined knows none. */
struct node_set node_table_members(const struct node *n);

/* Sets the one callback that runs on the event loop after each change of the table. */
void node_table_watch(struct node *n, void (*cb)(void *arg), void *arg);

/* Decides whether a peer with this node ID and disk ID may connect. Returns 0 or ERR_PERM.
 * While no table is known, every peer passes. */
int node_admit(struct node *n, uint64_t id, const uint8_t disk_id[16], struct err *e);

/* Returns the 16-byte disk ID with which node `id` was last rejected for a disk mismatch, or
 * NULL. */
const uint8_t *node_rejected_disk(const struct node *n, uint64_t id);

/* Replaces the cached table with an encoded struct nodes_result, if that is newer. Returns false if
 * it is malformed. */
bool node_table_update(struct node *n, const uint8_t *p, size_t len);

/* Schedules a refresh for the next tick. */
void node_table_refresh(struct node *n);

/* Returns true if the caller should send SYSTEM_QUERY_NODES to the metadata shard, and pass the
 * outcome to the second function. */
bool node_table_refresh_is_due(const struct node *n);
void node_table_on_query_result(struct node *n, int status, const struct fsm_result *r);

/* Loads the saved table during node_open(). Fails like node_table_load(). */
int node_table_open(struct node *n, struct err *e);

/* Announces the table's epoch to a newly connected peer. */
void node_table_peer_up(struct node *n, uint64_t peer);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct node_table_cache *node_table_cache_create(struct node *n);

#endif
