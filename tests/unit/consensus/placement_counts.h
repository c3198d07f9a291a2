/* Counts the replicas that a node holds, and the shards that it leads, in a placement model. */
#ifndef QUIPU_TESTS_UNIT_CONSENSUS_PLACEMENT_COUNTS_H
#define QUIPU_TESTS_UNIT_CONSENSUS_PLACEMENT_COUNTS_H

#include "consensus/placement/placement.h"

static inline unsigned placement_count_replicas(const struct placement_cluster *cluster,
						uint16_t id)
{
	unsigned n = 0;
	uint32_t i;

	for (i = 0; i < cluster->n_shards; i++)
		n += placement_find_replica(&cluster->shard[i], id) >= 0;
	return n;
}

static inline unsigned placement_count_leaders(const struct placement_cluster *cluster, uint16_t id)
{
	unsigned n = 0;
	uint32_t i;

	for (i = 0; i < cluster->n_shards; i++)
		n += cluster->shard[i].leader == id;
	return n;
}

#endif
