/* Follow-up to an unsafe recovery, in which an operator has restarted Raft groups that had lost
 * their majority (unsafe_recovery.h). The recovery leaves a marker file. The node reports the
 * recovery until an operator acknowledges it, and marks the lost nodes as gone in its cluster's
 * node table. */
#ifndef QUIPU_CONSENSUS_RECOVERY_RECOVERY_STATE_H
#define QUIPU_CONSENSUS_RECOVERY_RECOVERY_STATE_H

#include "base/err.h"
#include "log/meta/recovery_marker.h"

struct node;

/* Loads the recovery marker. Call before the journal is opened. Returns 0, or ERR_CONFIG if an
 * unsafe recovery was interrupted. */
int recovery_state_load(struct node *n, struct err *e);

/* Returns the marker of the last unsafe recovery. Its phase is 0 if there was none. */
const struct recovery_marker *node_recovery_marker(const struct node *n);

/* Durably acknowledges the unsafe recovery, which clears its warning. Returns 0, ERR_NOT_FOUND
 * if there is nothing to acknowledge, or a disk error. */
int node_acknowledge_recovery(struct node *n, struct err *e);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct recovery_state *recovery_state_create(struct node *n);

/* Rewrites the recovery marker from memory, if there is one. Returns 0 or a disk error. */
int recovery_state_save(struct node *n, struct err *e);

#endif
