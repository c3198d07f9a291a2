/* A node's cache of verified blocks of objects (object.h). It is in memory, so that an erasure has
 * no further files to cover. Reads never wait for the bucket. Use it from one event loop. */
#ifndef QUIPU_LOG_TIER_CACHE_H
#define QUIPU_LOG_TIER_CACHE_H

#include "log/record.h"
#include "log/tier/object.h"

#define TIER_READERS 4 /* concurrent downloads */

struct tier_cache;

struct tier_cache_config {
	struct bucket *const *readers; /* TIER_READERS connections, or NULL without a bucket */
	uint64_t bytes; /* The limit. It rises to twice the size of the largest read. */
	/* Reports the end of a download. `error` is NULL on success. */
	void (*loaded)(void *arg, uint64_t block_id, const struct err *error);
	void *arg;
};

struct tier_cache *tier_cache_new(const struct tier_cache_config *config);
/* The connections must have stopped. */
void tier_cache_free(struct tier_cache *c);

/* Copies the bytes [offset, offset + n) of an object to `p`. Returns 0, ERR_CORRUPT if they are
 * outside of the object, or ERR_AGAIN. In that case the missing blocks are loaded, as far as there
 * is room for them. */
int tier_cache_read(struct tier_cache *c, const struct tier_object *o, void *p, size_t n,
		    uint64_t offset, struct err *e);

/* Returns the ID of a block that the latest ERR_AGAIN was waiting for, or 0 if there was none since
 * the previous call. */
uint64_t tier_cache_take_miss(struct tier_cache *c);

/* Describes the cause of the latest ERR_AGAIN in `e`, and returns the records of its object. */
struct offset_range tier_cache_explain_miss(struct tier_cache *c, struct err *e);

/* Allows another attempt for the blocks that could not be loaded. Call it about once a second. */
void tier_cache_retry(struct tier_cache *c);

#endif
