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
#include "consensus/node_admin.h"
#include "consensus/transport/peer_disks.h"
#include "consensus/node.h"
#include "gateway/ws/session.h"
#include "tests/lib/disk_sim.h"
#include "tests/lib/net_sim.h"

#define WORLD_NODES_MAX NET_SIM_NODES
#define WORLD_CONN_QUEUE 65536 /* a session pauses above this many undelivered bytes */
#define WORLD_CONN_LOW 16384

struct world;
struct world_conn;

struct world_config {
	uint64_t seed;
	unsigned nodes;
	unsigned founders;	 /* nodes that bootstrap the cluster (0: all); the others join */
	struct node_config node; /* template; the ID and bootstrap nodes are filled in */
	struct net_sim_config net;
	struct disk_sim_config disk;
	uint64_t conn_min_us, conn_max_us; /* latency of client connections */
	unsigned conn_refused_permille;
	uint32_t heartbeat_s, window_max;
	bool guard; /* Nodes verify their peers' disk IDs (consensus/transport/peer_disks.h). */
	uint32_t drift_ppm; /* maximum clock drift in either direction */
};

/* Sets the cluster ID and small size limits, so that short tests reach file rotation and
 * checkpoints. The caller sets the other fields. */
void world_config_small(struct world_config *cfg);

/* A bit flipped in the journal file with sequence number file_seq, which is 0 if there is none. */
struct world_decay {
	char path[32];
	uint64_t use, off;
	unsigned bit;
};

struct world_node {
	struct clock clock; /* must be first */
	int64_t wall_off_ms;
	int64_t wall_leap_ms; /* a further offset of days or years */
	int32_t drift_ppm;    /* positive if the clock runs fast */
	struct world *world;
	unsigned id;
	unsigned life;			/* incremented at each start and crash */
	struct disk_sim *medium, *lost; /* the current disk, and the one replaced by a wipe */
	struct peer_disks known;
	struct world_decay decay;
	struct disk *disk;
	struct node *node; /* NULL while the node is down */
	struct rand rand;
	struct router route;
	struct session_env env;
	struct list conns; /* open client connections */
	uint64_t armed_us;
	bool frozen;	  /* disk_sim_crash_at() has triggered */
	bool ended;	  /* the node called fatal() */
	bool expect_end;  /* fatal() is acceptable because a disk fault was injected */
	bool full;	  /* the disk is full, so startup may fail too */
	bool rotten;	  /* the disk has permanent corruption */
	bool wiped;	  /* the disk was replaced; peers must reject the node */
	bool rotten_log;  /* the corruption affects the journal */
	bool rotten_meta; /* it affects a file outside the journal and shards */
	bool headless;	  /* startup failed on corrupt journal file headers */
	bool stopping, stopped;
	unsigned feature_max; /* feature level supported from the next start; 0: the latest */
};

enum world_crash { WORLD_POWER, WORLD_KILL };

struct world {
	struct sim sim;
	struct world_config cfg;
	struct net_sim *net;
	struct world_node nodes[WORLD_NODES_MAX + 1]; /* indexed by node ID, from 1 */
	struct list conns;
	bool wiped;	   /* at least one disk was wiped */
	char failure[400]; /* the first violation, or empty */
	uint64_t crashes, kills, starts, disk_deaths, breaks, refused;
	/* Called after a node starts, before its first poll. */
	void (*started)(void *arg, unsigned node);
	/* Called after a node goes down for any reason. */
	void (*down)(void *arg, unsigned node);
	/* Called after each poll of a node that is still up. */
	void (*turned)(void *arg, unsigned node);
	void *arg;
};

void world_init(struct world *cluster, const struct world_config *cfg);
void world_release(struct world *cluster);

/* Records an invariant violation, unless one is already recorded. */
void world_fail(struct world *cluster, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

/* Starts a node. Returns false, leaving the node down, if startup fails or loses power. */
bool world_start(struct world *cluster, unsigned node);
void world_crash(struct world *cluster, unsigned node, enum world_crash kind);

/* Begins a graceful shutdown: transfers leadership, drains clients and writes a checkpoint. The
 * `down` callback signals completion. */
void world_stop(struct world *cluster, unsigned node);

/* Schedules a power failure just before the node's n-th disk operation from now. */
void world_crash_at(struct world *cluster, unsigned node, uint64_t n);

/* Makes the node's n-th disk operation from now fail with EIO, which is fatal to the node. */
void world_fail_disk_at(struct world *cluster, unsigned node, uint64_t n);

/* Limits the node's free space to `spare` bytes until sim_cluster_disk_free(). */
void world_disk_full(struct world *cluster, unsigned node, uint64_t spare);
void world_disk_free(struct world *cluster, unsigned node);

/* Corrupts a random file whose path starts with `prefix`. The node is then allowed to exit and
 * to fail at startup. */
void world_rot(struct world *cluster, unsigned node, const char *prefix);

/* Flips a bit in the journal or in one copy of a mirrored file, and starts a scrub that must
 * repair it. Any number of nodes may be affected at once. Returns false if no bit was flipped. */
bool world_decay(struct world *cluster, unsigned node);

/* Returns true if every flipped bit has been repaired. */
bool world_whole(struct world *cluster, unsigned node);
/* Returns true if the node's journal still contains a flipped bit. */
bool world_decays(const struct world *cluster, unsigned node);
/* Restores an unrepaired journal bit. sim_cluster.c calls this when the node goes down. */
void world_decay_undo(struct world *cluster, unsigned node);
/* Replaces the node's disk with an empty one and leaves the node down. Requires
 * verify_peer_disks. Returns false without effect if the disk was already wiped, or if a peer
 * is down or has not recorded the old disk ID. */
bool world_wipe(struct world *cluster, unsigned node);
bool world_up(const struct world *cluster, unsigned node);

/* Runs one event and polls the node that it affected. Returns false if no event is left. */
bool world_step(struct world *cluster);

/* Polls a node. Use this after calling into the node from outside an event. */
void world_poke(struct world *cluster, unsigned node);

/* ---- client connections ------------------------------------------------------------------ */

struct world_client {
	void (*opened)(void *arg, struct world_conn *c);
	void (*message)(void *arg, struct world_conn *c, const uint8_t *p, size_t n);
	/* The connection closed or failed to open. `c` is invalid afterwards. */
	void (*closed)(void *arg, struct world_conn *c, unsigned code);
};

/* Connects to a node. Either opened() or closed() is called asynchronously. */
struct world_conn *world_dial(struct world *cluster, unsigned node, const struct world_client *ops,
			      void *arg);
void world_send(struct world_conn *c, const void *p, size_t n);

/* Closes the client side, which invalidates `c` and stops its callbacks. If `silent` is true
 * the gateway is not notified, as when the client loses power. */
void world_hang_up(struct world_conn *c, bool silent);

/* Simulates a network failure. Messages in flight are lost, and each side detects the failure
 * after its own random delay. */
void world_break(struct world *cluster, struct world_conn *c);

/* Simulates a slow client by delaying new messages to it until `us` from now. */
void world_lag(struct world *cluster, struct world_conn *c, uint64_t us);

/* Returns the number of open client connections on a node. */
unsigned world_conns(const struct world *cluster, unsigned node);

/* Formats an access token that the simulated gateways accept. */
void world_token(char out[64], uint64_t account, uint32_t device, uint32_t epoch);

/* Internal: implemented in sim_cluster_conn.c and called by sim_cluster.c. */
bool conns_sweep(struct world_node *sn); /* true if a session was released or paused */
void conns_tick(struct world_node *sn);
void conns_drain(struct world_node *sn);
uint64_t conns_deadline_us(const struct world_node *sn);
void conns_node_down(struct world_node *sn, bool reset);
void conns_release(struct world *cluster);

#endif
