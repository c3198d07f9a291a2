/* Configuration and lifecycle of a node, which hosts the local replicas of all shards. See
 * shard_client.h for reading and writing, and node_admin.h for maintenance.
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
#include "consensus/fsm/fsm.h"
#include "consensus/placement/reconcile.h"
#include "consensus/raft/raft_group.h"
#include "consensus/replica/scrub.h"
#include "consensus/retention/retention.h"
#include "consensus/runtime/disk_pressure.h"
#include "consensus/shard/shard_threads.h"
#include "consensus/transport/net.h"
#include "log/disk.h"
#include "log/journal/journal.h"
#include "log/meta/node_meta.h"
#include "log/meta/recovery_marker.h"
#include "log/store/kv.h"
#include "log/store/store.h"

struct node;

/* The batch limits of a server. Simulations vary them. */
#define NODE_BATCH_BYTES (128u << 10)
#define NODE_BATCHES_IN_FLIGHT 8

struct node_config {
	uint64_t id;		 /* this node's ID, 1 to NODE_ID_MAX, or 0 for a worker */
	const char *description; /* of a worker, for operators; see cluster/workers.h */
	uint8_t cluster_id[16];
	/* IDs of the bootstrap nodes, with which the cluster was created. They are the initial
	 * voters of every shard; later membership is in the Raft configurations. Any node that the
	 * transport connects is a peer, even if not listed here. */
	uint64_t bootstrap_nodes[RAFT_GROUP_VOTERS_MAX];
	unsigned n_bootstrap_nodes;
	/* Peer addresses of the bootstrap nodes, copied by node_open(). If all are NULL, no
	 * node table is created. */
	const char *addresses[RAFT_GROUP_VOTERS_MAX];
	uint8_t disk_id[16]; /* ID of the data directory; zeros skip its registration */
	bool joined;	     /* joined an existing cluster, initially without replicas */
	uint32_t shards;     /* 0 selects 16 for a single node and 64 for a cluster */
	unsigned election_ms, heartbeat_ms; /* Raft timeouts; 0 selects the default */
	struct journal_config journal;
	struct store_config store;
	/* A shard writes a checkpoint after this many applied bytes or this much time. */
	uint64_t checkpoint_bytes, checkpoint_age_ms;
	/* Journal bytes, of all shards, after which it does so too. 0 disables this rule. */
	uint64_t checkpoint_journal_bytes;
	/* Limits on the bytes and commands of a batch, and on a shard's unapplied batches. */
	uint32_t batch_bytes, batch_records, batch_inflight;
	struct fsm_settings settings;
	struct disk_pressure_config disk_pressure;
	uint64_t snapshot_rate; /* bytes per second; 0 is unlimited */
	struct retention_config retention;
	uint64_t max_downtime_ms; /* see cluster_time_restore() */
	struct scrub_config scrub;
	uint64_t consistency_check_ms; /* interval between consistency checks; 0 disables them */
	struct reconcile_config placement;
	/* Contents of node.meta, in which the node saves the feature level and the cluster
	 * epoch. A node_id of 0 means that there is no such file. */
	struct nodemeta meta;
	struct recovery_marker recovered; /* marker of an unsafe recovery, or zeros */
	bool feature_auto;		  /* raise the feature level automatically */
	uint32_t feature_max;		  /* caps the supported feature level, unless it is 0 */
};

struct node_env {
	const struct fsm_ops *fsm; /* the application's state machine, for every shard */
	const void *fsm_arg;
	struct disk *disk;
	const struct kv_ops *kv; /* the key-value store that holds the rows */
	void *kv_arg;
	struct net *net;		     /* NULL on a single node */
	struct shard_threads *shard_threads; /* if NULL, the node's own loop applies entries */
	struct clock *clock;
	struct rand *rand;
	/* The recorded disk IDs of the peers, whose file the node scrubs. May be NULL. */
	struct peer_disks *peer_disks;
	/* Called after an unrecoverable error, such as a failed fsync or an unknown committed
	 * command. The server exits; the simulator returns and then crashes the node. */
	void (*fatal)(void *arg, const struct err *e);
	void *fatal_arg;
};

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

/* Returns the node's shard client, which is valid until node_close(). */
struct shard_client *node_client(struct node *n);

/* The following functions are equivalent to their counterparts in shard_client.h. */
uint32_t node_shard_count(const struct node *n);

/* Returns the number of shards with which the cluster was created. Unlike node_shard_count(),
 * which can grow at any time, it never changes. */
uint32_t node_initial_shard_count(const struct node *n);

/* Raises the shard count to `count`, at most SHARDS_MAX, unless it is that high already. The
 * metadata shard must have committed these shards. They start without a local replica. */
void node_extend_shards(struct node *n, uint32_t count);
uint32_t node_shard_of(const struct node *n, uint64_t id);
uint32_t node_epoch(const struct node *n);

/* Returns true if the slot table and the leader of every shard are known, and no local replica
 * is faulty. A worker needs the leaders of only half of the shards. */
bool node_ready(const struct node *n);

#endif
