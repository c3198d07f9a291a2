/* Injects node, disk, network and clock faults into a simulated cluster, and restarts the nodes
 * that go down. A lasting fault ends after a random delay, or at sim_faults_heal(). */
#ifndef QUIPU_TESTS_LIB_SIM_FAULTS_H
#define QUIPU_TESTS_LIB_SIM_FAULTS_H

#include "tests/lib/sim_cluster.h"

#define FAULT_MAX_US 3000000 /* maximum duration of a temporary fault */

enum fault {
	FAULT_POWER,	  /* one node loses power between two events */
	FAULT_POWER_AT,	  /* one node loses power just before a disk operation */
	FAULT_POWER_ALL,  /* all nodes lose power at once */
	FAULT_KILL,	  /* one process is killed; its page cache survives */
	FAULT_STOP,	  /* one node shuts down gracefully */
	FAULT_DISK_ERROR, /* a disk operation fails and the node exits */
	FAULT_DISK_SLOW,  /* one node's writes are temporarily slow */
	FAULT_SPLIT,	  /* the network is partitioned into two sets of nodes */
	FAULT_ISOLATE,	  /* one node is isolated, preferably the leader of shard 0 */
	FAULT_ONE_WAY,	  /* traffic between two nodes is blocked in one direction */
	FAULT_BRIDGE,	  /* a partition in which one node still reaches both sides */
	FAULT_TRANSFER,	  /* a shard's leadership is transferred */
	FAULT_CONN,	  /* one client connection breaks */
	FAULT_DEVICE,	  /* a device crashes and may lose unsynced writes */
	FAULT_CONN_ALL,	  /* all client connections break */
	FAULT_DISK_FULL,  /* a disk is temporarily full */
	FAULT_CLOCK,	  /* a node's wall clock is set wrong by up to an hour */
	FAULT_CORRUPT,	  /* a file on the last node is corrupted */
	FAULT_POWER_SOME, /* a minority of the nodes loses power at once */
	FAULT_READER,	  /* a device temporarily stops reading */
	FAULT_STEP,	  /* the offset set by FAULT_CLOCK is removed */
	FAULT_WIPE,	  /* the last node restarts with an empty disk */
	FAULT_MEMBER,	  /* replicas of a shard are added and removed */
	FAULT_BIT_FLIP,	  /* a bit flips on disk, and a scrub must repair it */
	FAULT_ADDRESS,	  /* some or all nodes restart at new addresses */
	FAULT_CLOCK_LEAP, /* a wall clock steps by days or years, or is corrected */
	FAULT_GRAY,	  /* an enum gray_fault lasts long enough for the cluster to react */
	FAULT_REVERT,	  /* the last node's disk is copied, or replaced by that copy */
	FAULTS
};

enum gray_fault {
	GRAY_WRITES_HANG,
	GRAY_WRITES_SLOW,
	GRAY_READS_SLOW,
	GRAY_HELPER_STUCK,
	GRAY_LOOP_STUCK, /* its connections stay open */
	GRAY_CPU_STARVED,
	GRAY_WRITES_STALL, /* for a second out of three */
	GRAY_NODE_DELAYED,
	GRAY_NODE_LOSSY,
	GRAY_NODE_FLAPS, /* it is cut off for three seconds out of ten */
	/* These affect only the link to the next node. */
	GRAY_LINK_LOSSY,
	GRAY_LINK_CUT,
	GRAY_LINK_ONE_WAY,
	GRAY_FAULTS
};

/* Gives a node a gray failure for `us` from now. */
void sim_gray_fault(struct sim_cluster *cluster, enum gray_fault fault, unsigned node, uint64_t us);

bool fault_needs_peers(enum fault f);
const char *fault_name(enum fault f);

struct sim_faults {
	/* The owner sets these fields. */
	struct sim_cluster *cluster;
	struct rand *rand;
	const unsigned *weight; /* relative frequency of each fault; 0 disables it */
	uint64_t mean_us;	/* between two faults */
	bool long_outages;	/* nodes often stay down for seconds */
	/* Injects the faults that concern clients, and FAULT_MEMBER. */
	void (*inject_other)(struct sim_faults *faults, enum fault f);
	bool over; /* nodes are no longer restarted */

	bool healed;
	uint64_t injected[FAULTS], restarts, wipes, bit_flips;
	uint64_t snapshot_start; /* the last node's number of starts when its disk was copied */
	int64_t wall_off_max_ms; /* largest offset that FAULT_CLOCK has set */
};

/* Injects faults at random intervals until sim_faults_heal(). */
void sim_faults_start(struct sim_faults *faults);
/* Schedules the node's restart. Call it from the cluster's `down` callback. */
void sim_faults_node_down(struct sim_faults *faults, unsigned node);
/* Removes all temporary faults, and upgrades the nodes that run an older version. */
void sim_faults_heal(struct sim_faults *faults);

#endif
