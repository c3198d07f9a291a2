/* Manages the journal's ring of files: recycling, growing and shrinking.
 *
 * Files are recycled oldest first, so the live sequence numbers are consecutive. A file can be
 * recycled once every shard has checkpointed past its entries and they are not retained for a
 * lagging follower (journal_hold()) or a backup (journal_keep_recent()). The helper thread
 * preallocates new files by filling them with zeros.
 *
 * An oversized ring shrinks by removing its oldest file. No file is recycled until the removal
 * is durable: if the removed file reappeared after a crash, recovery would find a gap after it. */
#include "base/alloc.h"
#include "base/assert.h"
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

static bool file_is_recyclable(const struct jring *ring, const struct jfile *f, bool ignore_holds)
{
	uint32_t s;

	if (!f->file_seq)
		return true;
	if (!ignore_holds && ring->keep.until_us && f->file_seq >= ring->keep.from_seq)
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

uint32_t jring_next(const struct jring *ring)
{
	uint32_t oldest = jring_oldest(ring);
	/* Ignore holds once the ring exceeds 3/4 of max_bytes. Disk pressure alone
	 * does not override them, because it may be temporary. */
	bool ignore_holds = !below_max(ring) || ring_bytes(ring) * 4 > ring->cfg.max_bytes * 3;

	return oldest != NONE && !ring->space->shrinking &&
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

void jring_switch_file(struct jring *ring, uint32_t i)
{
	struct jfile *f = &ring->files[i];
	uint32_t s;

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

/* To reach the corrupt file, every older file is recycled too, each receiving one batch. That
 * wastes space temporarily, so it is skipped in a nearly full ring, which will wrap around soon
 * anyway. */
bool jring_recycle_corrupt(struct jring *ring)
{
	uint32_t oldest = jring_oldest(ring);

	/* If cur_off is 0, the previous switch has not been written yet. */
	if (!jring_recycle_pending(ring) || any_shard_faulty(ring) || ring->space->shrinking ||
	    !ring->cur_off)
		return false;
	if (oldest == NONE || !file_is_recyclable(ring, &ring->files[oldest], true)) {
		/* If the current file is the corrupt one, add a file to switch to. */
		if (ring->files[ring->cur].file_seq <= ring->recycle_through)
			jring_grow(ring, false);
		return false;
	}
	if (ring->space->n_free + 1 < ring->n_files &&
	    ring_free_bytes(ring) < ring->cfg.file_size + ring_max(ring) / 4)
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
			       (uint64_t)(used + 1) * ring->cfg.file_size * 4 < ring_max(ring) * 3))
		return NONE;
	for (s = 0; s < ring->n_shards; s++)
		if (ring->files[oldest].last_index[s] > ring->shards[s].s.checkpoint_index)
			return s;
	return NONE;
}

/* ---- Growing and shrinking --------------------------------------------------------------- */

/* Fills a file with zeros. The sync of appended entries waits for the zeros that the device is
 * writing, so each chunk is synced separately. Larger steps are faster, and are used once the
 * writer is about to need the file. */
static int zero_file(struct jring *ring, struct disk_file *f, struct err *e)
{
	uint64_t off;
	uint8_t *chunk = xcalloc(1, GROW_CHUNK);
	int rv = 0;

	for (off = 0; off < ring->cfg.file_size && !rv; off += GROW_CHUNK) {
		uint64_t n = ring->cfg.file_size - off;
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
		space->grow_status = zero_file(ring, space->new_file, &space->grow_err);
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

	if (urgent || !space->growing)
		atomic_store(&space->grow_urgent, urgent);
	if (space->growing || !jring_may_grow(ring) || clock_us(ring->clock) < space->grow_retry_us)
		return;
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
	if (!space->checkpointed || space->shrinking || space->growing || ring->failed ||
	    i == NONE || left < ring->cfg.max_bytes || ring->n_files < 3 ||
	    space->n_free * 2 < ring->n_files || ring->cur_off * 2 > ring->cfg.file_size ||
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
	return ring->space->growing || ring->space->shrinking;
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
	return space->grow_status;
}
