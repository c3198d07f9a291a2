/* Are the objects there that the rows of this node's shards speak of, and are they what
 * they were?  Looks, and changes nothing. */
#ifndef QUIPU_MEDIA_CHECK_H
#define QUIPU_MEDIA_CHECK_H

#include "base/buf.h"
#include "base/crypto/hash.h"
#include "media/command.h"
#include "consensus/node.h"
#include "media/store/store.h"
#include "services/client.h"

#define CHECK_BAD_MAX 100 /* named; more are counted */

enum check_depth {
	CHECK_COUNT, /* what the rows say */
	CHECK_FILES, /* each final object is there, with its length and digest */
	CHECK_BYTES, /* and its bytes have that digest */
};

struct depot;
struct check {
	enum check_depth depth;
	/* Once, perhaps inside of check_begin(); `failed`: shards that did not answer. */
	void (*done)(struct check *c);
	void *arg;
	uint32_t shards, failed; /* led by this node */
	uint64_t objects, bytes; /* of their accounts, uploads on their way included */
	uint64_t seen, missing, damaged;
	struct buf bad; /* CHECK_BAD_MAX names, MEDIA_NAME each */
	/* check.c's */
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

/* `c` has depth, done and arg, else zeros; it is the caller's. */
void check_begin(struct check *c, struct depot *d);
/* At any time, and in the end: no done() any more, its memory is free. */
void check_release(struct check *c);

#endif
