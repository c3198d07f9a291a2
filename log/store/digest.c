/* What a replica holds, in a few numbers (store.h). */
#include "base/crypto/hash.h"
#include "log/store/store_impl.h"

#include <string.h>

/* As the next checkpoint would make it. */
static uint64_t digest_now(const struct store *s)
{
	uint64_t digest = s->meta.digest;

	LIST_FOREACH(it, &s->dirty) {
		const struct row *r = container_of(it, struct row, dirty);

		if (row_is_local(r->table))
			continue;
		if (!r->absent)
			digest += row_sum(r->table, r->key, r->klen, r->val, r->len);
		digest -= r->sum;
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
	out->digest = digest_now(s);
	for (i = 0; i < s->n_segs; i++) {
		uint64_t both[2] = { layout, s->segs[i].base };

		layout = xxh3(both, sizeof both);
	}
	out->layout = layout;
}
