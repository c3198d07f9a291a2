/* Proves that one tree is a prefix of another, and finds the offset at which two trees differ. */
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
	bool failed;
};

static void read_hash(void *arg, unsigned level, uint64_t i, tlog_hash out)
{
	struct audit_request request = {
		.op = AUDIT_Q_HASHES, .level = (uint8_t)level, .from = i, .count = 1
	};
	struct hash_reader *r = arg;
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

static bool stored_root(struct source *source, uint32_t shard, uint64_t size, tlog_hash root)
{
	struct hash_reader r = { source, shard, false };

	tlog_root(size, read_hash, &r, root);
	return !r.failed;
}

/* Moves one bound of the range to `size`, depending on whether the source's tree of that size has
 * the right root. Returns false if the source lacks the hashes. */
static bool narrow(struct source *source, uint32_t shard, uint64_t size, const tlog_hash right,
		   uint64_t *first, uint64_t *end)
{
	tlog_hash root;

	if (!stored_root(source, shard, size, root))
		return false;
	*(memcmp(root, right, sizeof root) ? end : first) = size;
	return true;
}

void tree_locate_change(struct source *source, uint32_t shard, const struct shard_history *history,
			struct source *reference, uint64_t *first, uint64_t *end)
{
	tlog_hash right;
	unsigned i;

	for (i = 0; i < history->n_trees; i++) {
		const struct verified_tree *tree = &history->trees[i];

		if (tree->size > *first && tree->size < *end)
			narrow(source, shard, tree->size, tree->root, first, end);
	}
	while (reference && *first + 1 < *end) {
		uint64_t size =
			min_u64(*first + (*end - *first) / 2,
				min_u64(source->bounds[shard].end, reference->bounds[shard].end));

		if (size <= *first || !stored_root(reference, shard, size, right) ||
		    !narrow(source, shard, size, right, first, end))
			break;
	}
}
