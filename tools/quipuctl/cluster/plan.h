/* Prints placement plans, and the progress of the quipuctl commands that wait for the cluster. */
#ifndef QUIPU_TOOLS_QUIPUCTL_CLUSTER_PLAN_H
#define QUIPU_TOOLS_QUIPUCTL_CLUSTER_PLAN_H

#include "base/cluster/node_set.h"
#include "tools/quipuctl/common/ctl.h"

/* Prints the response to the admin command "plan": the replica moves and leadership transfers that
 * the cluster would perform. */
void ctl_print_plan(const json_t *o);

/* Sends a request that returns a placement plan and prints the plan. Returns the exit status. */
int ctl_dry_run(struct ctl *c, json_t *request);

/* Adds the nodes that are up to *nodes. Fails like ctl_call(). */
int ctl_add_up_nodes(struct ctl *c, struct node_set *nodes);

struct plan_wait {
	json_t *query;	      /* a request that returns the plan; ctl_wait_for_plan() releases it */
	const char *resubmit; /* an admin command to repeat while steps remain, or NULL */
	struct node_set expected; /* the nodes that the change may depend on */
	const char *success;	  /* the message to print at the end */
};

/* Shows progress until two consecutive polls find no executable step, and returns the exit status.
 * Fails if blocked steps remain.
 *
 * Nothing is planned for a node that is down. An empty plan therefore does not count while an
 * expected node is active but down. If that lasts for CTL_WAIT_RETRY_MS, the wait fails. */
int ctl_wait_for_plan(struct ctl *c, const struct plan_wait *wait);

/* Draws a progress bar on stderr: in place on a terminal, and on a new line otherwise. The rate
 * is computed from `initial`, the value that `done` had `ms` milliseconds ago. */
void ctl_progress(const char *unit, uint64_t done, uint64_t total, uint64_t initial, uint64_t ms);
void ctl_progress_end(void);

#endif
