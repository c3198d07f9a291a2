/* Handlers of system commands and queries, which fsm.c calls. */
#ifndef QUIPU_CONSENSUS_FSM_FSM_IMPL_H
#define QUIPU_CONSENSUS_FSM_FSM_IMPL_H

#include "consensus/fsm/fsm.h"

/* Creates the node table from `nodes`, a LIST of bootstrap_node. */
void node_fsm_create(struct fsm *m, struct bytes nodes);
/* Applies SYSTEM_CMD_NODE_SET and returns an enum fsm_status. */
int node_fsm_apply(struct fsm *m, const struct cmd_node *c, struct node_set_result *r);
/* Applies SYSTEM_CMD_REVOKE and returns an enum fsm_status. */
int node_fsm_revoke(struct fsm *m, const struct cmd_revoke *c);
/* Applies SYSTEM_CMD_REPLICA_MOVE and returns an enum fsm_status. */
int node_fsm_set_move(struct fsm *m, const struct replica_move *c);
/* Executes SYSTEM_QUERY_NODES and returns an enum fsm_status. */
int node_fsm_query(struct fsm *m, struct buf *out);

/* Applies the encoded SYSTEM_CMD_SHARD_ADD for `shard` and returns an enum fsm_status. */
int shard_table_fsm_add(struct fsm *m, uint32_t shard, const uint8_t *cmd, size_t len);
/* Executes SYSTEM_QUERY_ADDED_SHARD and returns an enum fsm_status. */
int shard_table_fsm_query(struct fsm *m, const uint8_t query[SHARD_QUERY_SIZE], struct buf *out);

/* Applies a SYSTEM_CMD_RETAIN that concerns the policy, and returns an enum fsm_status. */
int policy_apply_change(struct fsm *m, const struct cmd_retain *c);
/* Applies SYSTEM_CMD_POLICY and returns an enum fsm_status. */
int policy_apply_copy(struct fsm *m, const struct retention_policy *p);
/* Applies RETAIN_ERASURE and returns an enum fsm_status. */
int erasure_apply(struct fsm *m, const struct cmd_retain *c, const uint8_t nonce[16]);

/* Numbers and stores the permanent records of the batch. Runs after its last command. */
void permanent_save_batch(struct fsm *m);

/* Returns false if `c` carries summaries that the application cannot decode. */
bool retention_fsm_validate(const struct fsm_ops *ops, const struct cmd_retain *c);
/* Loads the part of the retention policy that `m` caches during a batch. */
void retention_fsm_begin_batch(struct fsm *m);
/* Applies SYSTEM_CMD_RETAIN and returns an enum fsm_status. */
int retention_fsm_apply(struct fsm *m, const struct cmd_retain *c, const uint8_t nonce[16]);

#endif
