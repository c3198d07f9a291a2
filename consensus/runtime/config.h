/* The arguments of node_open(): the settings of a node, and the interfaces through which it gets
 * time, randomness, disk, network and threads. */
#ifndef QUIPU_CONSENSUS_RUNTIME_CONFIG_H
#define QUIPU_CONSENSUS_RUNTIME_CONFIG_H

#include "consensus/fsm/fsm.h"
#include "consensus/raft/raft_group.h"
#include "consensus/runtime/disk_pressure.h"
#include "consensus/transport/peer_disks.h"
#include "log/meta/recovery_marker.h"
#include "log/tier/cache.h"

/* See consensus/retention/retention.h. */
struct retention_config {
	bool enabled;		   /* enables scans; committed compactions always run */
	uint64_t period_ms;	   /* minimum interval between scans of a segment */
	uint64_t rate;		   /* I/O limit in bytes per second */
	uint64_t roll_ms;	   /* an open segment is sealed at this age */
	uint32_t min_live_percent; /* compact segments with less live content than this */
};

/* See consensus/tier/tier.h. */
struct tier_config {
	uint64_t age_ms;	  /* of the records that move to the bucket */
	uint64_t cache_bytes;	  /* see log/tier/cache.h */
	uint32_t min_block_bytes; /* the unit in which a segment is verified and downloaded */
};

/* The purposes of a node's connections to the bucket. */
enum {
	TIER_BUCKET_WRITER,
	TIER_BUCKET_SCANNER,
	TIER_BUCKET_READERS,
	TIER_BUCKETS = TIER_BUCKET_READERS + TIER_READERS
};

/* See consensus/replica/scrub.h. */
struct scrub_config {
	uint64_t interval_ms; /* 0 disables periodic passes */
	uint64_t rate;	      /* bytes per second; 0 selects the maximum */
};

/* See consensus/placement/reconcile.h. */
struct reconcile_config {
	/* Voters per shard. 0 selects the number of bootstrap nodes, or 3 if there is only one. */
	unsigned replicas;
	bool automatic; /* balance replicas and leaders automatically */
};

struct node_config {
	uint64_t id;		 /* this node's ID, 1 to NODE_ID_MAX, or 0 for a worker */
	const char *description; /* of a worker, for operators; see cluster/workers.h */
	uint8_t cluster_id[16];
	/* IDs of the bootstrap nodes, with which the cluster was created. They are the initial
	 * voters of every shard; later membership is in the Raft configurations. Any node that the
	 * transport connects is a peer, even if not listed here. */
	uint64_t bootstrap_nodes[RAFT_GROUP_VOTERS_MAX];
	unsigned n_bootstrap_nodes;
	/* Peer addresses of the bootstrap nodes, or NULL if unknown. Copied by node_open(). */
	const char *addresses[RAFT_GROUP_VOTERS_MAX];
	/* This node's peer address and rack, which it records in the node table. They are copied by
	 * node_open(), and NULL leaves the table's value unchanged. */
	const char *address, *rack;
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
	struct tier_config tier;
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
	/* TIER_BUCKETS connections, or NULL. Their jobs must have stopped before node_close(). */
	struct bucket *const *buckets;
	struct clock *clock;
	/* Returns the CPU time of the calling thread. If NULL, computing takes no time. */
	uint64_t (*thread_cpu_us)(void);
	struct rand *rand;
	/* The recorded disk IDs of the peers, whose file the node scrubs. May be NULL. */
	struct peer_disks *peer_disks;
	/* Called after an unrecoverable error, such as a failed fsync or an unknown committed
	 * command. The server exits; the simulator returns and then crashes the node. */
	void (*fatal)(void *arg, const struct err *e);
	void *fatal_arg;
};

#endif
