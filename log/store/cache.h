/* The memory budgets that all shard stores of an event loop share. Busy shards take the space of
 * idle ones, so the total does not depend on the number of shards.
 *
 * Each cache evicts with the CLOCK algorithm. One thread at a time may use these stores. */
#ifndef QUIPU_LOG_STORE_CACHE_H
#define QUIPU_LOG_STORE_CACHE_H

#include "base/list.h"

#include <stdint.h>

struct store;

/* Sizes in bytes, including an estimate of the allocator's and the hash tables' overhead. */
struct cache_sizes {
	uint64_t rows;	/* unmodified state rows, and keys that are known to have no row */
	uint64_t log;	/* decoded frames */
	uint64_t index; /* indexes of sealed segments */
};

/* The header of a cached object. */
struct cache_item {
	struct list link;
	struct store *store;
	uint32_t bytes;
	bool referenced; /* The owner sets this on each hit. */
};

struct cache {
	struct list items;
	uint64_t bytes, limit;
};

struct store_caches {
	struct cache rows, log, index;
	/* Optional, for an owner that lends its stores to another thread. A store calls this before
	 * it completes a checkpoint. It must block until the other thread has returned them. */
	void (*acquire)(void *arg);
	void *acquire_arg;
};

/* The caches own no memory. They must stay at the same address until their stores are closed. */
void store_caches_init(struct store_caches *c, const struct cache_sizes *limits);
struct cache_sizes store_caches_usage(const struct store_caches *c);

/* Adds an item whose `store` and `bytes` are set, or removes it. Neither call evicts. */
void cache_add(struct cache *c, struct cache_item *item);
void cache_remove(struct cache *c, struct cache_item *item);

/* Returns the next item to evict, which the caller must remove, or NULL if the cache is within its
 * limit. It never returns `keep`, so one item may exceed the limit. */
struct cache_item *cache_victim(struct cache *c, const struct cache_item *keep);

#endif
