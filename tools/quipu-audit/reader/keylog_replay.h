/* Verifies a key transparency log (base/proto/keylog.h) by replaying its entries. Each entry
 * publishes one version (epoch) of an account's device list, along with the root hash of a map from
 * every account to its latest list. The replay recomputes that root and checks that each account's
 * epochs are consecutive. The trees are implemented independently of the server's, and need about
 * 200 bytes of memory per account. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_READER_KEYLOG_REPLAY_H
#define QUIPU_TOOLS_QUIPU_AUDIT_READER_KEYLOG_REPLAY_H

#include "base/proto/keylog.h"

struct replay_node;

struct replay {
	uint64_t size;	   /* entries added so far */
	uint64_t accounts; /* distinct accounts among them */
	uint64_t time_ms;  /* Unix time of the last entry */
	/* peak[i] is the root of a subtree of 2^i leaves, valid if bit i of `size` is set. */
	tlog_hash peak[64];
	struct replay_node *map; /* root of the prefix tree that implements the map */
};

void replay_init(struct replay *r);
void replay_release(struct replay *r);

/* Verifies and appends the next entry. Returns 0, or an error that describes how the entry
 * contradicts the earlier ones. Do not add more entries after an error. */
int replay_add(struct replay *r, const uint8_t entry[KEYLOG_ENTRY_LEN], struct err *e);

/* Computes the Merkle root of the entries added so far. */
void replay_root(const struct replay *r, tlog_hash root);

#endif
