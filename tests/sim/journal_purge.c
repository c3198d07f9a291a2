/* Checks that a node that has attested a shard's erasures has none of the shard's earlier entries
 * anywhere in its journal files, including the bytes that recovery ignores. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "consensus/fsm/erasure.h"
#include "consensus/runtime/node_core.h"
#include "log/journal/format.h"
#include "log/journal/parts.h"
#include "services/audit/audit_fsm.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>

#define POLL_US 500000

static void on_poll(void *arg)
{
	struct run *r = arg;

	if (r->over)
		return;
	sim_after(&r->cluster.sim, -1, POLL_US, on_poll, r);
	for (unsigned i = 1; i <= r->cluster.cfg.nodes; i++) {
		struct sim_node *sn = &r->cluster.nodes[i];

		if (!sim_cluster_is_up(&r->cluster, i) || sn->corrupt)
			continue;
		for (uint32_t shard = 0; shard < node_shard_count(sn->node); shard++) {
			struct fsm *m = node_local_fsm(sn->node, shard);
			uint64_t *index = &r->index_before_erasure[shard];

			if (m && !erasure_committed_end(m))
				*index = max_u64(*index, store_meta(m->store)->applied_index);
		}
	}
}

void journal_purge_start(struct run *r)
{
	if (r->auditor)
		sim_after(&r->cluster.sim, -1, POLL_US, on_poll, r);
}

static void search_file(struct run *r, const struct jring *ring, const struct jfile *f,
			uint32_t shard)
{
	uint8_t *bytes = xmalloc(ring->cfg.file_size);
	struct journal_record rec;
	size_t n;

	AZ(ring->disk->ops->pread(f->file, bytes, ring->cfg.file_size, 0, &n, NULL));
	for (size_t at = 0; at < n; at += 8)
		if (!jr_get(&rec, bytes + at, n - at) && rec.type == JR_ENTRY &&
		    rec.shard == shard && rec.index <= r->index_before_erasure[shard])
			run_fail(r,
				 "node %" PRIu64 " has attested an erasure in shard %u, but "
				 "journal file %u has entry %" PRIu64,
				 ring->cfg.node_id, shard, f->number, rec.index);
	free(bytes);
}

void journal_purge_check_end(struct run *r)
{
	for (unsigned i = 1; r->auditor && i <= r->cluster.cfg.nodes; i++) {
		struct node *n = r->cluster.nodes[i].node;

		for (uint32_t shard = 0;
		     !r->cluster.nodes[i].corrupt && shard < node_shard_count(n); shard++) {
			const struct jring *ring = journal_ring(node_journal(n));
			struct fsm *m = node_local_fsm(n, shard);

			if (!m || !audit_is_attested(m, (uint32_t)node_id(n), 1,
						     audit_attestation_round(m)))
				continue;
			r->coverage.seen[COVER_JOURNAL_PURGED]++;
			for (uint32_t k = 0; k < ring->n_files; k++)
				search_file(r, ring, &ring->files[k], shard);
		}
	}
}
