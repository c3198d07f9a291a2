/* All shards of a process, and the way to those that are led elsewhere: what the
 * gateway sees of the log.  One thread; sans-I/O beneath its vtables, so the
 * simulator runs the same code.
 *
 * The owner calls node_turn() once per loop turn (before it blocks) and
 * node_tick() at node_deadline_us(). Callbacks come only from these two, never
 * from inside a call made into the node. */
#ifndef QUIPU_CONSENSUS_NODE_H
#define QUIPU_CONSENSUS_NODE_H

#include "base/clock.h"
#include "base/rand.h"
#include "consensus/raft/raft_group.h"
#include "consensus/disk_pressure.h"
#include "consensus/shard_client.h"
#include "consensus/transport/net.h"
#include "consensus/shard/fsm.h"
#include "consensus/cluster/reconcile.h"
#include "consensus/shard/retention.h"
#include "consensus/replica/scrub.h"
#include "log/disk.h"
#include "log/journal/journal.h"
#include "log/store/kv.h"
#include "log/meta/node_meta.h"
#include "log/meta/recovery_marker.h"
#include "log/store/store.h"

struct node;

struct node_config {
	uint64_t id;
	uint8_t cluster_id[16];
	/* The founders, who make the groups of a new cluster; the configurations of
	 * the groups say who is in them since.  Any node that `net` reports up is a
	 * peer, also one that is not among these. */
	uint64_t members[GROUP_VOTERS_MAX];
	unsigned n_members;
	/* Where they wait for peers, to be entered in the meta shard (consensus/cluster/node_table.h);
	 * all NULL: it has no table of nodes.  Read during node_open() only. */
	const char *addresses[GROUP_VOTERS_MAX];
	uint8_t disk_id[16]; /* of the data folder; zeros: not to be entered */
	bool joined;	     /* not a founder: it begins with no replica at all */
	uint32_t shards;     /* 0: 16 for one member, 64 for more */
	unsigned election_ms, heartbeat_ms;
	struct journal_config journal;
	struct store_config store;
	uint64_t checkpoint_bytes, checkpoint_age_ms;
	uint32_t batch_bytes, batch_records, batch_inflight;
	struct fsm_settings settings;
	struct level_config level;
	uint64_t snapshot_rate; /* bytes a second, 0: no limit */
	struct retain_config retain;
	uint64_t max_downtime_ms; /* see cluster_time_restore() */
	struct scrub_config scrub;
	uint64_t compare_ms; /* leaders compare the replicas so often; 0: never */
	struct reconcile_config placement;
	/* The folder's own, as nodemeta_open() found or made it: the node keeps the
	 * level and the epoch in it.  node_id 0: there is none. */
	struct nodemeta meta;
	struct recovered recovered; /* its file; phase RECOVERED_NONE: there is none */
	bool feature_auto;	    /* this node, when it leads, raises the level */
	uint32_t feature_max;	    /* below FEATURE_MAX: behave like a program that knows
				  no more (tests, emergencies); 0: FEATURE_MAX */
};

struct node_env {
	const struct fsm_ops *fsm; /* the application's state machine, for every shard */
	const void *fsm_arg;
	struct disk *disk;
	const struct kv_ops *kv;
	void *kv_arg;
	struct net *net; /* NULL on a single node */
	struct clock *clock;
	struct rand *rand;
	struct known *known; /* disks of the peers; NULL: nobody looks at them */
	/* A failed write or sync, a shard that met an unknown command: the
	 * process must end.  Never returns control to the node in real life;
	 * the simulator crashes the node. */
	void (*fatal)(void *arg, const struct err *e);
	void *fatal_arg;
};

int node_open(struct node **out, const struct node_config *cfg, const struct node_env *env,
	      struct err *e);
/* The first half of an orderly stop: hand leaderships over, a few at a time, and
 * take none, while everything goes on; done() from node_tick() when this node leads
 * nothing and knows who does, after 5 s at the latest. */
void node_leave(struct node *n, void (*done)(void *arg), void *arg);
/* Stop proposing, hand leaderships over, checkpoint, then done(). */
void node_stop(struct node *n, void (*done)(void *arg), void *arg);
/* After node_stop's done(), or for a simulated crash at any time. */
void node_close(struct node *n);

void node_turn(struct node *n);
uint64_t node_deadline_us(const struct node *n);
void node_tick(struct node *n);

/* Returns the node's shard client, which is valid until node_close(). */
struct shard_client *node_client(struct node *n);

uint32_t node_shards(const struct node *n);
/* slot = XXH3-64(id) mod 16,384, slot table -> shard */
uint32_t node_shard_of(const struct node *n, uint64_t id);
/* Every shard has a known leader, here or elsewhere, and this node's replicas are not
 * faulty. */
bool node_ready(const struct node *n);

/* Of the history, as clients are told; 1 unless it was restored from a backup, or goes on
 * without a majority that was lost. */
uint32_t node_epoch(const struct node *n);

#endif
