/* Manages the journal's ring of files: recycling, growing and shrinking.
 *
 * Files are recycled oldest first, so the live sequence numbers are consecutive. A file can be
 * recycled once every shard has checkpointed past its entries and they are not retained for a
 * lagging follower (journal_hold()). The helper thread preallocates new files by filling them
 * with zeros.
 *
 * An oversized ring shrinks by removing its oldest file. No file is recycled until the removal
 * is durable: if the removed file reappeared after a crash, recovery would find a gap after it. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "log/journal/journal_impl.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define NONE JOURNAL_NO_FILE
#define GROW_RETRY_US 1000000
/* Larger writes get larger page cache folios, which every later small sync has to scan. */
#define GROW_CHUNK (128u << 10)
#define GROW_URGENT_SYNC_BYTES (2u << 20)
#define RECENT_REJECTION_US 200000 /* Longer than the retry interval of a rejected caller. */
#define SHRINK_RETRY_US 60000000
#define FULL_US 5000000 /* A ring that is full for this long may exceed max_bytes. */

/* ---- Recycling files --------------------------------------------------------------------- */

void journal_apply_install(struct journal *j, uint32_t shard, uint32_t generation, uint64_t index,
			   uint64_t term)
{
	struct jindex *x = &j->shards[shard];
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
	for (i = 0; i < j->n_files; i++)
		j->files[i].last_index[shard] = 0;
}

/* The entries are kept, and replay starts after the repaired state. */
void journal_apply_repair(struct journal *j, uint32_t shard, uint32_t generation, uint64_t index,
			  uint64_t term)
{
	struct journal_shard *s = &j->shards[shard].s;

	s->generation = generation;
	if (index >= s->checkpoint_index) {
		s->checkpoint_index = index;
		s->checkpoint_term = term;
	}
}

void journal_apply_truncate(struct journal *j, uint32_t shard, uint64_t from)
{
	uint32_t i;

	jindex_truncate(&j->shards[shard], from);
	for (i = 0; i < j->n_files; i++)
		if (j->files[i].last_index[shard] >= from)
			j->files[i].last_index[shard] = from - 1;
}

static bool file_is_recyclable(const struct journal *j, const struct jfile *f, bool ignore_holds)
{
	uint32_t s;

	if (!f->file_seq)
		return true;
	for (s = 0; s < j->n_shards; s++) {
		const struct jindex *x = &j->shards[s];

		if (f->last_index[s] > x->s.checkpoint_index ||
		    (!ignore_holds && f->last_index[s] >= x->hold && f->last_index[s]))
			return false;
	}
	return true;
}

static uint64_t ring_bytes(const struct journal *j)
{
	return (uint64_t)j->n_files * j->cfg.file_size;
}

static bool below_max(const struct journal *j)
{
	return j->n_files < JOURNAL_FILES_MAX &&
	       ring_bytes(j) + j->cfg.file_size <= j->cfg.max_bytes + j->excess_bytes;
}

/* A second file is allowed even under disk pressure, because recycling needs at least two. */
bool jring_may_grow(const struct journal *j)
{
	return below_max(j) && (j->grow_left >= j->cfg.file_size || j->n_files < 2);
}

/* Returns the size in bytes that the ring can reach under the current limits. */
static uint64_t ring_max(const struct journal *j)
{
	uint64_t size = ring_bytes(j), max = j->cfg.max_bytes;

	if (size >= max)
		return size;
	if (size + j->grow_left < size)
		return max;
	return size + j->grow_left < max ? size + j->grow_left : max;
}

uint32_t jring_oldest(const struct journal *j)
{
	uint32_t i, oldest = NONE;

	for (i = 0; i < j->n_files; i++)
		if (i != j->cur &&
		    (oldest == NONE || j->files[i].file_seq < j->files[oldest].file_seq))
			oldest = i;
	return oldest;
}

uint32_t jring_next(const struct journal *j)
{
	uint32_t oldest = jring_oldest(j);
	/* Ignore follower holds once the ring exceeds 3/4 of max_bytes. Disk pressure alone
	 * does not override them, because it may be temporary. */
	bool ignore_holds = !below_max(j) || ring_bytes(j) * 4 > j->cfg.max_bytes * 3;

	return oldest != NONE && !j->shrinking &&
			       file_is_recyclable(j, &j->files[oldest], ignore_holds) ?
		       oldest :
		       NONE;
}

/* Files are recycled in order, so only those older than every pinned file count as free. */
void jring_count_free(struct journal *j)
{
	uint64_t stop = UINT64_MAX;
	uint32_t i;

	for (i = 0; i < j->n_files; i++)
		if (i == j->cur || !file_is_recyclable(j, &j->files[i], true))
			if (j->files[i].file_seq < stop)
				stop = j->files[i].file_seq;
	j->pinned_seq = stop;
	j->n_free = 0;
	for (i = 0; i < j->n_files; i++)
		j->n_free += i != j->cur && j->files[i].file_seq < stop;
}

void jring_switch_file(struct journal *j, uint32_t i)
{
	struct jfile *f = &j->files[i];
	uint32_t s;

	for (s = 0; s < j->n_shards; s++) {
		if (f->file_seq && f->last_index[s])
			jindex_drop_below(&j->shards[s], f->last_index[s] + 1);
		f->last_index[s] = 0;
	}
	f->file_seq = j->next_file_seq++;
	f->end = 0;
	j->cur = i;
	j->cur_off = 0;
	jring_count_free(j);
}

/* Returns the bytes in free files, plus the bytes by which the ring can still grow. */
static uint64_t ring_free_bytes(const struct journal *j)
{
	uint64_t space = j->n_free * j->cfg.file_size;

	return jring_may_grow(j) ? space + ring_max(j) - ring_bytes(j) : space;
}

bool journal_recycle_pending(const struct journal *j)
{
	uint32_t i;

	for (i = 0; j->recycle_through && i < j->n_files; i++)
		if (j->files[i].file_seq && j->files[i].file_seq <= j->recycle_through)
			return true;
	return false;
}

/* A corrupt file may be the only durable evidence that a replica has lost state, so it must not
 * be overwritten early while any shard is faulty. */
static bool any_shard_faulty(const struct journal *j)
{
	uint32_t i;

	for (i = 0; i < j->n_shards; i++)
		if (j->shards[i].s.faulty)
			return true;
	return false;
}

/* To reach the corrupt file, every older file is recycled too, each receiving one batch. That
 * wastes space temporarily, so it is skipped in a nearly full ring, which will wrap around soon
 * anyway. */
bool jring_recycle_corrupt(struct journal *j)
{
	uint32_t oldest = jring_oldest(j);

	/* If cur_off is 0, the previous switch has not been written yet. */
	if (!journal_recycle_pending(j) || any_shard_faulty(j) || j->shrinking || !j->cur_off)
		return false;
	if (oldest == NONE || !file_is_recyclable(j, &j->files[oldest], true)) {
		/* If the current file is the corrupt one, add a file to switch to. */
		if (j->files[j->cur].file_seq <= j->recycle_through)
			jring_grow(j, false);
		return false;
	}
	if (j->n_free + 1 < j->n_files && ring_free_bytes(j) < j->cfg.file_size + ring_max(j) / 4)
		return false;
	jring_switch_file(j, oldest);
	return true;
}

bool journal_nearly_full(const struct journal *j)
{
	uint64_t space = ring_free_bytes(j);

	if (j->cur != NONE && j->cur_off < j->cfg.file_size / 4 * 3)
		space += j->cfg.file_size / 4 * 3 - j->cur_off;
	return space < ring_max(j) / 8;
}

/* Free files are skipped. Otherwise a ring at its size limit would have only one, and would be
 * nearly full after every switch until the next file's checkpoints had finished. */
uint32_t journal_pinned_by(const struct journal *j)
{
	uint32_t i, s, oldest = NONE, used = 0;

	for (i = 0; i < j->n_files; i++) {
		if (j->files[i].file_seq < j->pinned_seq || i == j->cur)
			continue;
		used++;
		if (oldest == NONE || j->files[i].file_seq < j->files[oldest].file_seq)
			oldest = i;
	}
	if (oldest == NONE || (j->files[oldest].file_seq > j->recycle_through &&
			       (uint64_t)(used + 1) * j->cfg.file_size * 4 < ring_max(j) * 3))
		return NONE;
	for (s = 0; s < j->n_shards; s++)
		if (j->files[oldest].last_index[s] > j->shards[s].s.checkpoint_index)
			return s;
	return NONE;
}

/* ---- Growing and shrinking --------------------------------------------------------------- */

/* Fills a file with zeros. The sync of appended entries waits for the zeros that the device is
 * writing, so each chunk is synced separately. Larger steps are faster, and are used once the
 * writer is about to need the file. */
static int zero_file(struct journal *j, struct disk_file *f, struct err *e)
{
	uint64_t off;
	uint8_t *chunk = xcalloc(1, GROW_CHUNK);
	int rv = 0;

	for (off = 0; off < j->cfg.file_size && !rv; off += GROW_CHUNK) {
		uint64_t n = j->cfg.file_size - off;
		struct iovec iov = { chunk, n < GROW_CHUNK ? n : GROW_CHUNK };

		rv = j->disk->ops->pwritev(f, &iov, 1, off, e);
		if (!rv && (n <= GROW_CHUNK || !atomic_load(&j->grow_urgent) ||
			    (off + GROW_CHUNK) % GROW_URGENT_SYNC_BYTES == 0))
			rv = j->disk->ops->fdatasync(f, e);
	}
	free(chunk);
	return rv;
}

static void grow_run(struct disk_work *w)
{
	struct journal *j = w->arg;
	char path[64];

	memset(&j->grow_err, 0, sizeof j->grow_err);
	snprintf(path, sizeof path, JOURNAL_DIR "/%08u.jnl", j->next_number);
	j->new_file = NULL;
	j->grow_status = j->disk->ops->open(j->disk, path, DISK_WRITE | DISK_CREATE, &j->new_file,
					    &j->grow_err);
	if (!j->grow_status)
		j->grow_status = zero_file(j, j->new_file, &j->grow_err);
	if (!j->grow_status)
		j->grow_status = j->disk->ops->fsync_dir(j->disk, JOURNAL_DIR, &j->grow_err);
	if (j->grow_status && j->new_file) {
		j->disk->ops->close(j->new_file);
		j->new_file = NULL;
		if (j->grow_status == ERR_NOSPACE)
			j->disk->ops->unlink(j->disk, path, NULL);
	}
}

static void files_add(struct journal *j, struct disk_file *file)
{
	struct jfile *f = &j->files[j->n_files++];

	f->file = file;
	f->number = j->next_number++;
	f->file_seq = 0;
	f->last_index = xcalloc(SHARDS_MAX, sizeof *f->last_index);
	jring_count_free(j);
}

static void grow_done(struct disk_work *w)
{
	struct journal *j = w->arg;

	j->growing = false;
	if (j->failed || j->closing)
		return;
	if (j->grow_status == ERR_NOSPACE) {
		/* A full disk is not fatal here; keep the current size and retry later. */
		log_event(LOG_WARN, "journal_nospace", "reason=%s", log_quote(j->grow_err.msg));
		j->grow_retry_us = clock_us(j->clock) + GROW_RETRY_US;
		return;
	}
	if (j->grow_status) {
		journal_fail(j, &j->grow_err);
		return;
	}
	files_add(j, j->new_file);
	j->new_file = NULL;
	journal_flush(j);
}

void jring_grow(struct journal *j, bool urgent)
{
	if (urgent || !j->growing)
		atomic_store(&j->grow_urgent, urgent);
	if (j->growing || !jring_may_grow(j) || clock_us(j->clock) < j->grow_retry_us)
		return;
	j->growing = true;
	j->grown_bytes += j->cfg.file_size;
	j->grow_left -= j->grow_left < j->cfg.file_size ? j->grow_left : j->cfg.file_size;
	j->grow = (struct disk_work){ .run = grow_run, .done = grow_done, .arg = j };
	j->disk->ops->work(j->disk, &j->grow);
}

static void shrink_run(struct disk_work *w)
{
	struct journal *j = w->arg;
	char path[64];

	memset(&j->shrink_err, 0, sizeof j->shrink_err);
	snprintf(path, sizeof path, JOURNAL_DIR "/%08u.jnl", j->removed_file.number);
	j->shrink_status = j->disk->ops->unlink(j->disk, path, &j->shrink_err);
	j->unlinked = !j->shrink_status;
	if (!j->unlinked)
		return;
	/* Closing frees the blocks, which is too slow for the event loop. */
	j->disk->ops->close(j->removed_file.file);
	j->removed_file.file = NULL;
	j->shrink_status = j->disk->ops->fsync_dir(j->disk, JOURNAL_DIR, &j->shrink_err);
}

static void shrink_done(struct disk_work *w)
{
	struct journal *j = w->arg;

	j->shrinking = false;
	if (j->failed || j->closing)
		return;
	if (j->unlinked && j->shrink_status) {
		journal_fail(j, &j->shrink_err);
		return;
	}
	if (j->unlinked) {
		log_event(LOG_INFO, "journal_shrunk", "bytes=%" PRIu64 " max=%" PRIu64,
			  ring_bytes(j), j->cfg.max_bytes);
		free(j->removed_file.last_index);
	} else {
		/* The file still exists, so return it to the ring as the oldest one. */
		log_event(LOG_WARN, "journal_shrink_failed", "reason=%s",
			  log_quote(j->shrink_err.msg));
		j->shrink_retry_us = clock_us(j->clock) + SHRINK_RETRY_US;
		j->files[j->n_files++] = j->removed_file;
		jring_count_free(j);
	}
	memset(&j->removed_file, 0, sizeof j->removed_file);
	journal_flush(j);
}

/* Removes file i from the array and moves the last file into its slot. */
static void detach_file(struct journal *j, uint32_t i)
{
	struct jfile *f = &j->files[i];
	uint32_t s, last = j->n_files - 1;

	for (s = 0; s < j->n_shards; s++) {
		if (f->file_seq && f->last_index[s])
			jindex_drop_below(&j->shards[s], f->last_index[s] + 1);
		f->last_index[s] = 0;
		if (i != last)
			jindex_renumber_file(&j->shards[s], last, i);
	}
	j->removed_file = *f;
	*f = j->files[last];
	memset(&j->files[last], 0, sizeof j->files[last]);
	j->n_files--;
	if (j->cur == last)
		j->cur = i;
	jring_count_free(j);
}

void jring_shrink(struct journal *j)
{
	uint64_t left = ring_bytes(j) - j->cfg.file_size;
	uint32_t i = jring_oldest(j);

	/* Recycling pauses during the removal, so the current file must be at least half empty. */
	if (!j->checkpointed || j->shrinking || j->growing || j->failed || j->closing ||
	    i == NONE || left < j->cfg.max_bytes || j->n_files < 3 || j->n_free * 2 < j->n_files ||
	    j->cur_off * 2 > j->cfg.file_size || clock_us(j->clock) < j->shrink_retry_us)
		return;
	j->checkpointed = false;
	if (jring_next(j) != i)
		return;
	j->excess_bytes = left - j->cfg.max_bytes;
	detach_file(j, i);
	j->shrinking = true;
	j->shrink = (struct disk_work){ .run = shrink_run, .done = shrink_done, .arg = j };
	j->disk->ops->work(j->disk, &j->shrink);
}

/* Full journals can deadlock across nodes: each is pinned by entries that can commit only when
 * another full node accepts them. This is detected by a timeout and resolved by adding a file.
 * New client writes are already being rejected, but the queued entries must still fit. */
void jring_grow_if_stuck(struct journal *j, uint64_t now_us)
{
	bool full = (j->q_head && !j->writing && !j->growing && !j->shrinking) ||
		    (j->rejected_us && now_us - j->rejected_us < RECENT_REJECTION_US);

	if (!full) {
		j->full_us = 0;
	} else if (!j->full_us) {
		j->full_us = now_us;
	} else if (now_us - j->full_us >= FULL_US && !below_max(j) &&
		   ring_bytes(j) < 2 * j->cfg.max_bytes + j->cfg.queue_bytes && j->cur != NONE &&
		   jring_next(j) == NONE) {
		j->excess_bytes = ring_bytes(j) + j->cfg.file_size - j->cfg.max_bytes;
		j->full_us = 0;
		log_event(LOG_WARN, "journal_over_limit", "bytes=%" PRIu64 " max=%" PRIu64,
			  ring_bytes(j) + j->cfg.file_size, j->cfg.max_bytes);
		jring_grow(j, true);
	}
}

void journal_set_disk_limits(struct journal *j, uint64_t grow_bytes, bool accept_entries)
{
	/* The file being preallocated is not yet fully reflected in the free space. */
	if (j->growing)
		grow_bytes -= grow_bytes < j->cfg.file_size ? grow_bytes : j->cfg.file_size;
	j->grow_left = grow_bytes;
	j->grown_bytes = 0;
	j->no_entries = !accept_entries;
}

uint64_t journal_grown_bytes(const struct journal *j)
{
	return j->grown_bytes;
}

int jring_create_first(struct journal *j, struct err *e)
{
	atomic_store(&j->grow_urgent, true);
	grow_run(&(struct disk_work){ .arg = j });
	if (j->grow_status)
		*e = j->grow_err;
	else
		files_add(j, j->new_file);
	j->new_file = NULL;
	return j->grow_status;
}
