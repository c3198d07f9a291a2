/* Deletes the files that a replica leaves behind when it installs a snapshot. Each installation
 * creates a directory shards/SHARD-GENERATION with a higher generation number. This file clears the
 * directories of earlier generations, on the disk's helper thread. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "consensus/replica/install.h"
#include "consensus/replica/install_impl.h"
#include "log/snapshot/snapshot.h"

#include <stdio.h>
#include <stdlib.h>

struct snap_removal {
	struct disk_work work;
	struct shard *shard;
	struct disk *disk;
	uint32_t shard_no, current_generation;
	int status;
	struct err err;
};

static void clear_if_obsolete(void *arg, const char *name, bool is_dir)
{
	struct snap_removal *r = arg;
	unsigned shard, generation;
	int end = 0;

	if (!is_dir || r->status || sscanf(name, "%4u-%u%n", &shard, &generation, &end) != 2 ||
	    name[end] || shard != r->shard_no || generation >= r->current_generation)
		return;
	r->status = snap_dir_clear(r->disk, shard, generation, false, &r->err);
}

static void clear_old_directories(struct disk_work *w)
{
	struct snap_removal *r = w->arg;

	r->status = 0;
	r->disk->ops->list(r->disk, "shards", clear_if_obsolete, r, NULL);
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
	install_slot(r->shard)->removal = NULL;
	free(r);
}

void install_cleanup(struct shard *s, uint32_t generation)
{
	struct node *n = s->node;
	struct snap_removal *r;

	snap_export_drop(node_env(n)->disk, s->id, generation);
	if (generation < 2 || install_slot(s)->removal)
		return;
	r = install_slot(s)->removal = xcalloc(1, sizeof *r);
	r->shard = s;
	r->disk = node_env(n)->disk;
	r->shard_no = s->id;
	r->current_generation = generation;
	r->work = (struct disk_work){ .run = clear_old_directories, .done = on_cleared, .arg = r };
	node_work_submit(n, &r->work);
}
