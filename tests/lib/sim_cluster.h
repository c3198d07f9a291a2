/* A complete Quipu cluster on one thread, in simulated time. Each node runs the real node,
 * router and session code over disk_sim, net_sim and kv_mem. Clients use message-level
 * connections.
 *
 * A test calls sim_cluster_init(), starts each node, calls sim_cluster_step() repeatedly while
 * it injects faults, and ends with sim_cluster_release().
 *
 * The first invariant violation, such as a node that exits without an injected fault, is
 * recorded in `failure`. */
#ifndef QUIPU_TESTS_LIB_SIM_CLUSTER_H
#define QUIPU_TESTS_LIB_SIM_CLUSTER_H

#include "base/list.h"
#include "consensus/node.h"
#include "consensus/node_info.h"
#include "consensus/shard/shard_threads.h"
#include "consensus/transport/peer_disks.h"
#include "gateway/session/session.h"
#include "tests/lib/bucket_sim.h"
#include "tests/lib/disk_sim.h"
#include "tests/lib/net_sim.h"

#define SIM_NODES_MAX NET_SIM_NODES
#define SIM_CONN_HIGH_WATER 65536 /* a session pauses above this many undelivered bytes */
#define SIM_CONN_LOW_WATER 16384

struct sim_cluster;
struct sim_conn;

#define SIM_SHARD_LOOPS_MAX 4

/* A node's shard loops, and the gateway loop that runs its router and sessions. */
struct sim_loop_config {
	size_t backlog_max; /* see struct relay_config; 0 omits the gateway loop */
	unsigned shard_loops;
	unsigned stall_permille; /* of the wake-ups, which then take up to stall_us */
	uint64_t stall_us;
};

struct sim_cluster_config {
	uint64_t seed;
	unsigned nodes;
	unsigned bootstrap_nodes; /* nodes that bootstrap the cluster (0: all); the others join */
	struct node_config node;  /* template; the ID and bootstrap nodes are filled in */
	struct net_sim_config net;
	struct disk_sim_config disk;
	struct sim_loop_config loop;
	uint64_t conn_min_us, conn_max_us; /* latency of client connections */
	unsigned conn_refused_permille;
	uint32_t heartbeat_s, window_max;
	bool next_version; /* run the state machine of next_version.h */
	bool has_bucket; /* for tiered storage; the nodes then also differ in their segment size */
	bool verify_peer_disks; /* see consensus/transport/peer_disks.h */
	uint32_t drift_ppm;	/* maximum clock drift in either direction */
};

/* Sets the cluster ID and small size limits, so that short tests reach file rotation and
 * checkpoints. The caller sets the other fields. */
void sim_cluster_config_small(struct sim_cluster_config *cfg);

/* A bit flipped in the journal file with sequence number file_seq, which is 0 if there is none. */
struct sim_bit_flip {
	char path[32];
	uint64_t file_seq, off;
	unsigned bit;
};

/* Code that runs in a node's process and on its event loop, such as a complete gateway. */
struct sim_role {
	/* Runs after each poll of the node. Returns true if the node must be polled again. */
	bool (*poll)(struct sim_role *role);
	uint64_t (*deadline_us)(struct sim_role *role); /* on the node's clock */
	void (*tick)(struct sim_role *role);
	void (*close)(struct sim_role *role); /* after the sessions, and before the node */
	struct session_env *sessions;	      /* replaces sim_node.env for new connections */
};

struct sim_node {
	struct clock clock; /* must be first */
	int64_t wall_off_ms;
	int64_t wall_leap_ms; /* a further offset of days or years */
	int32_t drift_ppm;    /* positive if the clock runs fast */
	struct sim_cluster *cluster;
	unsigned id;
	unsigned generation;		      /* incremented at each start and crash */
	struct disk_sim *disk_sim, *old_disk; /* the current disk, and the one that it replaced */
	struct disk_sim *snapshot;	      /* see sim_cluster_snapshot() */
	struct peer_disks peer_disks;
	struct sim_bit_flip flip;
	struct bucket_sim_node bucket;
	struct disk *disk;
	struct node *node; /* NULL while the node is down */
	struct rand rand;
	struct router route;
	struct session_env env;
	struct sim_role *role;		   /* NULL unless the `started` callback has set it */
	struct relay_server *relay_server; /* NULL without a gateway loop */
	struct relay_client *relay_client;
	bool waking[2]; /* a wake-up of the relay's client or server is scheduled */
	struct shard_threads shard_threads;
	struct shard_loop *shard_jobs[SIM_SHARD_LOOPS_MAX]; /* started, but not yet run */
	bool holds_jobs;   /* no job runs, even if the node waits for it */
	struct list conns; /* open client connections */
	uint64_t armed_us;
	bool frozen;		  /* disk_sim_crash_at() has triggered */
	bool exited;		  /* the node called fatal() */
	bool expect_exit;	  /* fatal() is acceptable because a disk fault was injected */
	bool full;		  /* the disk is full, so startup may fail too */
	bool corrupt;		  /* the disk has permanent corruption */
	bool wiped;		  /* the disk was replaced; peers must reject the node */
	bool reverted;		  /* the disk was replaced by its snapshot */
	bool corrupt_journal;	  /* the corruption affects the journal */
	bool corrupt_meta;	  /* it affects a file outside the journal and shards */
	bool bad_journal_headers; /* startup failed on corrupt journal file headers */
	bool stopping, stopped;
	bool old_version; /* overrides cfg.next_version, from the next start */
};

enum sim_crash_kind { SIM_CRASH_POWER, SIM_CRASH_KILL };

struct sim_cluster {
	struct sim sim;
	struct sim_cluster_config cfg;
	struct net_sim *net;
	struct bucket_sim bucket;
	struct sim_node nodes[SIM_NODES_MAX + 1]; /* indexed by node ID, from 1 */
	struct list conns;
	bool wiped;	   /* at least one disk was wiped */
	char failure[400]; /* the first violation, or empty */
	uint64_t crashes, kills, starts, fatal_exits, breaks, refused;
	/* Called after a node starts, before its first poll. */
	void (*started)(void *arg, unsigned node);
	/* Called after a node goes down for any reason. */
	void (*down)(void *arg, unsigned node);
	/* Called after each poll of a node that is still up. */
	void (*polled)(void *arg, unsigned node);
	void *arg;
};

void sim_cluster_init(struct sim_cluster *cluster, const struct sim_cluster_config *cfg);
void sim_cluster_release(struct sim_cluster *cluster);

/* Records an invariant violation, unless one is already recorded. */
void sim_cluster_fail(struct sim_cluster *cluster, const char *fmt, ...)
	__attribute__((format(printf, 2, 3)));

/* Starts a node. Returns false, leaving the node down, if startup fails or loses power. */
bool sim_cluster_start(struct sim_cluster *cluster, unsigned node);
void sim_cluster_crash(struct sim_cluster *cluster, unsigned node, enum sim_crash_kind kind);

/* Begins a graceful shutdown: transfers leadership, drains clients and writes a checkpoint. The
 * `down` callback signals completion. */
void sim_cluster_stop(struct sim_cluster *cluster, unsigned node);

/* Schedules a power failure just before the node's n-th disk operation from now. */
void sim_cluster_crash_at(struct sim_cluster *cluster, unsigned node, uint64_t n);

/* Makes the node's n-th disk operation from now fail with EIO, which is fatal to the node. */
void sim_cluster_fail_disk_at(struct sim_cluster *cluster, unsigned node, uint64_t n);

/* Limits the node's free space to `spare` bytes until sim_cluster_disk_free(). */
void sim_cluster_disk_full(struct sim_cluster *cluster, unsigned node, uint64_t spare);
void sim_cluster_disk_free(struct sim_cluster *cluster, unsigned node);

/* Corrupts a random file whose path starts with `prefix`. The node is then allowed to exit and
 * to fail at startup. */
void sim_cluster_corrupt(struct sim_cluster *cluster, unsigned node, const char *prefix);

/* Flips a bit in the journal or in one copy of a mirrored file, and starts a scrub that must
 * repair it. Any number of nodes may be affected at once. Returns false if no bit was flipped. */
bool sim_cluster_flip_bit(struct sim_cluster *cluster, unsigned node);

/* Returns true if every flipped bit has been repaired. */
bool sim_cluster_flips_repaired(struct sim_cluster *cluster, unsigned node);
/* Returns true if the node's journal still contains a flipped bit. */
bool sim_cluster_has_journal_flip(const struct sim_cluster *cluster, unsigned node);
/* Restores an unrepaired journal bit. sim_cluster.c calls this when the node goes down. */
void sim_cluster_undo_journal_flip(struct sim_cluster *cluster, unsigned node);
/* Replaces the node's disk with an empty one and leaves the node down. Requires
 * verify_peer_disks. Returns false without effect if the disk was already wiped, or if a peer
 * is down or has not recorded the old disk ID. */
bool sim_cluster_wipe(struct sim_cluster *cluster, unsigned node);
/* The first kills the node and copies its disk. The second kills it and replaces its disk with that
 * copy, which counts as corruption of its journal. Each works once per node. */
void sim_cluster_snapshot(struct sim_cluster *cluster, unsigned node);
void sim_cluster_revert(struct sim_cluster *cluster, unsigned node);
bool sim_cluster_is_up(const struct sim_cluster *cluster, unsigned node);

/* Runs one event and polls the node that it affected. Returns false if no event is left. */
bool sim_cluster_step(struct sim_cluster *cluster);

/* Polls a node. Use this after calling into the node from outside an event. */
void sim_cluster_poll(struct sim_cluster *cluster, unsigned node);

/* ---- client connections ------------------------------------------------------------------ */

struct sim_conn_ops {
	void (*opened)(void *arg, struct sim_conn *c);
	void (*message)(void *arg, struct sim_conn *c, const uint8_t *p, size_t n);
	/* The connection closed or failed to open. `c` is invalid afterwards. */
	void (*closed)(void *arg, struct sim_conn *c, unsigned code);
};

/* Connects to a node. Either opened() or closed() is called asynchronously. */
struct sim_conn *sim_conn_open(struct sim_cluster *cluster, unsigned node,
			       const struct sim_conn_ops *ops, void *arg);
void sim_conn_send(struct sim_conn *c, const void *p, size_t n);

/* Closes the client side, which invalidates `c` and stops its callbacks. If `silent` is true
 * the gateway is not notified, as when the client loses power. */
void sim_conn_close(struct sim_conn *c, bool silent);

/* Simulates a network failure. Messages in flight are lost, and each side detects the failure
 * after its own random delay. */
void sim_conn_break(struct sim_cluster *cluster, struct sim_conn *c);

/* Makes the connection half-open: it loses all messages, and neither side is notified. */
void sim_conn_silence(struct sim_conn *c);

/* Simulates a slow client by delaying new messages to it until `us` from now. */
void sim_conn_delay(struct sim_cluster *cluster, struct sim_conn *c, uint64_t us);

/* Returns the number of open client connections on a node. */
unsigned sim_cluster_conn_count(const struct sim_cluster *cluster, unsigned node);

/* Formats an access token that the simulated gateways accept. */
void sim_cluster_token(char out[64], uint64_t account, uint32_t device, uint32_t epoch);

/* Internal: implemented in sim_cluster_conn.c and called by sim_cluster.c. */
bool conns_sweep(struct sim_node *sn); /* true if a session was released or paused */
void conns_tick(struct sim_node *sn);
void conns_drain(struct sim_node *sn);
uint64_t conns_deadline_us(const struct sim_node *sn);
void conns_node_down(struct sim_node *sn, bool reset);
void conns_release(struct sim_cluster *cluster);

/* Internal: implemented in sim_cluster_loop.c. */
struct shard_threads *sim_shard_threads_start(struct sim_node *sn);
void sim_loop_start(struct sim_node *sn);
void sim_loop_flush(struct sim_node *sn);
void sim_loop_stop(struct sim_node *sn);

#endif
