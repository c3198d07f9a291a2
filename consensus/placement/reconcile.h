/* Reconciliation loop that moves the cluster towards the desired placement. It runs on the
 * controller, which is the leader of the metadata shard, and cycles through three states:
 *
 *   IDLE  Wait for the next round.
 *   POLL  Collect the membership of every shard from its leader.
 *   ACT   Compute a plan (placement.h) and execute its steps.
 *
 * A replica moves by way of a standby: a non-voting replica (Raft learner) that is promoted once
 * it has caught up.
 *
 * Requested moves are in the node table (docs/decisions/0020). The loop has no other durable state,
 * so a new controller restarts the timers, and loses a request to balance the leaders.
 * While placement is fixed (see reconcile_is_managed()), the loop moves nothing and only replaces
 * voters that were lost to corruption (docs/decisions/0018).
 *
 * This module does no I/O. Its owner calls reconcile_tick() and implements reconcile_ops. */
#ifndef QUIPU_CONSENSUS_PLACEMENT_RECONCILE_H
#define QUIPU_CONSENSUS_PLACEMENT_RECONCILE_H

#include "consensus/cluster/node_table.h"
#include "consensus/placement/placement.h"
#include "consensus/runtime/config.h"

#define RECONCILE_ACT_MS 1000	     /* pause between rounds while there is work */
#define RECONCILE_IDLE_MS 5000	     /* pause between rounds otherwise */
#define RECONCILE_POLL_MS 5000	     /* timeout for shard reports */
#define RECONCILE_STEPS_MS 30000     /* timeout for the steps of a plan */
#define RECONCILE_DOWN_MS 10000	     /* a node that is unreachable this long counts as down */
#define RECONCILE_STALL_MS 600000    /* a standby without progress this long is removed */
#define RECONCILE_REQUEST_MS 3600000 /* a requested move is dropped if it waits this long */
#define RECONCILE_HOLD_MS 600000     /* longest exemption of a moved shard from balancing */
#define RECONCILE_BALANCE_MS 60000   /* longest duration of requested leader balancing */
#define RECONCILE_BALANCE_AT_ONCE 16 /* transfers per plan during requested leader balancing */

/* The membership of a shard, as reported by its leader. */
struct shard_report {
	bool known; /* false if no leader responded */
	uint16_t leader;
	/* The node that keeps the shard busy by not confirming its promotion, or 0. */
	uint16_t unconfirmed_voter;
	bool busy;  /* a membership change or leadership transfer is running */
	unsigned n; /* number of members */
	struct {
		uint16_t id; /* node ID */
		bool voter;
		bool ready;	/* connected and caught up */
		uint64_t match; /* Raft match index */
	} member[PLACEMENT_REPLICAS_MAX];
};

struct reconcile_ops {
	/* Requests a shard's report. The implementation must call reconcile_on_report() exactly
	 * once, but not from within this callback. */
	void (*request_report)(void *arg, uint32_t shard);
	/* Executes a step. The owner calls reconcile_on_step_done() once. `allow_single_voter`
	 * permits a removal that leaves only one voter. */
	void (*execute_step)(void *arg, const struct placement_step *s, bool allow_single_voter);
	/* Returns true if node `id` reported in the last poll that it has no replica of
	 * `shard`. */
	bool (*replica_missing)(void *arg, uint16_t id, uint32_t shard);
	/* Tries to delete a request from the node table. Is repeated in each round until the
	 * request is gone. */
	void (*delete_move)(void *arg, const struct replica_move *move);
};

/* The progress of a shard's standby, tracked to detect a stall. */
struct reconcile_standby {
	uint16_t id;		  /* node ID, or 0 if the shard has no standby */
	bool voter;		  /* promoted, but not confirmed yet */
	uint64_t match, since_ms; /* its match index, and the time of its last progress */
};

/* The progress of an operator's request to move a replica. */
struct move_request {
	struct replica_move move; /* as of the start of the round */
	enum {
		REQUEST_CLOSED, /* there is no request, or it awaits deletion */
		REQUEST_MOVING,
		REQUEST_HELD, /* complete; the shard is temporarily exempt from balancing */
	} phase;
	uint64_t since_ms; /* start of the phase */
};

enum reconcile_state { RECONCILE_IDLE, RECONCILE_POLL, RECONCILE_ACT };

struct reconcile {
	const struct reconcile_ops *ops;
	void *arg;
	struct reconcile_config cfg;
	uint32_t n_shards;
	enum reconcile_state state;
	bool is_controller;	       /* at the previous tick */
	uint64_t due_ms;	       /* monotonic time at which the current state ends */
	uint64_t epoch;		       /* of the node table; a change starts a round at once */
	unsigned waiting;	       /* outstanding reports or steps */
	uint32_t round;		       /* responses from earlier rounds are ignored */
	uint64_t up_ms[NODE_ID_LIMIT]; /* when each node was last reachable */
	struct node_set successors;    /* reconcile_successors() at the previous tick */
	struct shard_report reports[SHARDS_MAX];
	struct reconcile_standby standby[SHARDS_MAX];
	struct move_request requests[SHARDS_MAX];
	uint64_t balance_ms; /* end of requested leader balancing, or 0 */
	struct placement_shard placements[SHARDS_MAX];
	struct placement_cluster cluster;
	struct placement_plan plan; /* the most recent plan */
	uint64_t steps, failed;	    /* number of steps started, and of those that failed */
};

/* Initializes a zeroed loop in the idle state. `cfg` is copied; `ops` must outlive `r`. */
void reconcile_init(struct reconcile *r, uint32_t n_shards, const struct reconcile_config *cfg,
		    const struct reconcile_ops *ops, void *arg);

/* Adds a shard. A poll that is in progress then expects a report on that shard too. */
void reconcile_add_shard(struct reconcile *r);

/* Advances the loop. `up` holds the reachable nodes, and `ineligible` those that should
 * currently neither lead nor receive replicas. now_ms is monotonic. */
void reconcile_tick(struct reconcile *r, uint64_t now_ms, bool is_controller,
		    const struct node_table *table, struct node_set up, struct node_set ineligible);

/* Complete the operations of reconcile_ops. `round` is the value that r->round had when the
 * operation started. */
void reconcile_on_report(struct reconcile *r, uint32_t round, uint32_t shard,
			 const struct shard_report *report);
void reconcile_on_step_done(struct reconcile *r, uint32_t round, const struct placement_step *s,
			    int status, const char *reason);

/* Enables leader balancing until it completes, for at most RECONCILE_BALANCE_MS. */
void reconcile_balance(struct reconcile *r, uint64_t now_ms);

/* ---- Building blocks, also used for dry runs --------------------------------------------- */

/* Returns false while the cluster consists of its bootstrap nodes, all active and on their
 * original disks, and either the configured value `replicas` gives each of them every shard, or one
 * of them has not started since the cluster was created or restored. Placement is then fixed, and
 * the controller only restores lost voters. */
bool reconcile_is_managed(const struct node_table *table, unsigned replicas);
/* The same condition, for error messages. */
#define RECONCILE_FIXED_WHILE                                                            \
	"the cluster consists of its active bootstrap nodes, and either each must hold " \
	"every shard or one has not started yet"

/* Returns the target number of voters per shard, given the configured value `replicas`. */
unsigned reconcile_factor(const struct node_table *table, unsigned replicas);

/* Returns the nodes that an operator has named as replacements. */
struct node_set reconcile_successors(const struct node_table *table);

/* Fills in the nodes and the replication factor of `cluster`. Ineligible nodes become draining. */
void reconcile_nodes(struct placement_cluster *cluster, const struct node_table *table,
		     struct node_set up, struct node_set ineligible, unsigned replicas);

/* Converts a report to planner input. Returns false if the shard's state is unknown. */
bool reconcile_shard(struct placement_shard *out, const struct shard_report *report);

/* How much the planner may do on its own initiative. */
enum reconcile_mode {
	RECONCILE_REQUIRED, /* only what node states require */
	RECONCILE_LEADERS,  /* also balance leaders */
	RECONCILE_ALL,	    /* also balance replicas and spread them across racks */
};

/* Validates a move by simulating it on `cluster`, which is modified. Passes each step to `cb`,
 * which may be NULL, and stores the number of steps in *n. Returns 0 or:
 *   ERR_NOT_FOUND    the shard, the target node or the source replica does not exist
 *   ERR_EXISTS       the target node already has a replica
 *   ERR_BUSY         the shard has a change in progress
 *   ERR_UNAVAILABLE  the shard has no majority, or the target accepts no replicas
 *   ERR_INVALID      automatic placement would undo the move */
int reconcile_validate_move(struct placement_cluster *cluster, enum reconcile_mode mode,
			    uint32_t shard, uint16_t from, uint16_t to,
			    void (*cb)(void *arg, const struct placement_step *s), void *arg,
			    unsigned *n, struct err *e);

/* Plans and applies steps to `cluster` until none remain, passing each to `cb`, which may be
 * NULL. Returns the number of steps. `last` receives the final plan, which lists the stuck
 * shards. */
unsigned reconcile_dry_run(struct placement_cluster *cluster, enum reconcile_mode mode,
			   void (*cb)(void *arg, const struct placement_step *s), void *arg,
			   struct placement_plan *last);

#endif
