/* A signed cut states the size and the Merkle root of every shard at one time, and so ties the
 * shards' checkpoints together (docs/decisions/0109-signed-cuts.md). It is a text:
 *
 *   SIZE BASE64(root)         one line for each shard, in order
 *                             an empty line, and then a note (base/crypto/note.h):
 *   quipu/CLUSTER/cut/EPOCH
 *   SHARDS
 *   BASE64(SHA-256 of the lines of the shards)
 *   time UNIX_SECONDS
 *
 * The log key signs the note under the name of its origin. The functions are thread-safe. */
#ifndef QUIPU_SERVICES_AUDIT_CUT_H
#define QUIPU_SERVICES_AUDIT_CUT_H

#include "base/proto/msglog.h"

#define AUDIT_CUT_BYTES_MAX (MSGLOG_SHARDS_MAX * 64 + NOTE_MAX)

struct audit_cut {
	uint8_t cluster[16];
	uint32_t epoch;
	uint64_t time_s;   /* The shards were read after this Unix time. */
	uint32_t n_shards; /* 1 to MSGLOG_SHARDS_MAX, or 0 in a released cut. */
	struct audit_cut_shard {
		uint64_t size;
		tlog_hash root;
	} *shards; /* Allocated with malloc(). */
};

/* Appends the signed text. */
void audit_cut_put(struct buf *out, const struct audit_cut *cut, const struct sign_key *log_key);

/* Parses a cut, and verifies its signature unless `log_key`, the public key, is NULL. Returns 0,
 * ERR_FORMAT or ERR_SIGNATURE. On success, call audit_cut_release(). */
int audit_cut_parse(struct audit_cut *cut, const void *p, size_t n, const uint8_t *log_key,
		    struct err *e);
/* Zeroes the cut. Accepts a zeroed one. */
void audit_cut_release(struct audit_cut *cut);

/* Returns true if `cut` is of an earlier epoch than `other`, or lacks one of its shards or
 * records. The times are not compared, because they may come from different clocks. */
bool audit_cut_precedes(const struct audit_cut *cut, const struct audit_cut *other);

#endif
