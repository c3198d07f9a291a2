/* Limits on the size of a cluster. Disk formats and peer messages depend on them. */
#ifndef QUIPU_BASE_CLUSTER_LIMITS_H
#define QUIPU_BASE_CLUSTER_LIMITS_H

/* Node IDs range from 1 to this value. */
#define NODE_ID_MAX 1023
/* The highest ID of a bootstrap node, one of those with which a cluster is created. Their set is a
 * 64-bit mask. */
#define BOOTSTRAP_ID_MAX 63
/* Length of an array that is indexed by node ID. */
#define NODE_ID_LIMIT (NODE_ID_MAX + 1)

/* Workers (processes without the log role) that one node serves at a time. The node gives each
 * connection a temporary peer ID from NODE_ID_LIMIT upward. */
#define WORKERS_MAX 256
/* Length of an array that is indexed by the peer ID of a node or a worker. */
#define PEER_ID_LIMIT (NODE_ID_LIMIT + WORKERS_MAX)

/* Shards per cluster. They are numbered from 0. The count can grow at run time, so per-shard
 * arrays are allocated with this length. Only the entries of existing shards may be touched; the
 * others then occupy no memory. */
#define SHARDS_MAX 4096
/* Voters with which a shard can be created. */
#define SHARD_VOTERS_MAX 9
/* The highest Lamport timestamp. JSON carries no larger integer exactly. */
#define LAMPORT_MAX ((1ull << 53) - 1)

#endif
