/* Hash slots, the unit in which keys are assigned to shards.
 *
 * A key maps to a slot by its hash, and the cluster's slot table maps the slot to a shard. Stored
 * data and clients depend on these functions, so they must never change. */
#ifndef QUIPU_BASE_CLUSTER_SLOT_H
#define QUIPU_BASE_CLUSTER_SLOT_H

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

/* A set of slots. Slot i is bit i % 8 of byte i / 8, also on disk. */
struct slot_set {
	uint8_t bits[SLOT_COUNT / 8];
};

static inline void slot_set_add(struct slot_set *set, uint32_t slot)
{
	set->bits[slot / 8] |= (uint8_t)(1u << slot % 8);
}

static inline bool slot_set_has(const struct slot_set *set, uint32_t slot)
{
	return set->bits[slot / 8] >> slot % 8 & 1;
}

static inline uint32_t slot_set_count(const struct slot_set *set)
{
	uint32_t count = 0;

	for (size_t i = 0; i < sizeof set->bits; i++)
		count += (uint32_t)__builtin_popcount(set->bits[i]);
	return count;
}

static inline bool slot_sets_overlap(const struct slot_set *a, const struct slot_set *b)
{
	for (size_t i = 0; i < sizeof a->bits; i++)
		if (a->bits[i] & b->bits[i])
			return true;
	return false;
}

#endif
