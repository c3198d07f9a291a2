/* Manages the journal's ring of files: recycling, growing, shrinking and purging.
 *
 * Files are recycled oldest first, so the live sequence numbers are consecutive. A file can be
 * recycled once every shard has checkpointed past its entries and they are not retained for a
 * lagging follower (journal_hold()) or a backup (journal_keep_recent()). The helper thread
 * preallocates new files by filling them with zeros.
 *
 * An oversized ring shrinks by removing its oldest file. No file is recycled until the removal
 * is durable: if the removed file reappeared after a crash, recovery would find a gap after it.
 *
 * A purge recycles files in the usual order, and zeroes only the bytes beyond the end of a file
 * that is no longer current. Recovery depends on none of those, so it is safe to interrupt. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "base/server/logf.h"
#include "log/journal/ring.h"

#include <inttypes.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define NONE JOURNAL_NO_FILE
#define GROW_RETRY_US 1000000
/* Larger writes get larger page cache folios, which every later small sync has to scan. */
#define GROW_CHUNK (128u << 10)
#define GROW_URGENT_SYNC_BYTES (2u << 20)
#define WIPE_BYTES (2u << 20) /* Per job, because checkpoints wait for the same thread. */
#define SHRINK_RETRY_US 60000000
#define FULL_US 5000000 /* A ring that is full for this long may exceed max_bytes. */

/* The accounting of free space, and the background jobs that change the size of the ring. */
struct jring_space {
	uint32_t n_free;       /* Files that can be recycled now. */
	uint64_t pinned_seq;   /* Sequence number of the oldest file that is not free. */
	uint64_t full_us;      /* When the ring became full, or 0. */
	uint64_t excess_bytes; /* Bytes by which the ring may exceed max_bytes. */

	/* The job that adds a file. */
	struct disk_work grow;
	bool growing;
	atomic_bool grow_urgent;	 /* Read by the helper thread. */
	uint64_t grow_left, grown_bytes; /* See journal_set_disk_limits(). */
	int grow_status;
	struct err grow_err;
	struct disk_file *new_file;
	uint64_t grow_retry_us;

	/* The job that removes a file. */
	struct disk_work shrink;
	bool shrinking, checkpointed; /* `checkpointed` is cleared by each attempt to shrink. */
	struct jfile removed_file;
	int shrink_status;
	bool unlinked;
	struct err shrink_err;
	uint64_t shrink_retry_us;

	/* A mark is the first file sequence number whose bytes may stay. */
	struct {
		uint64_t requested;	 /* The latest mark, until its purge is scheduled. */
		uint64_t mark, due_us;	 /* The scheduled purge; `mark` is 0 if there is none. */
		uint64_t recycle_before; /* Files below this sequence number are to be recycled. */
	} purge;

	/* The job that zeroes the stale bytes of a file, from wipe_from on. */
	struct disk_work wipe;
	struct jfile *wiping; /* NULL unless the job is running. */
	uint64_t wipe_from;
	int wipe_status;
	struct err wipe_err;
};

struct jindex *jring_use_shard(struct jring *ring, uint32_t shard)
{
	AN(shard < SHARDS_MAX);
	for (; ring->n_shards <= shard; ring->n_shards++) {
		ring->shards[ring->n_shards].hold = UINT64_MAX;
		ring->shards[ring->n_shards].s.first_index = 1;
	}
	return &ring->shards[shard];
}

void jring_init(struct jring *ring)
{
	ring->space = xcalloc(1, sizeof *ring->space);
	ring->space->grow_left = UINT64_MAX;
	ring->cur = NONE;
	if (ring->cfg.shards)
		jring_use_shard(ring, ring->cfg.shards - 1);
}

void jring_release(struct jring *ring)
{
	struct jring_space *space = ring->space;
	uint32_t i;

	if (space->new_file)
		ring->disk->ops->close(space->new_file);
	if (space->removed_file.file)
		ring->disk->ops->close(space->removed_file.file);
	free(space->removed_file.last_index);
	for (i = 0; i < ring->n_files; i++) {
		if (ring->files[i].file)
			ring->disk->ops->close(ring->files[i].file);
		free(ring->files[i].last_index);
	}
	for (i = 0; i < ring->n_shards; i++)
		free(ring->shards[i].locations);
	free(ring->space);
}

/* ---- Recycling files --------------------------------------------------------------------- */

void jring_apply_install(struct jring *ring, uint32_t shard, uint32_t generation, uint64_t index,
			 uint64_t term)
{
	struct jindex *x = &ring->shards[shard];
	uint32_t i;

	x->head = x->n = 0;
	x->s.first_index = index + 1;
	x->s.last_index = index;
	x->s.last_term = term;
	x->s.generation = generation;
	/* This raises the checkpoint index, except that removing a replica resets it to 0. */
	x->s.checkpoint_index = index;
	x->s.checkpoint_term = term;
	/* The discarded entries no longer pin any file. */
	for (i = 0; i < ring->n_files; i++)
		ring->files[i].last_index[shard] = 0;
}

/* The entries are kept, and replay starts after the repaired state. */
void jring_apply_repair(struct jring *ring, uint32_t shard, uint32_t generation, uint64_t index,
			uint64_t term)
{
	struct journal_shard *s = &ring->shards[shard].s;

	s->generation = generation;
	if (index >= s->checkpoint_index) {
		s->checkpoint_index = index;
		s->checkpoint_term = term;
	}
}

void jring_apply_truncate(struct jring *ring, uint32_t shard, uint64_t from)
{
	uint32_t i;

	jindex_truncate(&ring->shards[shard], from);
	for (i = 0; i < ring->n_files; i++)
		if (ring->files[i].last_index[shard] >= from)
			ring->files[i].last_index[shard] = from - 1;
}

void jring_apply_checkpoint(struct jring *ring, uint32_t shard, uint64_t index, uint64_t term)
{
	struct journal_shard *s = &ring->shards[shard].s;

	if (index < s->checkpoint_index)
		return;
	s->checkpoint_index = index;
	s->checkpoint_term = term;
	ring->space->checkpointed = true;
	jring_count_free(ring);
}

static bool is_kept_for_backup(const struct jring *ring, const struct jfile *f)
{
	return ring->keep.until_us && f->file_seq && f->file_seq >= ring->keep.from_seq;
}

static bool file_is_recyclable(const struct jring *ring, const struct jfile *f, bool ignore_holds)
{
	uint32_t s;

	if (!f->file_seq)
		return true;
	if (!ignore_holds && is_kept_for_backup(ring, f))
		return false;
	for (s = 0; s < ring->n_shards; s++) {
		const struct jindex *x = &ring->shards[s];

		if (f->last_index[s] > x->s.checkpoint_index ||
		    (!ignore_holds && f->last_index[s] >= x->hold && f->last_index[s]))
			return false;
	}
	return true;
}

static uint64_t ring_bytes(const struct jring *ring)
{
	return (uint64_t)ring->n_files * ring->cfg.file_size;
}

static bool below_max(const struct jring *ring)
{
	return ring->n_files < JOURNAL_FILES_MAX &&
	       ring_bytes(ring) + ring->cfg.file_size <=
		       ring->cfg.max_bytes + ring->space->excess_bytes;
}

/* A second file is allowed even under disk pressure, because recycling needs at least two. */
bool jring_may_grow(const struct jring *ring)
{
	return below_max(ring) &&
	       (ring->space->grow_left >= ring->cfg.file_size || ring->n_files < 2);
}

/* Returns the size in bytes that the ring can reach under the current limits. */
static uint64_t ring_max(const struct jring *ring)
{
	uint64_t size = ring_bytes(ring), max = ring->cfg.max_bytes;

	if (size >= max)
		return size;
	if (size + ring->space->grow_left < size)
		return max;
	return size + ring->space->grow_left < max ? size + ring->space->grow_left : max;
}

uint32_t jring_oldest(const struct jring *ring)
{
	uint32_t i, oldest = NONE;

	for (i = 0; i < ring->n_files; i++)
		if (i != ring->cur &&
		    (oldest == NONE || ring->files[i].file_seq < ring->files[oldest].file_seq))
			oldest = i;
	return oldest;
}

/* Returns true while the helper thread keeps the oldest file from being recycled. */
static bool oldest_is_busy(const struct jring *ring, uint32_t oldest)
{
	return ring->space->shrinking || ring->space->wiping == &ring->files[oldest];
}

uint32_t jring_next(const struct jring *ring)
{
	uint32_t oldest = jring_oldest(ring);
	/* Ignore holds once the ring exceeds 3/4 of max_bytes. Disk pressure alone
	 * does not override them, because it may be temporary. */
	bool ignore_holds = !below_max(ring) || ring_bytes(ring) * 4 > ring->cfg.max_bytes * 3;

	return oldest != NONE && !oldest_is_busy(ring, oldest) &&
			       file_is_recyclable(ring, &ring->files[oldest], ignore_holds) ?
		       oldest :
		       NONE;
}

/* Files are recycled in order, so only those older than every pinned file count as free. */
void jring_count_free(struct jring *ring)
{
	uint64_t stop = UINT64_MAX;
	uint32_t i;

	for (i = 0; i < ring->n_files; i++)
		if (i == ring->cur || !file_is_recyclable(ring, &ring->files[i], true))
			if (ring->files[i].file_seq < stop)
				stop = ring->files[i].file_seq;
	ring->space->pinned_seq = stop;
	ring->space->n_free = 0;
	for (i = 0; i < ring->n_files; i++)
		ring->space->n_free += i != ring->cur && ring->files[i].file_seq < stop;
}

/* Returns the lowest sequence number under which any bytes of the file may have been written. */
static uint64_t oldest_content_seq(const struct jfile *f)
{
	return f->end < f->stale_end ? f->stale_seq : f->file_seq ? f->file_seq : UINT64_MAX;
}

void jring_switch_file(struct jring *ring, uint32_t i)
{
	struct jfile *f = &ring->files[i];
	uint32_t s;

	AN(f != ring->space->wiping);
	if (ring->cur != NONE)
		ring->files[ring->cur].closed_us = clock_us(ring->clock);
	f->stale_seq = oldest_content_seq(f);
	f->stale_end = max_u64(f->stale_end, f->end);
	for (s = 0; s < ring->n_shards; s++) {
		if (f->file_seq && f->last_index[s])
			jindex_drop_below(&ring->shards[s], f->last_index[s] + 1);
		f->last_index[s] = 0;
	}
	f->file_seq = ring->next_file_seq++;
	f->end = 0;
	ring->cur = i;
	ring->cur_off = 0;
	jring_count_free(ring);
}

/* Returns the bytes in free files, plus the bytes by which the ring can still grow. */
static uint64_t ring_free_bytes(const struct jring *ring)
{
	uint64_t space = ring->space->n_free * ring->cfg.file_size;

	return jring_may_grow(ring) ? space + ring_max(ring) - ring_bytes(ring) : space;
}

bool jring_recycle_pending(const struct jring *ring)
{
	uint32_t i;

	for (i = 0; ring->recycle_through && i < ring->n_files; i++)
		if (ring->files[i].file_seq && ring->files[i].file_seq <= ring->recycle_through)
			return true;
	return false;
}

/* A corrupt file may be the only durable evidence that a replica has lost state, so it must not
 * be overwritten early while any shard is faulty. */
static bool any_shard_faulty(const struct jring *ring)
{
	uint32_t i;

	for (i = 0; i < ring->n_shards; i++)
		if (ring->shards[i].s.faulty)
			return true;
	return false;
}

/* Leaving a file early wastes space temporarily, so it is skipped in a nearly full ring, which will
 * wrap around soon anyway. */
static bool has_space_to_waste(const struct jring *ring)
{
	return ring->space->n_free + 1 >= ring->n_files ||
	       ring_free_bytes(ring) >= ring->cfg.file_size + ring_max(ring) / 4;
}

/* To reach the corrupt file, every older file is recycled too, each receiving one batch. */
bool jring_recycle_corrupt(struct jring *ring)
{
	uint32_t oldest = jring_oldest(ring);

	/* If cur_off is 0, the previous switch has not been written yet. */
	if (!jring_recycle_pending(ring) || any_shard_faulty(ring) || ring->space->shrinking ||
	    ring->space->wiping || !ring->cur_off)
		return false;
	if (oldest == NONE || !file_is_recyclable(ring, &ring->files[oldest], true)) {
		/* If the current file is the corrupt one, add a file to switch to. */
		if (ring->files[ring->cur].file_seq <= ring->recycle_through)
			jring_grow(ring, false);
		return false;
	}
	if (!has_space_to_waste(ring))
		return false;
	jring_switch_file(ring, oldest);
	return true;
}

bool jring_nearly_full(const struct jring *ring)
{
	uint64_t space = ring_free_bytes(ring);

	if (ring->cur != NONE && ring->cur_off < ring->cfg.file_size / 4 * 3)
		space += ring->cfg.file_size / 4 * 3 - ring->cur_off;
	return space < ring_max(ring) / 8;
}

/* Free files are skipped. Otherwise a ring at its size limit would have only one, and would be
 * nearly full after every switch until the next file's checkpoints had finished. */
uint32_t jring_pinned_by(const struct jring *ring)
{
	uint32_t i, s, oldest = NONE, used = 0;

	for (i = 0; i < ring->n_files; i++) {
		if (ring->files[i].file_seq < ring->space->pinned_seq || i == ring->cur)
			continue;
		used++;
		if (oldest == NONE || ring->files[i].file_seq < ring->files[oldest].file_seq)
			oldest = i;
	}
	if (oldest == NONE || (ring->files[oldest].file_seq > ring->recycle_through &&
			       ring->files[oldest].file_seq >= ring->space->purge.recycle_before &&
			       (uint64_t)(used + 1) * ring->cfg.file_size * 4 < ring_max(ring) * 3))
		return NONE;
	for (s = 0; s < ring->n_shards; s++)
		if (ring->files[oldest].last_index[s] > ring->shards[s].s.checkpoint_index)
			return s;
	return NONE;
}

/* ---- Growing and shrinking --------------------------------------------------------------- */

/* Writes zeros from `off` to `end`. The sync of appended entries waits for the zeros that the
 * device is writing, so each chunk is synced separately. Larger steps are faster, and are used once
 * the writer is about to need a new file. */
static int zero_range(struct jring *ring, struct disk_file *f, uint64_t off, uint64_t end,
		      struct err *e)
{
	uint8_t *chunk = xcalloc(1, GROW_CHUNK);
	int rv = 0;

	for (; off < end && !rv; off += GROW_CHUNK) {
		uint64_t n = end - off;
		struct iovec iov = { chunk, n < GROW_CHUNK ? n : GROW_CHUNK };

		rv = ring->disk->ops->pwritev(f, &iov, 1, off, e);
		if (!rv && (n <= GROW_CHUNK || !atomic_load(&ring->space->grow_urgent) ||
			    (off + GROW_CHUNK) % GROW_URGENT_SYNC_BYTES == 0))
			rv = ring->disk->ops->fdatasync(f, e);
	}
	free(chunk);
	return rv;
}

static void grow_run(struct disk_work *w)
{
	struct jring *ring = w->arg;
	struct jring_space *space = ring->space;
	char path[64];

	memset(&space->grow_err, 0, sizeof space->grow_err);
	snprintf(path, sizeof path, JOURNAL_DIR "/%08u.jnl", ring->next_number);
	space->new_file = NULL;
	space->grow_status = ring->disk->ops->open(ring->disk, path, DISK_WRITE | DISK_CREATE,
						   &space->new_file, &space->grow_err);
	if (!space->grow_status)
		space->grow_status = zero_range(ring, space->new_file, 0, ring->cfg.file_size,
						&space->grow_err);
	if (!space->grow_status)
		space->grow_status = ring->disk->ops->fsync_dir(ring->disk, JOURNAL_DIR,
								&space->grow_err);
	if (space->grow_status && space->new_file) {
		ring->disk->ops->close(space->new_file);
		space->new_file = NULL;
		if (space->grow_status == ERR_NOSPACE)
			ring->disk->ops->unlink(ring->disk, path, NULL);
	}
}

static void files_add(struct jring *ring, struct disk_file *file)
{
	struct jfile *f = &ring->files[ring->n_files++];

	f->file = file;
	f->number = ring->next_number++;
	f->file_seq = 0;
	f->last_index = xcalloc(SHARDS_MAX, sizeof *f->last_index);
	jring_count_free(ring);
}

static void grow_done(struct disk_work *w)
{
	struct jring *ring = w->arg;
	struct jring_space *space = ring->space;

	space->growing = false;
	atomic_store(&space->grow_urgent, false);
	if (ring->failed)
		return;
	if (space->grow_status == ERR_NOSPACE) {
		/* A full disk is not fatal here; keep the current size and retry later. */
		log_event(LOG_WARN, "journal_nospace", "reason=%s", log_quote(space->grow_err.msg));
		space->grow_retry_us = clock_us(ring->clock) + GROW_RETRY_US;
		return;
	}
	if (space->grow_status) {
		ring->resized(ring, &space->grow_err);
		return;
	}
	files_add(ring, space->new_file);
	space->new_file = NULL;
	ring->resized(ring, NULL);
}

void jring_grow(struct jring *ring, bool urgent)
{
	struct jring_space *space = ring->space;

	if (urgent && space->growing)
		atomic_store(&space->grow_urgent, true);
	if (space->growing || !jring_may_grow(ring) || clock_us(ring->clock) < space->grow_retry_us)
		return;
	atomic_store(&space->grow_urgent, urgent);
	space->growing = true;
	space->grown_bytes += ring->cfg.file_size;
	space->grow_left -= space->grow_left < ring->cfg.file_size ? space->grow_left :
								     ring->cfg.file_size;
	space->grow = (struct disk_work){ .run = grow_run, .done = grow_done, .arg = ring };
	ring->disk->ops->work(ring->disk, &space->grow);
}

static void shrink_run(struct disk_work *w)
{
	struct jring *ring = w->arg;
	struct jring_space *space = ring->space;
	char path[64];

	memset(&space->shrink_err, 0, sizeof space->shrink_err);
	snprintf(path, sizeof path, JOURNAL_DIR "/%08u.jnl", space->removed_file.number);
	space->shrink_status = ring->disk->ops->unlink(ring->disk, path, &space->shrink_err);
	space->unlinked = !space->shrink_status;
	if (!space->unlinked)
		return;
	/* Closing frees the blocks, which is too slow for the event loop. */
	ring->disk->ops->close(space->removed_file.file);
	space->removed_file.file = NULL;
	space->shrink_status = ring->disk->ops->fsync_dir(ring->disk, JOURNAL_DIR,
							  &space->shrink_err);
}

static void shrink_done(struct disk_work *w)
{
	struct jring *ring = w->arg;
	struct jring_space *space = ring->space;

	space->shrinking = false;
	if (ring->failed)
		return;
	if (space->unlinked && space->shrink_status) {
		ring->resized(ring, &space->shrink_err);
		return;
	}
	if (space->unlinked) {
		log_event(LOG_INFO, "journal_shrunk", "bytes=%" PRIu64 " max=%" PRIu64,
			  ring_bytes(ring), ring->cfg.max_bytes);
		free(space->removed_file.last_index);
	} else {
		/* The file still exists, so return it to the ring as the oldest one. */
		log_event(LOG_WARN, "journal_shrink_failed", "reason=%s",
			  log_quote(space->shrink_err.msg));
		space->shrink_retry_us = clock_us(ring->clock) + SHRINK_RETRY_US;
		ring->files[ring->n_files++] = space->removed_file;
		jring_count_free(ring);
	}
	memset(&space->removed_file, 0, sizeof space->removed_file);
	ring->resized(ring, NULL);
}

/* Removes file i from the array and moves the last file into its slot. */
static void detach_file(struct jring *ring, uint32_t i)
{
	struct jfile *f = &ring->files[i];
	uint32_t s, last = ring->n_files - 1;

	for (s = 0; s < ring->n_shards; s++) {
		if (f->file_seq && f->last_index[s])
			jindex_drop_below(&ring->shards[s], f->last_index[s] + 1);
		f->last_index[s] = 0;
		if (i != last)
			jindex_renumber_file(&ring->shards[s], last, i);
	}
	ring->space->removed_file = *f;
	*f = ring->files[last];
	memset(&ring->files[last], 0, sizeof ring->files[last]);
	ring->n_files--;
	if (ring->cur == last)
		ring->cur = i;
	jring_count_free(ring);
}

void jring_shrink(struct jring *ring)
{
	struct jring_space *space = ring->space;
	uint64_t left = ring_bytes(ring) - ring->cfg.file_size;
	uint32_t i = jring_oldest(ring);

	/* Recycling pauses during the removal, so the current file must be at least half empty. */
	if (!space->checkpointed || jring_is_resizing(ring) || ring->failed || i == NONE ||
	    left < ring->cfg.max_bytes || ring->n_files < 3 || space->n_free * 2 < ring->n_files ||
	    ring->cur_off * 2 > ring->cfg.file_size ||
	    clock_us(ring->clock) < space->shrink_retry_us)
		return;
	space->checkpointed = false;
	if (jring_next(ring) != i)
		return;
	space->excess_bytes = left - ring->cfg.max_bytes;
	detach_file(ring, i);
	space->shrinking = true;
	space->shrink = (struct disk_work){ .run = shrink_run, .done = shrink_done, .arg = ring };
	ring->disk->ops->work(ring->disk, &space->shrink);
}

/* Full journals can deadlock across nodes: each is pinned by entries that can commit only when
 * another full node accepts them. This is detected by a timeout and resolved by adding a file.
 * New client writes are already being rejected, but the queued entries must still fit. */
void jring_grow_if_stuck(struct jring *ring, bool full, uint64_t now_us)
{
	struct jring_space *space = ring->space;

	if (!full) {
		space->full_us = 0;
	} else if (!space->full_us) {
		space->full_us = now_us;
	} else if (now_us - space->full_us >= FULL_US && !below_max(ring) &&
		   ring_bytes(ring) < 2 * ring->cfg.max_bytes + ring->cfg.queue_bytes &&
		   ring->cur != NONE && jring_next(ring) == NONE) {
		space->excess_bytes = ring_bytes(ring) + ring->cfg.file_size - ring->cfg.max_bytes;
		space->full_us = 0;
		log_event(LOG_WARN, "journal_over_limit", "bytes=%" PRIu64 " max=%" PRIu64,
			  ring_bytes(ring) + ring->cfg.file_size, ring->cfg.max_bytes);
		jring_grow(ring, true);
	}
}

void jring_set_disk_limits(struct jring *ring, uint64_t grow_bytes)
{
	/* The file being preallocated is not yet fully reflected in the free space. */
	if (ring->space->growing)
		grow_bytes -= grow_bytes < ring->cfg.file_size ? grow_bytes : ring->cfg.file_size;
	ring->space->grow_left = grow_bytes;
	ring->space->grown_bytes = 0;
}

uint64_t jring_grown_bytes(const struct jring *ring)
{
	return ring->space->grown_bytes;
}

bool jring_is_resizing(const struct jring *ring)
{
	return ring->space->growing || ring->space->shrinking || ring->space->wiping;
}

int jring_create_first(struct jring *ring, struct err *e)
{
	struct jring_space *space = ring->space;

	atomic_store(&space->grow_urgent, true);
	grow_run(&(struct disk_work){ .arg = ring });
	if (space->grow_status)
		*e = space->grow_err;
	else
		files_add(ring, space->new_file);
	space->new_file = NULL;
	atomic_store(&space->grow_urgent, false);
	return space->grow_status;
}

/* ---- Purging ----------------------------------------------------------------------------- */

uint64_t jring_request_purge(struct jring *ring)
{
	return ring->space->purge.requested = ring->next_file_seq;
}

bool jring_is_purged(const struct jring *ring, uint64_t mark)
{
	for (uint32_t i = 0; i < ring->n_files; i++)
		if (oldest_content_seq(&ring->files[i]) < mark)
			return false;
	return !ring->space->shrinking;
}

static void wipe_run(struct disk_work *w)
{
	struct jring *ring = w->arg;
	struct jring_space *space = ring->space;

	space->wipe_err = (struct err){ 0 };
	space->wipe_status = zero_range(ring, space->wiping->file, space->wipe_from,
					space->wiping->stale_end, &space->wipe_err);
}

static void wipe_done(struct disk_work *w)
{
	struct jring *ring = w->arg;
	struct jring_space *space = ring->space;
	struct jfile *f = space->wiping;

	space->wiping = NULL;
	if (ring->failed)
		return;
	if (space->wipe_status == ERR_NOSPACE) { /* on a copy-on-write file system */
		log_event(LOG_WARN, "journal_nospace", "reason=%s", log_quote(space->wipe_err.msg));
		space->purge.due_us = clock_us(ring->clock) + GROW_RETRY_US;
	} else if (space->wipe_status) {
		ring->resized(ring, &space->wipe_err);
		return;
	} else {
		f->stale_end = space->wipe_from;
	}
	ring->resized(ring, NULL);
}

/* Returns true if it started a job. The zeros are written back to front, so that the progress
 * counts even if the file is recycled between two jobs. */
static bool start_wipe(struct jring *ring)
{
	struct jring_space *space = ring->space;
	/* The writer must not have to wait for its next file. */
	uint32_t next = ring->cur_off * 2 > ring->cfg.file_size ? jring_oldest(ring) : NONE;

	for (uint32_t i = 0; i < ring->n_files; i++) {
		struct jfile *f = &ring->files[i];

		if (i == ring->cur || i == next || f->file_seq < space->purge.mark ||
		    oldest_content_seq(f) >= space->purge.mark)
			continue;
		space->wiping = f;
		space->wipe_from = f->stale_end - min_u64(f->stale_end - f->end, WIPE_BYTES);
		space->wipe = (struct disk_work){ .run = wipe_run, .done = wipe_done, .arg = ring };
		ring->disk->ops->work(ring->disk, &space->wipe);
		return true;
	}
	return false;
}

void jring_continue_purge(struct jring *ring)
{
	auto purge = &ring->space->purge;
	uint64_t now_us = clock_us(ring->clock);
	uint32_t oldest;

	purge->recycle_before = 0;
	if (!purge->mark || jring_is_purged(ring, purge->mark)) {
		purge->mark = purge->requested;
		purge->requested = 0;
		purge->due_us = now_us + ring->cfg.purge_delay_us;
		return;
	}
	if (now_us < purge->due_us || jring_is_resizing(ring) || any_shard_faulty(ring) ||
	    start_wipe(ring))
		return;
	/* The remaining bytes are in a file from before the mark, or beyond the write position. */
	oldest = jring_oldest(ring);
	if (oldest == NONE)
		jring_grow(ring, false);
	else
		purge->recycle_before = ring->files[oldest].file_seq + 1;
}

bool jring_recycle_for_purge(struct jring *ring)
{
	uint32_t oldest = ring->space->purge.recycle_before ? jring_oldest(ring) : NONE;
	const struct jfile *f;
	bool holds_expired;

	if (oldest == NONE || !ring->cur_off || oldest_is_busy(ring, oldest))
		return false;
	f = &ring->files[oldest];
	/* A follower that is down must not keep the payloads on this node for ever. */
	holds_expired = clock_us(ring->clock) - f->closed_us >= ring->cfg.purge_delay_us;
	if (f->file_seq >= ring->space->purge.recycle_before || is_kept_for_backup(ring, f) ||
	    !file_is_recyclable(ring, f, holds_expired) || !has_space_to_waste(ring))
		return false;
	ring->space->purge.recycle_before = 0;
	jring_switch_file(ring, oldest);
	return true;
}
