/* Plans the placement of replicas and leaders.
 *
 * The planner is a pure function from the cluster state to the next few steps, each with a
 * human-readable reason. It uses no clock, randomness or memory of earlier calls. A new
 * controller therefore continues where the previous one stopped, and a dry run shows what would
 * really happen. The caller (reconcile.h) executes any subset of the steps in any order,
 * refreshes the state and plans again until no steps remain.
 *
 * To move a replica, the planner adds a standby (a non-voting replica, or Raft learner) on the
 * target node, promotes it once it has caught up, and then removes the old replica.
 *
 * A plan never:
 *   - puts two replicas of a shard on one node;
 *   - removes a voter if fewer than the replication factor, or no reachable majority, would remain;
 *   - gives a replica or leadership to an ineligible node;
 *   - has two steps for one shard, or gives more than moves_max shards a standby.
 *
 * Goals, in order of priority:
 *   1. Transfer leadership away from nodes that must not lead.
 *   2. Finish running moves.
 *   3. Add missing replicas, and replace those on departing nodes.
 *   4. Start the moves that an operator requested.
 *   5. Spread each shard across racks, then balance the replica counts.
 *   6. Balance the leader counts. */
#ifndef QUIPU_CONSENSUS_PLACEMENT_PLACEMENT_H
#define QUIPU_CONSENSUS_PLACEMENT_PLACEMENT_H

#include "base/cluster/limits.h"
#include "consensus/fsm/node_row.h"

#include <stdint.h>

#define PLACEMENT_REPLICAS_MAX 9 /* replicas per shard */
#define PLACEMENT_STEPS_MAX 32	 /* steps per plan */
#define PLACEMENT_REASON_MAX 120

struct placement_node {
	enum node_state state;
	bool up; /* reachable; the caller smooths over brief outages */
	/* Preferred target for the replicas of a leaving or gone node, or 0 to let the planner
	 * choose. */
	uint16_t successor;
	char rack[RACK_NAME_MAX + 1]; /* empty if the node shares no rack */
};

struct placement_replica {
	uint16_t node;
	bool voter; /* false for a standby (Raft learner) */
	bool ready; /* caught up with the leader's log */
};

struct placement_shard {
	struct placement_replica replica[PLACEMENT_REPLICAS_MAX];
	unsigned n;	 /* number of replicas */
	uint16_t leader; /* 0 if unknown; the planner then skips the shard */
	bool busy;	 /* a membership change or leadership transfer is running */
	/* Source and target node of a move that an operator requested, or zeros. They have no
	 * effect once the move is complete. */
	uint16_t from, to;
	bool held; /* exempt from rack and replica balancing */
};

struct placement_cluster {
	struct placement_node node[NODE_ID_LIMIT]; /* indexed by node ID */
	struct placement_shard *shard;		   /* n_shards entries, owned by the caller */
	uint32_t n_shards;
	unsigned factor; /* target number of voters, 1..PLACEMENT_REPLICAS_MAX - 1 */
};

struct placement_limits {
	unsigned moves_max;	/* shards that may copy data to a standby at once */
	unsigned transfers_max; /* leadership transfers per plan */
	unsigned replica_slack; /* difference in replica counts that causes a move; at least 2 */
	unsigned leader_slack;	/* difference in leader counts that causes a transfer; at least 2 */
	bool keep_replicas;	/* start no move for the sake of racks or replica counts */
};
extern const struct placement_limits placement_default_limits;

enum placement_op {
	PLACEMENT_ADD,	    /* add a standby on `node` */
	PLACEMENT_PROMOTE,  /* promote the standby on `node` to a voter */
	PLACEMENT_REMOVE,   /* remove the replica on `node` */
	PLACEMENT_TRANSFER, /* transfer leadership from `from` to `node` */
};
/* Returns a static name, or "?" for an invalid operation. */
const char *placement_op_name(enum placement_op op);

struct placement_step {
	enum placement_op op;
	uint32_t shard;
	uint16_t node, from; /* node IDs; see enum placement_op */
	char reason[PLACEMENT_REASON_MAX];
};

struct placement_plan {
	struct placement_step step[PLACEMENT_STEPS_MAX];
	unsigned n;
	/* The first shards that need a step which is currently impossible. n_stuck counts all
	 * of them and may exceed the size of the array. */
	struct placement_obstacle {
		uint32_t shard;
		char reason[PLACEMENT_REASON_MAX];
	} stuck[8];
	unsigned n_stuck;
};

/* Computes the next steps. An empty plan means that nothing can or needs to be done now. */
void placement_plan(const struct placement_cluster *cluster, const struct placement_limits *limits,
		    struct placement_plan *out);

/* Applies a step to the model, for dry runs and tests. A new standby is not ready. */
void placement_apply(struct placement_cluster *cluster, const struct placement_step *s);

/* Returns the position in s->replica of the replica on node `id`, or -1. */
int placement_find_replica(const struct placement_shard *s, uint16_t id);

/* Removes the replica on node `id`, which must exist. */
void placement_drop_replica(struct placement_shard *s, uint16_t id);

#endif
