/* Fuzzes the merging of a peer's replica report (consensus/placement/replica_report.h) into the
 * cluster view. The first two bytes select the sender and the number of shards. The view must
 * stay valid for the placement planner, and merging the report again must not change it. */
#include "base/alloc.h"
#include "base/assert.h"
#include "consensus/placement/replica_report.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_view(const struct cluster_view *view, uint32_t n_shards)
{
	struct placement_shard s;
	uint32_t i;
	unsigned k;

	for (i = 0; i < SHARDS_MAX; i++) {
		const struct shard_report *p = &view->shard[i];

		AN(i < n_shards || !p->known);
		AN(p->n <= PLACEMENT_REPLICAS_MAX && p->unconfirmed_voter < NODE_ID_LIMIT);
		for (k = 0; k < p->n; k++)
			AN(p->member[k].id >= 1 && p->member[k].id < NODE_ID_LIMIT);
		AN(reconcile_shard(&s, p) == p->known);
		AN(!p->known || (p->leader >= 1 && p->leader < NODE_ID_LIMIT));
	}
}

static void check_equal(const struct shard_report *a, const struct shard_report *b)
{
	unsigned k;

	AN(a->known == b->known && a->leader == b->leader && a->busy == b->busy && a->n == b->n);
	AN(a->unconfirmed_voter == b->unconfirmed_voter);
	for (k = 0; k < a->n; k++)
		AN(a->member[k].id == b->member[k].id && a->member[k].voter == b->member[k].voter &&
		   a->member[k].ready == b->member[k].ready &&
		   a->member[k].match == b->member[k].match);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct cluster_view *view = xcalloc(1, sizeof *view), *before;
	struct node_row m = { .state = NODE_STATE_ACTIVE };
	uint32_t n_shards, k;
	struct cursor c;
	uint64_t from;
	bool accepted;

	if (size >= 2) {
		from = 1 + data[0] % 63;
		n_shards = 1 + data[1];
		c = cursor_of(data + 2, size - 2);
		accepted = cluster_view_merge(view, n_shards, &m, from, &c);
		check_view(view, n_shards);
		before = xmalloc(sizeof *before);
		*before = *view;
		c = cursor_of(data + 2, size - 2);
		AN(cluster_view_merge(view, n_shards, &m, from, &c) == accepted);
		for (k = 0; k < SHARDS_MAX; k++)
			check_equal(&before->shard[k], &view->shard[k]);
		AZ(memcmp(before->term, view->term, sizeof before->term));
		free(before);
	}
	free(view);
	return 0;
}
