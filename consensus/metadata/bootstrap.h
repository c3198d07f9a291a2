/* Initializes a new cluster: the first leader of the metadata shard proposes the slot table, the
 * node table and the initial feature level. */
#ifndef QUIPU_CONSENSUS_METADATA_BOOTSTRAP_H
#define QUIPU_CONSENSUS_METADATA_BOOTSTRAP_H

struct node;

/* Creates the subsystem and registers its handlers. node_close() frees it. */
void bootstrap_start(struct node *n);

#endif
