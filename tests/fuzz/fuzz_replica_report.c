/* What a peer says of its replicas (consensus/cluster/replica_report.h).  The first bytes choose who
 * says it and how many shards there are.  Held: nothing that the planner asserts
 * against gets into the picture, whatever is said, and twice the same changes nothing. */
#include "base/alloc.h"
#include "base/assert.h"
#include "consensus/cluster/replica_report.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void look_at(const struct cluster_view *pl, uint32_t n_shards)
{
	struct placement_shard s;
	uint32_t i;
	unsigned k;

	for (i = 0; i < SHARDS_MAX; i++) {
		const struct shard_report *p = &pl->shard[i];

		AN(i < n_shards || !p->known);
		AN(p->n <= PLACEMENT_REPLICAS_MAX);
		for (k = 0; k < p->n; k++)
			AN(p->member[k].id >= 1 && p->member[k].id < NODE_ID_LIMIT);
		AN(reconcile_shard(&s, p) == p->known);
		AN(!p->known || (p->leader >= 1 && p->leader < NODE_ID_LIMIT));
	}
}

static void look_equal(const struct shard_report *a, const struct shard_report *b)
{
	unsigned k;

	AN(a->known == b->known && a->leader == b->leader && a->busy == b->busy && a->n == b->n);
	for (k = 0; k < a->n; k++)
		AN(a->member[k].id == b->member[k].id && a->member[k].voter == b->member[k].voter &&
		   a->member[k].ready == b->member[k].ready &&
		   a->member[k].match == b->member[k].match);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct cluster_view *pl = xcalloc(1, sizeof *pl), *was;
	struct node_row m = { .state = NODE_STATE_ACTIVE };
	uint32_t n_shards, k;
	struct cursor c;
	uint64_t from;
	bool good;

	if (size >= 2) {
		from = 1 + data[0] % 63;
		n_shards = 1 + data[1];
		c = cursor_of(data + 2, size - 2);
		good = cluster_view_merge(pl, n_shards, &m, from, &c);
		look_at(pl, n_shards);
		was = xmalloc(sizeof *was);
		*was = *pl;
		c = cursor_of(data + 2, size - 2);
		AN(cluster_view_merge(pl, n_shards, &m, from, &c) == good);
		for (k = 0; k < SHARDS_MAX; k++)
			look_equal(&was->shard[k], &pl->shard[k]);
		AZ(memcmp(was->term, pl->term, sizeof was->term));
		free(was);
	}
	free(pl);
	return 0;
}
