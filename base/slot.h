/* Hash slots, the unit in which keys are assigned to shards.
 *
 * A key maps to a slot by its hash, and the cluster's slot table maps the slot to a shard. Stored
 * data and clients depend on these functions, so they must never change. */
#ifndef QUIPU_BASE_SLOT_H
#define QUIPU_BASE_SLOT_H

#include "base/crypto/hash.h"

#include <stdint.h>

#define SLOT_COUNT 16384

/* Returns the slot of `key`: XXH3-64 of its eight little-endian bytes, modulo SLOT_COUNT. */
static inline uint32_t slot_of_key(uint64_t key)
{
	return (uint32_t)(xxh3(&key, sizeof key) % SLOT_COUNT);
}

/* Returns the shard that owns `slot` in a new cluster. `shard_count` must not be 0. */
static inline uint32_t slot_initial_shard(uint32_t slot, uint32_t shard_count)
{
	return slot % shard_count;
}

#endif
