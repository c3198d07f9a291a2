/* A set of node IDs. The zero value is the empty set, and sets are copied by assignment. */
#ifndef QUIPU_BASE_CLUSTER_NODE_SET_H
#define QUIPU_BASE_CLUSTER_NODE_SET_H

#include "base/assert.h"
#include "base/cluster/limits.h"

#include <stddef.h>
#include <stdint.h>

#define NODE_SET_WORDS (NODE_ID_LIMIT / 64)
#define NODE_SET_TEXT_MAX (5 * NODE_ID_LIMIT) /* bytes that hold any formatted set */

struct node_set {
	uint64_t words[NODE_SET_WORDS];
};

/* Iterates over *set in ascending order. The loop body may modify the set. */
#define FOREACH_NODE(id, set) for (uint16_t id = 0; (id = node_set_next(set, id)) != 0;)

/* Returns true if `id`, which may have any value, is in the set. */
static inline bool node_set_has(const struct node_set *set, uint64_t id)
{
	return id < NODE_ID_LIMIT && set->words[id / 64] >> id % 64 & 1;
}

/* Adds `id`, which must be from 1 to NODE_ID_MAX. */
static inline void node_set_add(struct node_set *set, uint64_t id)
{
	AN(id && id < NODE_ID_LIMIT);
	set->words[id / 64] |= 1ull << id % 64;
}

/* Removes `id`, which may have any value. */
static inline void node_set_remove(struct node_set *set, uint64_t id)
{
	if (id < NODE_ID_LIMIT)
		set->words[id / 64] &= ~(1ull << id % 64);
}

/* Returns the lowest ID above `after`, or 0 if there is none. */
uint16_t node_set_next(const struct node_set *set, unsigned after);

unsigned node_set_count(struct node_set set);
bool node_set_is_empty(struct node_set set);
bool node_set_equal(struct node_set a, struct node_set b);
struct node_set node_set_union(struct node_set a, struct node_set b);
struct node_set node_set_intersection(struct node_set a, struct node_set b);
struct node_set node_set_difference(struct node_set a, struct node_set b);

/* Formats the set as "2,3", or as "-" if it is empty, and truncates the text to `size` bytes.
 * Returns `out`. */
const char *node_set_format(struct node_set set, char *out, size_t size);

/* A mask has one bit for each ID up to BOOTSTRAP_ID_MAX. */
static inline uint64_t node_set_mask(struct node_set set)
{
	return set.words[0];
}
static inline struct node_set node_set_from_mask(uint64_t mask)
{
	return (struct node_set){ { mask & ~1ull } };
}
static inline bool node_mask_has(uint64_t mask, uint64_t id)
{
	return id <= BOOTSTRAP_ID_MAX && mask >> id & 1;
}

#endif
