/* Folders of earlier incarnations: what they hold is removed on the helper thread,
 * once the replica is open on the one after (install.h). */
#include "base/alloc.h"
#include "base/logf.h"
#include "consensus/node_core.h"
#include "consensus/replica/install.h"
#include "consensus/replica/install_impl.h"
#include "log/store/snapshot.h"

#include <stdio.h>
#include <stdlib.h>

struct snap_removal {
	struct disk_work work;
	struct shard *shard;
	struct disk *disk;
	uint32_t shard_no, below;
	int status;
	struct err err;
};

static void old_folder(void *arg, const char *name, bool is_dir)
{
	struct snap_removal *r = arg;
	unsigned shard, inc;
	int end = 0;

	if (!is_dir || r->status || sscanf(name, "%4u-%u%n", &shard, &inc, &end) != 2 ||
	    name[end] || shard != r->shard_no || inc >= r->below)
		return;
	r->status = snap_folder_clear(r->disk, shard, inc, false, &r->err);
}

static void removal_run(struct disk_work *w)
{
	struct snap_removal *r = w->arg;

	r->status = 0;
	r->disk->ops->list(r->disk, "shards", old_folder, r, NULL);
}

static void removal_done(struct disk_work *w)
{
	struct snap_removal *r = w->arg;
	struct node *n = r->shard->node;

	node_work_finished(n);
	if (r->status)
		log_event(LOG_WARN, "replica_cleanup_failed", "shard=%u why=%s", r->shard_no,
			  log_quote(r->err.msg));
	if (node_is_halted(n))
		return;
	install_slot(r->shard)->removal = NULL;
	free(r);
}

void snap_clean(struct shard *s, uint32_t incarnation)
{
	struct node *n = s->node;
	struct snap_removal *r;

	snap_export_drop(node_env(n)->disk, s->id, incarnation);
	if (incarnation < 2 || install_slot(s)->removal)
		return;
	r = install_slot(s)->removal = xcalloc(1, sizeof *r);
	r->shard = s;
	r->disk = node_env(n)->disk;
	r->shard_no = s->id;
	r->below = incarnation;
	r->work = (struct disk_work){ .run = removal_run, .done = removal_done, .arg = r };
	node_work_submit(n, &r->work);
}
