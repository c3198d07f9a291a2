/* Bits that turn on a disk while nobody reads them, on any number of nodes: the scrubber
 * is asked, and has them right again before a start would read them.  Where a node goes
 * down first, its bit turns back, for then nobody could tell what was lost. */
#include "consensus/node_admin.h"
#include "log/journal/journal_impl.h"
#include "consensus/node_core.h"
#include "log/meta/replica_meta.h"
#include "log/mirrored_file.h"
#include "tests/lib/sim_cluster.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static const struct mirrored_format *const twins[] = { &nodemeta_format, &replicameta_format,
						       &peer_disks_file };

static uint64_t dice(struct world_node *wn, uint64_t n)
{
	return rand_below(&wn->world->sim.rand, n);
}

/* A byte that counts: of a file's header, of its first group's, or of an entry. */
static const struct jfile *some_place(struct world_node *wn, uint64_t *off)
{
	const struct journal *j = node_journal(wn->node);
	const struct jindex *x = &j->shards[dice(wn, node_shard_count(wn->node))];
	const struct jfile *f = &j->files[dice(wn, j->n_files)];

	if (x->n && dice(wn, 2)) {
		const struct jlocation *p = jindex_lookup(x, x->s.first_index + dice(wn, x->n));

		*off = p->off + dice(wn, JOURNAL_RECORD_HEADER + p->len);
		return &j->files[p->file];
	}
	*off = dice(wn, JF_HEADER + JB_HEADER);
	return f->end ? f : NULL;
}

static bool decay_journal(struct world_node *wn)
{
	struct world_decay *d = &wn->decay;
	const struct jfile *f = some_place(wn, &d->off);

	if (!f)
		return false;
	d->use = f->file_seq;
	d->bit = (unsigned)dice(wn, 8);
	snprintf(d->path, sizeof d->path, JOURNAL_DIR "/%08u.jnl", f->number);
	return disk_sim_flip(wn->medium, d->path, d->off, d->bit);
}

static bool all_whole(struct world_node *wn)
{
	struct err e = { 0 };
	unsigned i;

	for (i = 0; i < sizeof twins / sizeof *twins; i++)
		if (!mirrored_is_intact(twins[i], wn->disk, false, &e))
			return false;
	return true;
}

/* One copy at a time: a start can do with the other.  Not the version, as nobody goes on
 * where a newer program was. */
static bool decay_copy(struct world_node *wn)
{
	const struct mirrored_format *k = twins[dice(wn, sizeof twins / sizeof *twins)];
	const char *path = k->names[dice(wn, 2)];

	return all_whole(wn) &&
	       disk_sim_flip(wn->medium, path, 16 + dice(wn, k->size - 16), (unsigned)dice(wn, 8));
}

bool world_decays(const struct world *w, unsigned node)
{
	const struct world_node *wn = &w->nodes[node];
	const struct world_decay *d = &wn->decay;
	uint32_t i;

	if (!wn->node || !d->use)
		return false;
	for (i = 0; i < node_journal(wn->node)->n_files; i++)
		if (node_journal(wn->node)->files[i].file_seq == d->use)
			return true;
	return false;
}

bool world_decay(struct world *w, unsigned node)
{
	struct world_node *wn = &w->nodes[node];
	bool copy, done = false;
	unsigned tries;

	if (!wn->node || wn->rotten || wn->frozen || wn->stopping || world_decays(w, node))
		return false;
	/* Not every file is there, or has something in it. */
	for (tries = 0; tries < 8 && !done; tries++) {
		memset(&wn->decay, 0, sizeof wn->decay);
		copy = !dice(wn, 4);
		done = copy ? decay_copy(wn) : decay_journal(wn);
	}
	if (!done)
		return false;
	sim_trace(&w->sim, "decay on node %u: %s at %" PRIu64, node,
		  copy ? "a copy" : wn->decay.path, wn->decay.off);
	node_scrub_files(wn->node);
	return true;
}

void world_decay_undo(struct world *w, unsigned node)
{
	struct world_decay *d = &w->nodes[node].decay;

	if (world_decays(w, node))
		disk_sim_flip(w->nodes[node].medium, d->path, d->off, d->bit);
	d->use = 0;
}

bool world_whole(struct world *w, unsigned node)
{
	return !world_decays(w, node) && all_whole(&w->nodes[node]);
}
