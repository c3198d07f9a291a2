/* Proves for quipu-audit that a Merkle tree is a prefix of another, or finds where they differ. */
#include "tools/quipu-audit/verify/trees.h"
#include "base/minmax.h"

#include <string.h>

int tree_prove_prefix(struct source *source, const struct verified_tree *tree,
		      const struct msglog_checkpoint *checkpoint, bool *is_prefix, struct err *e)
{
	struct audit_request request = { .op = AUDIT_Q_CONSISTENCY,
					 .from = tree->size,
					 .size = checkpoint->size };
	struct buf proof = BUF_INIT;
	int rv = 0;

	if (tree->size && tree->size < checkpoint->size)
		rv = source_query(source, checkpoint->id.shard, &request, &proof, e);
	*is_prefix = !rv && tree->size <= checkpoint->size &&
		     proof.len <= TLOG_PROOF_MAX * sizeof(tlog_hash) &&
		     tlog_verify_consistency(tree->size, tree->root, checkpoint->size,
					     checkpoint->root, (const tlog_hash *)proof.data,
					     (unsigned)(proof.len / sizeof(tlog_hash)));
	buf_release(&proof);
	return rv;
}

struct hash_reader {
	struct source *source;
	uint32_t shard;
	uint64_t first; /* offset of the subtree that is read */
	bool failed;
};

static void read_hash(void *arg, unsigned level, uint64_t i, tlog_hash out)
{
	struct hash_reader *r = arg;
	struct audit_request request = { .op = AUDIT_Q_HASHES,
					 .level = (uint8_t)level,
					 .from = (r->first >> level) + i,
					 .count = 1 };
	struct buf hash = BUF_INIT;
	struct err e;

	r->failed = r->failed || source_query(r->source, r->shard, &request, &hash, &e) ||
		    hash.len != sizeof(tlog_hash);
	if (r->failed)
		memset(out, 0, sizeof(tlog_hash));
	else
		memcpy(out, hash.data, sizeof(tlog_hash));
	buf_release(&hash);
}

/* [first, end) must be a subtree as defined by RFC 6962, section 2.1. */
static bool stored_root(struct source *source, uint32_t shard, uint64_t first, uint64_t end,
			tlog_hash root)
{
	struct hash_reader r = { source, shard, first, false };

	tlog_root(end - first, read_hash, &r, root);
	return !r.failed;
}

void suspect_range_descend(struct suspect_range *range, const struct msglog_checkpoint *checkpoint,
			   uint64_t offset)
{
	tlog_hash proven, left, right, parent;

	range->first = 0;
	range->end = checkpoint->size;
	memcpy(proven, checkpoint->root, sizeof proven);
	while (range->end - range->first > 1) {
		uint64_t middle = range->first +
				  (1ull << (63 - __builtin_clzll(range->end - range->first - 1)));

		if (!stored_root(range->source, range->shard, range->first, middle, left) ||
		    !stored_root(range->source, range->shard, middle, range->end, right))
			return;
		tlog_node(left, right, parent);
		if (memcmp(parent, proven, sizeof parent))
			return;
		memcpy(proven, offset < middle ? left : right, sizeof proven);
		*(offset < middle ? &range->end : &range->first) = middle;
	}
}

bool suspect_range_narrow(struct suspect_range *range, uint64_t size, const tlog_hash root)
{
	tlog_hash stored;

	if (size <= range->first || size >= range->end ||
	    !stored_root(range->source, range->shard, 0, size, stored))
		return false;
	*(memcmp(stored, root, sizeof stored) ? &range->end : &range->first) = size;
	return true;
}

void suspect_range_compare(struct suspect_range *range, struct source *reference)
{
	uint64_t common = min_u64(range->source->bounds[range->shard].end,
				  reference->bounds[range->shard].end);
	tlog_hash root;
	uint64_t size;

	do
		size = min_u64(range->first + (range->end - range->first) / 2, common);
	while (size > range->first && stored_root(reference, range->shard, 0, size, root) &&
	       suspect_range_narrow(range, size, root));
}
