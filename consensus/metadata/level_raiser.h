/* Raises the feature level (consensus/cluster/feature.h) at the end of a rolling upgrade, if
 * node_config.feature_auto is set. */
#ifndef QUIPU_CONSENSUS_METADATA_LEVEL_RAISER_H
#define QUIPU_CONSENSUS_METADATA_LEVEL_RAISER_H

struct node;

/* Creates the subsystem and registers its handlers. node_close() frees it. */
void level_raiser_start(struct node *n);

#endif
