/* Injects latent bit flips that the scrubber must repair before the node next starts. Any
 * number of nodes may be affected. If a node goes down before a journal repair, the flip is
 * undone, because recovery could not determine which entries were lost. */
#include "consensus/node_info.h"
#include "consensus/replica/scrub_node.h"
#include "consensus/runtime/node_core.h"
#include "log/journal/format.h"
#include "log/journal/parts.h"
#include "log/meta/replica_meta.h"
#include "log/mirrored_file.h"
#include "tests/lib/sim_cluster.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static const struct mirrored_format *const mirrored_formats[] = { &nodemeta_format,
								  &replicameta_format,
								  &peer_disks_file };

static uint64_t random_below(struct sim_node *sn, uint64_t n)
{
	return rand_below(&sn->cluster->sim.rand, n);
}

/* Picks a byte in a file header, in a file's first batch header, or in an entry. Returns NULL
 * if the chosen file is empty. */
static const struct jfile *pick_journal_offset(struct sim_node *sn, uint64_t *off)
{
	const struct journal *j = node_journal(sn->node);
	const struct jindex *x =
		&journal_ring(j)->shards[random_below(sn, node_shard_count(sn->node))];
	const struct jfile *f = &journal_ring(j)->files[random_below(sn, journal_ring(j)->n_files)];

	if (x->n && random_below(sn, 2)) {
		const struct jlocation *p =
			jindex_lookup(x, x->s.first_index + random_below(sn, x->n));

		*off = p->off + random_below(sn, JOURNAL_RECORD_HEADER + p->len);
		return &journal_ring(j)->files[p->file];
	}
	*off = random_below(sn, JF_HEADER + JB_HEADER);
	return f->end ? f : NULL;
}

static bool flip_journal_bit(struct sim_node *sn)
{
	struct sim_bit_flip *d = &sn->flip;
	const struct jfile *f = pick_journal_offset(sn, &d->off);

	if (!f)
		return false;
	d->file_seq = f->file_seq;
	d->bit = (unsigned)random_below(sn, 8);
	snprintf(d->path, sizeof d->path, JOURNAL_DIR "/%08u.jnl", f->number);
	return disk_sim_flip(sn->disk_sim, d->path, d->off, d->bit);
}

static bool mirrored_files_intact(struct sim_node *sn)
{
	struct err e = { 0 };
	unsigned i;

	for (i = 0; i < sizeof mirrored_formats / sizeof *mirrored_formats; i++)
		if (!mirrored_is_intact(mirrored_formats[i], sn->disk, false, &e))
			return false;
	return true;
}

/* Corrupts only one copy at a time, so that startup can use the other. The version field is
 * spared, because a node refuses to start on a newer format. */
static bool flip_mirrored_bit(struct sim_node *sn)
{
	const struct mirrored_format *k = mirrored_formats[random_below(
		sn, sizeof mirrored_formats / sizeof *mirrored_formats)];
	const char *path = k->names[random_below(sn, 2)];

	return mirrored_files_intact(sn) &&
	       disk_sim_flip(sn->disk_sim, path,
			     16 + random_below(sn, (k->size ? k->size : REPLICAMETA_SIZE_MIN) - 16),
			     (unsigned)random_below(sn, 8));
}

bool sim_cluster_has_journal_flip(const struct sim_cluster *cluster, unsigned node)
{
	const struct sim_node *sn = &cluster->nodes[node];
	const struct sim_bit_flip *d = &sn->flip;
	uint32_t i;

	if (!sn->node || !d->file_seq)
		return false;
	for (i = 0; i < journal_ring(node_journal(sn->node))->n_files; i++)
		if (journal_ring(node_journal(sn->node))->files[i].file_seq == d->file_seq)
			return true;
	return false;
}

bool sim_cluster_flip_bit(struct sim_cluster *cluster, unsigned node)
{
	struct sim_node *sn = &cluster->nodes[node];
	bool copy, done = false;
	unsigned tries;

	if (!sn->node || sn->corrupt || sn->frozen || sn->stopping ||
	    sim_cluster_has_journal_flip(cluster, node))
		return false;
	/* Retry, because the chosen file may be missing or empty. */
	for (tries = 0; tries < 8 && !done; tries++) {
		memset(&sn->flip, 0, sizeof sn->flip);
		copy = !random_below(sn, 4);
		done = copy ? flip_mirrored_bit(sn) : flip_journal_bit(sn);
	}
	if (!done)
		return false;
	sim_trace(&cluster->sim, "bit flip on node %u: %s at %" PRIu64, node,
		  copy ? "mirrored file" : sn->flip.path, sn->flip.off);
	node_scrub_files(sn->node);
	return true;
}

void sim_cluster_undo_journal_flip(struct sim_cluster *cluster, unsigned node)
{
	struct sim_bit_flip *d = &cluster->nodes[node].flip;

	if (sim_cluster_has_journal_flip(cluster, node))
		disk_sim_flip(cluster->nodes[node].disk_sim, d->path, d->off, d->bit);
	d->file_seq = 0;
}

bool sim_cluster_flips_repaired(struct sim_cluster *cluster, unsigned node)
{
	return !sim_cluster_has_journal_flip(cluster, node) &&
	       mirrored_files_intact(&cluster->nodes[node]);
}
