/* Copies the retention policy (consensus/fsm/policy.h) from the metadata shard to all others.
 *
 * The leader of the metadata shard sends the current version until every shard has applied it, and
 * then records that with RETAIN_DISTRIBUTED. Any later leader resumes an unfinished distribution,
 * and a shard without a leader does not delay the others. A new cluster epoch repeats the
 * distribution, because an unsafe recovery may have rewound a shard. */
#ifndef QUIPU_CONSENSUS_RETENTION_DISTRIBUTOR_H
#define QUIPU_CONSENSUS_RETENTION_DISTRIBUTOR_H

struct node;

/* Registers the subsystem. node_close() frees it. */
void policy_distributor_start(struct node *n);

#endif
