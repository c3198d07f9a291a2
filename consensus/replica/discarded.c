/* Holds the Raft entries that replicas discard, and saves them after a reversion. */
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/list.h"
#include "base/server/logf.h"
#include "consensus/replica/conflict.h"
#include "consensus/replica/discarded.h"
#include "consensus/replica/reversion.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "log/journal/format.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define HELD_BYTES_MAX (64u << 20) /* beyond it, the oldest entries are dropped */

struct held_entry {
	struct list link;
	struct entry *entry;
	struct node_set unchecked; /* the voters whose disks may have gone back in time */
};

struct discarded_entries {
	struct node *node;
	struct list held; /* oldest first */
	size_t held_bytes;

	/* Journal records. Their size is limited by the unapplied part of the replicas' logs. */
	struct buf unsaved; /* for the next file */
	struct buf file;    /* being written, or waiting for another attempt */
	char path[96];
	bool saving, delay_logged;
	struct disk_work work;
	struct err error;
};

static struct discarded_entries *state_of(const struct node *n)
{
	return node_modules(n)->discarded_entries;
}

static void release(struct discarded_entries *d, struct list *link)
{
	struct held_entry *held = container_of(link, struct held_entry, link);

	list_remove(link);
	d->held_bytes -= held->entry->rec_len;
	entry_unref(held->entry);
	free(held);
}

static void hold(struct discarded_entries *d, struct entry *e, struct node_set unchecked)
{
	struct held_entry *held = xmalloc(sizeof *held);

	*held = (struct held_entry){ .entry = entry_ref(e), .unchecked = unchecked };
	list_append(&d->held, &held->link);
	d->held_bytes += e->rec_len;
	while (d->held_bytes > HELD_BYTES_MAX)
		release(d, list_pop(&d->held));
}

static void save(struct discarded_entries *d, struct entry *e)
{
	jr_put(buf_extend(&d->unsaved, JOURNAL_RECORD_HEADER), JR_ENTRY, 0, e->shard, e->term,
	       e->index, entry_payload(e), e->len);
	buf_put(&d->unsaved, entry_payload(e), e->rec_len - JOURNAL_RECORD_HEADER);
}

static void save_or_hold(struct shard *s, uint64_t index, struct node_set unchecked)
{
	struct raft_group_info info;

	raft_group_info(s->group, &info);
	for (; index <= info.last_index; index++) {
		struct entry *e = raft_group_entry(s->group, index);

		if (!e) /* unreadable, which has been logged */
			continue;
		if (entry_payload(e)[0] == RAFT_GROUP_COMMAND) {
			if (reversion_suspects(s->node, e))
				save(state_of(s->node), e);
			else if (!node_set_is_empty(unchecked))
				hold(state_of(s->node), e, unchecked);
		}
		entry_unref(e);
	}
}

void discarded_add(struct shard *s, uint64_t index)
{
	save_or_hold(s, index, reversion_unchecked_voters(s));
}

void discarded_save_suspects(struct shard *s)
{
	save_or_hold(s, store_meta(shard_store(s))->applied_index + 1, (struct node_set){ 0 });
}

void discarded_peer_checked(struct node *n, uint64_t peer, bool reverted)
{
	struct discarded_entries *d = state_of(n);

	LIST_FOREACH_SAFE(link, &d->held) {
		struct held_entry *held = container_of(link, struct held_entry, link);

		if (!node_set_has(&held->unchecked, peer))
			continue;
		node_set_remove(&held->unchecked, peer);
		if (reverted)
			save(d, held->entry);
		if (reverted || node_set_is_empty(held->unchecked))
			release(d, link);
	}
}

/* ---- Files ------------------------------------------------------------------------------- */

bool discarded_is_saving(const struct node *n)
{
	return state_of(n)->unsaved.len || state_of(n)->file.len;
}

static void write_file(struct disk_work *w)
{
	struct discarded_entries *d = w->arg;
	struct disk *disk = node_env(d->node)->disk;
	int rv = disk->ops->mkdir(disk, CONFLICTS_DIR, &d->error);

	if (!rv)
		rv = disk_replace_file(disk, d->path, CONFLICTS_TEMPORARY, d->file.data,
				       d->file.len, &d->error);
	d->error.code = rv ? rv : disk->ops->fsync_dir(disk, CONFLICTS_DIR, &d->error);
}

static void on_file_written(struct disk_work *w)
{
	struct discarded_entries *d = w->arg;

	d->saving = false;
	node_work_finished(d->node);
	if (!d->error.code) {
		log_event(LOG_ERROR, "discarded_entries_saved", "file=%s", d->path);
		buf_release(&d->file);
	} else if (d->error.code != ERR_NOSPACE) {
		node_fatal(d->node, &d->error);
	} else if (!d->delay_logged) {
		log_event(LOG_ERROR, "discarded_entries_unsaved", "file=%s bytes=%zu", d->path,
			  d->file.len);
	}
	d->delay_logged = d->error.code != 0;
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct discarded_entries *d = arg;

	(void)now_ms;
	if (!discarded_is_saving(d->node) || d->saving ||
	    (d->error.code && node_is_stopping(d->node)))
		return;
	if (!d->file.len) {
		d->file = d->unsaved;
		buf_init(&d->unsaved);
		snprintf(d->path, sizeof d->path,
			 CONFLICTS_DIR "/discarded-%016" PRIx64 DISCARDED_SUFFIX,
			 xxh3(d->file.data, d->file.len));
	}
	d->saving = true;
	d->work = (struct disk_work){ .run = write_file, .done = on_file_written, .arg = d };
	node_work_submit(d->node, &d->work);
}

static void on_close(void *arg)
{
	struct discarded_entries *d = arg;

	LIST_FOREACH_SAFE(link, &d->held)
		release(d, link);
	buf_release(&d->unsaved);
	buf_release(&d->file);
	free(d);
}

struct discarded_entries *discarded_entries_create(struct node *n)
{
	static const struct subsystem_ops ops = { .tick = on_tick, .close = on_close };
	struct discarded_entries *d = xcalloc(1, sizeof *d);

	d->node = n;
	list_init(&d->held);
	node_register(n, &ops, d);
	return d;
}
