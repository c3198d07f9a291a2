/* Compares the Merkle tree of quipu-audit's source with trees that are known from elsewhere. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_TREES_H
#define QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_TREES_H

#include "tools/quipu-audit/reader/history.h"
#include "tools/quipu-audit/reader/source.h"

/* Asks the source to prove that `tree` is a prefix of the tree of a verified checkpoint, and sets
 * *is_prefix. Returns 0 or an error of the source. */
int tree_prove_prefix(struct source *source, const struct verified_tree *tree,
		      const struct msglog_checkpoint *checkpoint, bool *is_prefix, struct err *e);

/* A range that contains the first offset at which a source's stored hashes are wrong. It comes from
 * hashes that the source chose, so it is a diagnosis and not a proof. The functions that narrow it
 * leave it wider if hashes are unavailable. */
struct suspect_range {
	struct source *source;
	uint32_t shard;
	uint64_t first, end;
};

/* Sets the range to the smallest subtree around `offset` whose hash the checkpoint proves. That is
 * the whole tree if the stored hashes were recomputed up to the root. */
void suspect_range_descend(struct suspect_range *range, const struct msglog_checkpoint *checkpoint,
			   uint64_t offset);

/* Narrows the range with the right root of the first `size` records. Returns false if that size is
 * not inside the range, or if the source lacks the hashes. */
bool suspect_range_narrow(struct suspect_range *range, uint64_t size, const tlog_hash root);

/* Narrows the range by bisection with the hashes of an intact source. */
void suspect_range_compare(struct suspect_range *range, struct source *reference);

#endif
