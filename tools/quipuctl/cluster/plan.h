/* Prints placement plans, and the progress of the quipuctl commands that wait for the cluster. */
#ifndef QUIPU_TOOLS_QUIPUCTL_CLUSTER_PLAN_H
#define QUIPU_TOOLS_QUIPUCTL_CLUSTER_PLAN_H

#include "tools/quipuctl/common/ctl.h"

/* Prints the response to the admin command "plan": the replica moves and leadership transfers that
 * the cluster would perform. */
void ctl_print_plan(const json_t *o);

/* Sends a request that returns a placement plan and prints the plan. Returns the exit status. */
int ctl_dry_run(struct ctl *c, json_t *request);

/* Draws a progress bar on stderr: in place on a terminal, and on a new line otherwise. The rate
 * is computed from `initial`, the value that `done` had `ms` milliseconds ago. */
void ctl_progress(const char *unit, uint64_t done, uint64_t total, uint64_t initial, uint64_t ms);
void ctl_progress_end(void);

#endif
