/* A node's list of its connected workers.
 *
 * A worker is a process without the log role (docs/decisions/0042-roles.md). It is not in the node
 * table, and nothing about it is stored: it exists for a node as long as its connection does. A
 * worker may send only the messages registered with node_register_worker_message().
 *
 * A worker's first message is WORKER_INFO: the highest feature level that it supports (u32,
 * little-endian), followed by its description as text. WORKER_LOAD has the fields of struct
 * worker_load, each number as a u32, and then `keys` without its NUL. */
#ifndef QUIPU_CONSENSUS_CLUSTER_WORKERS_H
#define QUIPU_CONSENSUS_CLUSTER_WORKERS_H

#include <stdint.h>

#define WORKER_DESCRIPTION_MAX 256 /* bytes, including the NUL */

struct node;

/* A worker's recent traffic and its keys, for operators. */
struct worker_load {
	uint32_t acks_s, sends_s, deliveries_s; /* per second */
	uint32_t ack_p99_us;			/* 0 without acknowledgements */
	uint32_t connections;
	char keys[WORKER_DESCRIPTION_MAX]; /* fingerprints; consensus/ does not interpret them */
};

struct worker_info {
	struct worker_load load;
	uint64_t connected_ms; /* monotonic */
	uint32_t feature_max;
	/* Printable ASCII. The worker chooses it, and consensus/ does not interpret it. */
	char description[WORKER_DESCRIPTION_MAX];
};

/* Returns the worker with the peer ID `peer`, from NODE_ID_LIMIT to PEER_ID_LIMIT - 1, or NULL if
 * there is none. Do not keep the pointer. */
const struct worker_info *worker_get(const struct node *n, uint64_t peer);

/* On a worker: sends its load to all connected nodes, on a best-effort basis. */
void worker_report_load(struct node *n, const struct worker_load *load);

/* The remaining functions are internal to consensus/. */

/* Returns the highest feature level that all connected workers support, or UINT32_MAX. */
uint32_t workers_feature_level(const struct node *n);

/* On a worker: sends WORKER_INFO to a node. */
void worker_send_info(struct node *n, uint64_t peer);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct worker_list *worker_list_create(struct node *n);

#endif
