/* A hash map from uint64_t to non-NULL pointers, with linear probing and backward-shift
 * deletion. Iteration order depends on the history of the map, so replicated state machines
 * must not depend on it. */
#ifndef QUIPU_BASE_MAP_H
#define QUIPU_BASE_MAP_H

#include <stddef.h>
#include <stdint.h>

struct map_slot {
	uint64_t key;
	void *val; /* NULL if the slot is free. */
};

struct map {
	struct map_slot *slots;
	size_t cap, len;
};

void map_init(struct map *m);
void map_release(struct map *m); /* Does not free the values. */
/* Returns the value for `key`, or NULL. */
void *map_get(const struct map *m, uint64_t key);

/* Inserts or replaces an entry. `val` must not be NULL. Returns the previous value, or NULL. */
void *map_put(struct map *m, uint64_t key, void *val);

/* Removes `key` and returns its value, or NULL if it was absent. */
void *map_del(struct map *m, uint64_t key);

/* Returns an arbitrary value, or NULL if the map is empty. Useful for draining a map. */
void *map_any(const struct map *m);

#define MAP_FOREACH(slot, m)                                                                       \
	for (struct map_slot *slot = (m)->slots; (m)->cap && slot < (m)->slots + (m)->cap; slot++) \
		if (slot->val)

#endif
