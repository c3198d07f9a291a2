/* Compares the Merkle tree of a source with trees that are known from elsewhere. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_TREES_H
#define QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_TREES_H

#include "tools/lib/audit/history.h"
#include "tools/lib/audit/source.h"

/* Asks the source to prove that `tree` is a prefix of the tree of a verified checkpoint, and sets
 * *is_prefix. Returns 0 or an error of the source. */
int tree_prove_prefix(struct source *source, const struct verified_tree *tree,
		      const struct msglog_checkpoint *checkpoint, bool *is_prefix, struct err *e);

/* Narrows [*first, *end), a range that contains the first offset at which the source's stored
 * hashes are wrong. The right hashes are those of `history` and of `reference`, which may be NULL.
 * The range stays wider if hashes are unavailable. The result is a diagnosis, not a proof. */
void tree_locate_change(struct source *source, uint32_t shard, const struct shard_history *history,
			struct source *reference, uint64_t *first, uint64_t *end);

#endif
