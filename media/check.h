/* Verifies that the store holds the objects of the shards that this node leads, and that they
 * are intact. The check is read-only. */
#ifndef QUIPU_MEDIA_CHECK_H
#define QUIPU_MEDIA_CHECK_H

#include "base/buf.h"
#include "base/crypto/hash.h"
#include "consensus/node.h"
#include "media/metadata/command.h"
#include "media/store/store.h"
#include "services/client.h"

#define CHECK_BAD_MAX 100 /* names to report; further bad objects are only counted */

enum check_depth {
	CHECK_COUNT, /* only sum the metadata */
	CHECK_FILES, /* also compare each object's stored length and digest */
	CHECK_BYTES, /* also read and hash each object */
};

struct media_service;
struct media_check {
	enum check_depth depth;
	/* Called once at the end, possibly before media_check_start() returns. */
	void (*done)(struct media_check *c);
	void *arg;
	uint32_t shards, failed;	   /* shards visited; those whose query failed */
	uint64_t objects, bytes;	   /* totals, including unfinished uploads */
	uint64_t held_objects, held_bytes; /* held copies, which those totals exclude */
	uint64_t seen, missing, corrupt;   /* objects checked; of those, absent and damaged ones */
	struct buf bad;			   /* names of bad objects, MEDIA_NAME_SIZE bytes each */
	/* Private to check.c. */
	struct media_service *media;
	struct service_call call;
	struct media_store_call store;
	struct digest *hash;
	bool query_pending, store_pending;
	uint32_t shard;
	uint8_t last[MEDIA_ID];
	struct buf page;
	size_t page_offset;
};

/* Starts a check. The caller owns `c`, zeroes it and sets depth, done and arg. */
void media_check_start(struct media_check *c, struct media_service *media);

/* Cancels the check if it is still running, and releases its buffers. Call it exactly once. */
void media_check_release(struct media_check *c);

#endif
