/* A key log made again from its entries (base/proto/keylog.h), for somebody who believes nobody:
 * each entry's map root is computed anew, and nobody's epochs may skip or go back.  Not a
 * line is shared with the shard's rows; in memory, some 200 bytes an account. */
#ifndef QUIPU_TOOLS_LIB_KEYLOG_REPLAY_H
#define QUIPU_TOOLS_LIB_KEYLOG_REPLAY_H

#include "base/proto/keylog.h"

struct place;

struct replay {
	uint64_t size, accounts, time_ms;
	tlog_hash peak[64]; /* of the perfect tree of 2^i leaves, where size has bit i */
	struct place *map;
};

void replay_init(struct replay *r);
void replay_release(struct replay *r);
/* ERR_DAMAGED: it cannot follow those before it, and `e` says why. */
int replay_add(struct replay *r, const uint8_t entry[KEYLOG_ENTRY_LEN], struct err *e);
void replay_root(const struct replay *r, tlog_hash root);

#endif
