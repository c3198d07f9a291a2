/* Computes the hashes with which the replicas of a shard are checked for consistency. */
#include "base/crypto/hash.h"
#include "log/store/store_impl.h"

#include <string.h>

/* Returns the row digest, including changes that have not been checkpointed. */
static uint64_t current_digest(const struct store *s)
{
	uint64_t digest = s->meta.digest;

	for (uint8_t table = 0; table < ROW_TABLES; table++) {
		if (row_is_local(table))
			continue;
		LIST_FOREACH(it, &s->dirty[table]) {
			const struct row *r = container_of(it, struct row, item.link);

			if (!r->absent)
				digest += row_checksum(table, key_of_row(r), r->klen, r->val,
						       r->len);
			digest -= r->checksum;
		}
	}
	return digest;
}

void store_roots(const struct store *s, struct store_roots *out)
{
	uint64_t layout = s->trim;
	uint32_t i;

	memset(out, 0, sizeof *out);
	out->index = s->meta.applied_index;
	out->leaves = s->meta.next_offset;
	store_root(s, out->root);
	memcpy(out->chain, s->meta.chain, 32);
	out->digest = current_digest(s);
	for (i = 0; i < s->n_segs; i++) {
		uint64_t pair[2] = { layout, s->segs[i].base };

		layout = xxh3(pair, sizeof pair);
	}
	out->layout = layout;
}
