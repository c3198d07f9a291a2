/* Verifies that the store holds the objects of the shards that this node leads, and that they
 * are intact. The check is read-only. */
#ifndef QUIPU_MEDIA_CHECK_H
#define QUIPU_MEDIA_CHECK_H

#include "base/buf.h"
#include "base/crypto/hash.h"
#include "media/command.h"
#include "consensus/node.h"
#include "media/store/store.h"
#include "services/client.h"

#define CHECK_BAD_MAX 100 /* names to report; further bad objects are only counted */

enum check_depth {
	CHECK_COUNT, /* only sum the metadata */
	CHECK_FILES, /* also compare each object's stored length and digest */
	CHECK_BYTES, /* also read and hash each object */
};

struct depot;
struct check {
	enum check_depth depth;
	/* Called once at the end, possibly before media_check_start() returns. */
	void (*done)(struct check *c);
	void *arg;
	uint32_t shards, failed; /* shards visited; those whose query failed */
	uint64_t objects, bytes; /* totals, including unfinished uploads */
	uint64_t seen, missing, damaged;
	struct buf bad; /* names of bad objects, MEDIA_NAME_SIZE bytes each */
	/* Private to check.c. */
	struct depot *depot;
	struct service_call call;
	struct media_store_call store;
	struct digest *hash;
	bool calling, storing;
	uint32_t shard;
	uint8_t last[MEDIA_ID];
	struct buf page;
	size_t at;
};

/* Starts a check. The caller owns `c`, zeroes it and sets depth, done and arg. */
void check_begin(struct check *c, struct depot *media);

/* Cancels the check if it is still running, and releases its buffers. Call it exactly once. */
void check_release(struct check *c);

#endif
