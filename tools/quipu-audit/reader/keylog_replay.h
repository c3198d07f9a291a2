/* Verifies a key transparency log (base/proto/keylog.h) by replaying its entries. Each entry adds
 * one version to a label, and has the root hash of a map from every label to its history. The
 * replay recomputes that root, which shows that no version was ever removed or changed. The trees
 * are implemented independently of the server's, and need about 300 bytes of memory per label. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_READER_KEYLOG_REPLAY_H
#define QUIPU_TOOLS_QUIPU_AUDIT_READER_KEYLOG_REPLAY_H

#include "base/proto/keylog.h"

struct replay_node;

struct replay {
	uint64_t size;		 /* entries added so far */
	uint64_t labels;	 /* distinct labels among them */
	uint64_t time_ms;	 /* Unix time of the last entry */
	struct buf peaks;	 /* the roots of the log's perfect subtrees, largest first */
	struct replay_node *map; /* root of the prefix tree that implements the map */
};

void replay_init(struct replay *r);
void replay_release(struct replay *r);

/* Verifies and appends the next entry. Returns 0, or an error that describes how the entry
 * contradicts the earlier ones. Do not add more entries after an error. */
int replay_add(struct replay *r, const struct keylog_entry *entry, struct err *e);

/* Computes the Merkle root of the entries added so far. */
void replay_root(const struct replay *r, tlog_hash root);

#endif
