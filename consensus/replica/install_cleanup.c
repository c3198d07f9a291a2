/* Deletes the files that a replica leaves behind when it installs a snapshot. Each installation
 * creates a directory shards/SHARD-GENERATION with a higher generation number. This file clears the
 * directories of earlier generations, and that of an abandoned transfer, on the disk's helper
 * thread. Its jobs run in order, so a later installation cannot lose files to an earlier job. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "consensus/replica/conflict.h"
#include "consensus/replica/install.h"
#include "consensus/replica/install_impl.h"
#include "consensus/replica/repair.h"
#include "consensus/replica/replica.h"
#include "consensus/shard/shard_set.h"
#include "log/snapshot/snapshot.h"

#include <stdio.h>
#include <stdlib.h>

#define ABANDONED_MS 600000 /* for which the next installation can reuse a transfer's files */
#define RETRY_MS 10000

struct snap_removal {
	struct disk_work work;
	struct shard *shard;
	struct disk *disk;
	uint32_t shard_no, current_generation;
	enum leftovers scope;
	int status;
	struct err err;
};

static void clear_if_obsolete(void *arg, const char *name, bool is_dir)
{
	struct snap_removal *r = arg;
	unsigned shard, generation;
	int end = 0;

	if (!is_dir || r->status || sscanf(name, "%4u-%u%n", &shard, &generation, &end) != 2 ||
	    name[end] || shard != r->shard_no || generation == r->current_generation ||
	    (generation > r->current_generation && r->scope < LEFTOVERS_TRANSFER))
		return;
	r->status = snap_dir_clear(r->disk, shard, generation, false, &r->err);
}

static void clear_old_directories(struct disk_work *w)
{
	struct snap_removal *r = w->arg;
	int rv = r->disk->ops->list(r->disk, "shards", clear_if_obsolete, r, &r->err);

	if (!r->status)
		r->status = rv;
	if (r->status || r->scope < LEFTOVERS_ALL)
		return;
	r->status = repair_clear_quarantine(r->disk, r->shard_no, &r->err);
	if (!r->status && !r->disk->ops->unlink(r->disk, CONFLICTS_TEMPORARY, NULL))
		r->status = r->disk->ops->fsync_dir(r->disk, "", &r->err);
}

static void on_cleared(struct disk_work *w)
{
	struct snap_removal *r = w->arg;
	struct node *n = r->shard->node;

	node_work_finished(n);
	if (r->status)
		log_event(LOG_WARN, "replica_cleanup_failed", "shard=%u reason=%s", r->shard_no,
			  log_quote(r->err.msg));
	if (node_is_halted(n))
		return;
	if (r->status) {
		install_slot(r->shard)->cleared = LEFTOVERS_NONE;
		install_slot(r->shard)->removal_retry_ms = node_now_ms(n) + RETRY_MS;
	}
	install_slot(r->shard)->removal = NULL;
	free(r);
}

static void start_removal(struct shard *s, uint32_t generation, enum leftovers scope)
{
	struct snap_removal *r = install_slot(s)->removal = xmalloc(sizeof *r);

	*r = (struct snap_removal){
		.work = { .run = clear_old_directories, .done = on_cleared, .arg = r },
		.shard = s,
		.disk = node_env(s->node)->disk,
		.shard_no = s->id,
		.current_generation = generation ? generation : 1,
		.scope = scope,
	};
	install_slot(s)->cleared = scope;
	node_work_submit(s->node, &r->work);
}

void install_note_leftovers(struct shard *s)
{
	install_slot(s)->cleared = LEFTOVERS_NONE;
	install_slot(s)->abandoned_ms = node_now_ms(s->node) + ABANDONED_MS;
}

void install_cleanup(struct shard *s, uint32_t generation)
{
	snap_export_drop(node_env(s->node)->disk, s->id, generation);
	install_note_leftovers(s);
	if (generation >= 2 && !install_slot(s)->removal)
		start_removal(s, generation, LEFTOVERS_OLD);
}

/* Returns true if those files are gone, and otherwise starts to delete them if that is possible. */
static bool clear(struct shard *s, enum leftovers scope)
{
	const struct install_slot *slot = install_slot(s);
	struct node *n = s->node;

	if (slot->active || slot->removal || !shard_is_healthy(s) || replica_is_retiring(s))
		return false;
	if (slot->cleared >= scope)
		return true;
	if (node_now_ms(n) >= slot->removal_retry_ms && !node_is_stopping(n))
		start_removal(s, journal_shard(node_journal(n), s->id)->generation, scope);
	return false;
}

void install_clear_if_abandoned(struct shard *s, uint64_t now_ms)
{
	if (now_ms >= install_slot(s)->abandoned_ms)
		clear(s, LEFTOVERS_TRANSFER);
}

bool install_clear_leftovers(struct node *n, uint32_t shard)
{
	return clear(node_shard(n, shard), LEFTOVERS_ALL);
}
