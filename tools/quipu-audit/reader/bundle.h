/* Writes an export bundle, which source_open_bundle() reads (docs/reference/audit-files.md).
 *
 * For each shard, call bundle_begin_shard(), then bundle_add_leaf() and bundle_add_record() in
 * offset order, then bundle_add_note() for the head and for each signer set from version 1, and
 * finally bundle_end_shard(). The pages of trimmed permanent records are further notes, after an
 * empty one. Write errors are sticky, and bundle_check() reports them. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_READER_BUNDLE_H
#define QUIPU_TOOLS_QUIPU_AUDIT_READER_BUNDLE_H

#include "base/err.h"
#include "log/segment/frame.h"

struct bundle_writer;

/* Creates a temporary file next to `path`, with mode 0600. `signed_cut` is empty for a bundle of
 * one shard. Returns 0 or an I/O error. */
int bundle_create(struct bundle_writer **out, const char *path, const uint8_t cluster[16],
		  uint32_t shards, const struct buf *signed_cut, struct err *e);

/* `tree` is the frontier of the leaves before the first one that will be added. Discards a shard
 * that has not been ended. */
void bundle_begin_shard(struct bundle_writer *w, const struct frontier *tree);
void bundle_add_leaf(struct bundle_writer *w, const uint8_t leaf[SHA256_LEN]);
/* Adds a record and its leaf. No offset may be skipped between two records. */
void bundle_add_record(struct bundle_writer *w, const struct record *r,
		       const uint8_t leaf[SHA256_LEN]);
void bundle_add_note(struct bundle_writer *w, const void *p, size_t n);
void bundle_end_shard(struct bundle_writer *w, uint32_t shard);

/* Returns the tree of the current shard's leaves so far. */
const struct frontier *bundle_tree(const struct bundle_writer *w);
/* Returns 0, or the first I/O error. */
int bundle_check(const struct bundle_writer *w, struct err *e);

/* Makes the file durable and moves it to `path`. Returns 0 or an I/O error. */
int bundle_commit(struct bundle_writer *w, struct err *e);
/* Frees the writer, and deletes the file unless it was committed. */
void bundle_free(struct bundle_writer *w);

#endif
