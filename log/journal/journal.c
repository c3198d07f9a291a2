/* The write path of the journal, the write-ahead log that all Raft groups of a node share.
 *
 * One commit batch is in flight at a time, and requests that arrive meanwhile form the next
 * one. A batch is a single vectored write followed by fdatasync. When it completes, the journal
 * updates its index and runs the callbacks. The next journal_flush() starts the next batch. queue.c
 * selects the requests of a batch and ring.c selects the file. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "base/list.h"
#include "base/server/metric.h"
#include "log/journal/format.h"
#include "log/journal/journal.h"
#include "log/journal/parts.h"
#include "log/journal/scan.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define NONE JOURNAL_NO_FILE
#define IDLE_US 100000	  /* Idle time before an empty batch is written; see journal_tick(). */
#define STALLED_US 100000 /* Retry interval while the ring is full. */
#define RECENT_REJECTION_US 200000 /* Longer than the retry interval of a rejected caller. */

static const uint8_t zeros[JF_BLOCK];

struct journal {
	struct jring ring;
	struct jqueue queue;
	journal_fatal_cb fatal;
	void *fatal_arg;

	/* The batch that is being written. */
	bool writing;
	struct journal_req *w_head;
	struct disk_write write;
	struct iovec *iov;
	unsigned iov_cap;
	struct buf scratch; /* Its headers and control records. */
	uint64_t write_start_us;
	uint64_t *entry_offsets; /* File offsets of its entries. */
	unsigned n_entry_offsets, cap_entry_offsets;

	uint64_t queued_us; /* Since when requests have waited for the next batch. */
	uint64_t last_request_batch;
	uint64_t idle_at_us;  /* When to write an empty batch, or UINT64_MAX. */
	uint64_t rejected_us; /* When entries were last rejected for lack of space. */
	bool no_entries;      /* Reject new entries because of disk pressure. */
	struct journal_stats stats;
};

/* Stops all further writes and calls the fatal error callback, once. */
static void journal_fail(struct journal *j, const struct err *e)
{
	if (j->ring.failed)
		return;
	j->ring.failed = true;
	j->fatal(j->fatal_arg, e);
}

/* ---- Writing a batch --------------------------------------------------------------------- */

/* Gives each shard of the batch a summary row, in order of first appearance, and appends the rows
 * to the scratch buffer. Returns their number. */
static uint32_t put_summary_rows(struct journal *j, uint64_t batch)
{
	uint32_t n = 0;

	for (struct journal_req *r = j->w_head; r; r = jreq_priv(r)->next) {
		struct jindex *x = &j->ring.shards[r->shard];

		if (x->batch == batch)
			continue;
		x->batch = batch;
		x->row = n++;
		*(struct jb_row *)buf_extend(&j->scratch, JB_ROW) =
			(struct jb_row){ r->shard, 0, x->s.last_index, x->s.last_term };
	}
	return n;
}

static uint32_t count_present_shards(const struct journal *j)
{
	uint32_t n = 0;

	for (uint32_t s = 0; s < j->ring.n_shards; s++)
		n += j->ring.shards[s].s.present;
	return n;
}

static void iov_add(struct journal *j, unsigned *n, const void *p, size_t len)
{
	ARRAY_MAKE_ROOM(j->iov, *n, j->iov_cap, 256);
	j->iov[*n].iov_base = (void *)(uintptr_t)p;
	j->iov[(*n)++].iov_len = len;
}

static void put_file_header(struct journal *j, uint8_t *p)
{
	struct jf_header h = { .file_seq = j->ring.files[j->ring.cur].file_seq,
			       .node_id = j->ring.cfg.node_id,
			       .first_batch = j->ring.next_batch - 1 };
	uint32_t s;

	memcpy(h.cluster_id, j->ring.cfg.cluster_id, 16);
	h.n_shards = count_present_shards(j);
	jf_put_header(p, &h);
	p += JF_SHARDS_AT;
	for (s = 0; s < j->ring.n_shards; s++) {
		if (!j->ring.shards[s].s.present)
			continue;
		jf_put_shard(p, s, &j->ring.shards[s].s);
		p += JF_SHARD;
	}
}

/* Appends a control record (any record but an entry) to the scratch buffer and the I/O vector. */
static void put_control_record(struct journal *j, unsigned *n, uint8_t type, uint32_t shard,
			       uint64_t term, uint64_t index, const void *payload, uint32_t len)
{
	uint8_t *p = buf_extend(&j->scratch, JOURNAL_RECORD_HEADER + len);

	if (len)
		memcpy(p + JOURNAL_RECORD_HEADER, payload, len);
	jr_put(p, type, j->ring.files[j->ring.cur].file_seq, shard, term, index,
	       p + JOURNAL_RECORD_HEADER, len);
	iov_add(j, n, p, JOURNAL_RECORD_HEADER + len);
}

static void put_request(struct journal *j, struct journal_req *r, unsigned *n, uint64_t *off,
			uint8_t *rows)
{
	struct jreq_priv *rp = jreq_priv(r);
	struct jb_row *row = (struct jb_row *)rows + j->ring.shards[r->shard].row;
	uint8_t vote[8];
	unsigned i;

	if (r->has_vote) {
		put_u64(vote, r->vote);
		put_control_record(j, n, JR_VOTE, r->shard, r->term, 0, vote, 8);
		*off += 64;
	}
	if (r->truncate_from) {
		put_control_record(j, n, JR_TRUNCATE, r->shard, 0, r->truncate_from, NULL, 0);
		*off += 56;
		row->last_index = r->truncate_from - 1;
	}
	for (i = 0; i < r->n_entries; i++) {
		struct entry *e = rp->entries[i];

		jr_put(e->rec, JR_ENTRY, j->ring.files[j->ring.cur].file_seq, r->shard, e->term,
		       e->index, entry_payload(e), e->len);
		iov_add(j, n, e->rec, e->rec_len);
		ARRAY_MAKE_ROOM(j->entry_offsets, j->n_entry_offsets, j->cap_entry_offsets, 256);
		j->entry_offsets[j->n_entry_offsets++] = *off;
		*off += e->rec_len;
		row->entries++;
		row->last_index = e->index;
		row->last_term = e->term;
	}
	if (r->install_generation) {
		put_u64(vote, r->install_generation);
		put_control_record(j, n, r->install_keeps_log ? JR_REPAIR : JR_INSTALL, r->shard,
				   r->install_term, r->install_index, vote, 8);
		*off += 64;
		if (!r->install_keeps_log) {
			row->last_index = r->install_index;
			row->last_term = r->install_term;
		}
	}
	if (r->has_checkpoint) {
		put_control_record(j, n, JR_CHECKPOINT, r->shard, r->checkpoint_term,
				   r->checkpoint_index, NULL, 0);
		*off += 56;
	}
}

static void on_written(struct disk_write *w, int status, const struct err *e);

static void write_batch(struct journal *j, unsigned records, unsigned n_control)
{
	bool first = j->ring.cur_off == 0;
	uint32_t header_len = first ? jf_header_size(count_present_shards(j)) : 0, n_rows;
	struct jb_header batch = { .file_seq = j->ring.files[j->ring.cur].file_seq,
				   .number = j->ring.next_batch++,
				   .records = (uint16_t)records };
	struct journal_req *r;
	uint64_t off, end;
	unsigned n = 0;
	uint8_t *base;

	buf_clear(&j->scratch);
	buf_extend(&j->scratch, header_len + JB_HEADER);
	n_rows = put_summary_rows(j, batch.number);
	/* Reserve all space now: the I/O vector points into the buffer, so it must not move. */
	buf_reserve(&j->scratch, n_control * 64u);
	base = j->scratch.data;
	if (first)
		put_file_header(j, base);
	iov_add(j, &n, base, header_len + JB_HEADER + (size_t)n_rows * JB_ROW);
	off = j->ring.cur_off + header_len + JB_HEADER + (uint64_t)n_rows * JB_ROW;
	j->n_entry_offsets = 0;
	for (r = j->w_head; r; r = jreq_priv(r)->next)
		put_request(j, r, &n, &off, base + header_len + JB_HEADER);
	if (first)
		jf_put_checksum(base);
	batch.length = (uint32_t)(off - j->ring.cur_off - header_len);
	batch.rows = (uint16_t)n_rows;
	jb_put(base + header_len, &batch);
	end = jf_round(off);
	if (end > off)
		iov_add(j, &n, zeros, end - off);
	j->writing = true;
	j->write = (struct disk_write){ .file = j->ring.files[j->ring.cur].file,
					.iov = j->iov,
					.iovcnt = (int)n,
					.offset = j->ring.cur_off,
					.cb = on_written,
					.arg = j };
	j->ring.cur_off = end;
	j->write_start_us = clock_us(j->ring.clock);
	j->idle_at_us = UINT64_MAX;
	j->stats.batches++;
	metric_add(M_JOURNAL_BATCHES, 1);
	j->stats.bytes += end - j->write.offset;
	metric_add(M_JOURNAL_BYTES, end - j->write.offset);
	j->ring.disk->ops->write_sync(j->ring.disk, &j->write);
}

/* Returns an upper bound on the header size of the next batch. The bound is kept tight because
 * the last page of a full ring may have to hold the checkpoint record that frees a file. */
static uint64_t batch_header_size(const struct journal *j)
{
	const struct journal_req *r = j->queue.head;
	uint32_t rows = 0;

	for (; r && rows < j->ring.n_shards;
	     r = jreq_priv((struct journal_req *)(uintptr_t)r)->next)
		rows++;
	return JB_HEADER + (uint64_t)rows * JB_ROW;
}

/* Returns true if a batch with `bytes` of records can be written, switching files if necessary. */
static bool ensure_space(struct journal *j, uint64_t bytes)
{
	uint64_t need = jf_round(bytes + batch_header_size(j));
	uint32_t next;

	if (j->ring.cur != NONE && j->ring.cur_off + need <= j->ring.cfg.file_size) {
		/* The last quarter of the last available file is reserved for control records. */
		return j->ring.cur_off + need <= j->ring.cfg.file_size / 4 * 3 ||
		       jring_may_grow(&j->ring) || jring_next(&j->ring) != NONE;
	}
	next = jring_next(&j->ring);
	if (next == NONE) {
		jring_grow(&j->ring, true);
		return false;
	}
	jring_switch_file(&j->ring, next);
	return true;
}

/* Returns the record bytes that still fit before the reserved space of a full ring. Writing a
 * partial batch there may let a shard commit, checkpoint and free a file. */
static uint64_t space_before_reserve(const struct journal *j)
{
	uint64_t end = (j->ring.cfg.file_size / 4 * 3) & ~(uint64_t)(JF_BLOCK - 1);
	uint64_t begin = j->ring.cur_off + batch_header_size(j);

	return j->ring.cur != NONE && begin < end ? end - begin : 0;
}

static void start_batch(struct journal *j)
{
	struct jbatch batch = { 0 };
	uint64_t space;
	bool fits;

	if (j->writing || j->ring.failed || !j->queue.head)
		return;
	if (!jring_recycle_corrupt(&j->ring))
		jring_recycle_for_purge(&j->ring);
	if (ensure_space(j, jqueue_batch_bytes(&j->queue))) {
		batch = jqueue_take(&j->queue, UINT64_MAX);
	} else {
		/* Give priority to requests that can unpin the oldest file. */
		space = space_before_reserve(j);
		fits = space && space >= jreq_priv(j->queue.head)->bytes;
		if (!fits || jqueue_has_pinning_shard(&j->queue))
			batch = jqueue_take_priority(&j->queue);
		if (!batch.head && fits)
			batch = jqueue_take(&j->queue, space);
	}
	if (!batch.head)
		return;
	j->w_head = batch.head;
	write_batch(j, batch.records, batch.n_control);
	metric_observe_us(M_STAGE_JOURNAL_QUEUE, j->write_start_us - j->queued_us);
	j->queued_us = j->write_start_us;
	/* Preallocate the next file once the current one is half full. */
	if (j->ring.cur_off * 2 > j->ring.cfg.file_size && jring_next(&j->ring) == NONE)
		jring_grow(&j->ring, j->ring.cur_off > j->ring.cfg.file_size / 8 * 5);
}

/* Applies a request that has become durable to the in-memory state. */
static void apply_durable_request(struct journal *j, struct journal_req *r, unsigned *at)
{
	struct jindex *x = &j->ring.shards[r->shard];
	struct jreq_priv *rp = jreq_priv(r);
	unsigned i;

	x->s.present = true;
	if (r->has_vote)
		jindex_vote(x, r->term, r->vote);
	if (r->truncate_from) {
		jring_apply_truncate(&j->ring, r->shard, r->truncate_from);
		jring_count_free(&j->ring);
	}
	for (i = 0; i < r->n_entries; i++) {
		struct entry *e = rp->entries[i];
		struct jlocation p = { e->term, j->entry_offsets[(*at)++], j->ring.cur, e->len };

		jindex_append(x, e->index, &p);
		if (e->index > j->ring.files[j->ring.cur].last_index[r->shard])
			j->ring.files[j->ring.cur].last_index[r->shard] = e->index;
	}
	jreq_release(r);
	j->stats.entries += r->n_entries;
	if (r->install_generation) {
		(r->install_keeps_log ? jring_apply_repair : jring_apply_install)(
			&j->ring, r->shard, r->install_generation, r->install_index,
			r->install_term);
		/* The replica was removed, so corruption of its old state no longer matters. */
		if (!r->install_keeps_log && !r->install_index) {
			x->s.faulty = false;
			x->s.fault_reason[0] = 0;
		}
		jring_count_free(&j->ring);
	}
	if (r->has_checkpoint)
		jring_apply_checkpoint(&j->ring, r->shard, r->checkpoint_index, r->checkpoint_term);
}

static void on_written(struct disk_write *w, int status, const struct err *e)
{
	struct journal *j = w->arg;
	struct journal_req *r = j->w_head, *next;
	uint64_t us = clock_us(j->ring.clock) - j->write_start_us;
	unsigned at = 0;

	j->writing = false;
	if (status) {
		/* A failed write or sync cannot be retried safely. */
		journal_fail(j, e);
		return;
	}
	j->ring.files[j->ring.cur].end = j->ring.cur_off;
	j->stats.syncs++;
	j->stats.sync_us_last = us;
	j->stats.sync_end_us = j->write_start_us + us;
	metric_observe_us(M_FSYNC_SECONDS, us);
	metric_observe_us(M_STAGE_JOURNAL_SYNC, w->io_us);
	metric_observe_us(M_STAGE_JOURNAL_HANDOVER, us - min_u64(us, w->io_us));
	j->w_head = NULL;
	if (r) {
		j->idle_at_us = clock_us(j->ring.clock) + IDLE_US;
		j->last_request_batch = journal_last_batch(j);
	}
	for (next = r; next; next = jreq_priv(next)->next)
		apply_durable_request(j, next, &at);
	for (; r; r = next) {
		next = jreq_priv(r)->next;
		r->cb(r);
	}
	jring_shrink(&j->ring);
}

/* ---- Public interface -------------------------------------------------------------------- */

/* Returns true if only the quarter file that is reserved for control records remains. */
static bool ring_full(const struct journal *j)
{
	if (j->ring.cur == NONE || jring_may_grow(&j->ring) || jring_next(&j->ring) != NONE)
		return false;
	return j->ring.cur_off + j->queue.bytes + j->ring.cfg.file_size / 4 > j->ring.cfg.file_size;
}

int journal_submit(struct journal *j, struct journal_req *r)
{
	jring_use_shard(&j->ring, r->shard);
	AN(r->n_entries <= JOURNAL_REQ_ENTRIES_MAX);
	AN(!r->install_generation || !r->n_entries);
	if (r->install_generation && !r->install_keeps_log)
		jqueue_discard_entries(&j->queue, r->shard);
	if (r->n_entries && !jqueue_is_barrier(r->entries, r->n_entries)) {
		if (j->no_entries || j->queue.bytes >= j->ring.cfg.queue_bytes)
			return ERR_FULL;
		if (ring_full(j) && !jqueue_fits_reserve(&j->queue, r)) {
			j->rejected_us = clock_us(j->ring.clock);
			return ERR_FULL;
		}
	}
	if (!j->queue.head)
		j->queued_us = clock_us(j->ring.clock);
	jqueue_push(&j->queue, r);
	j->stats.requests++;
	return 0;
}

uint64_t journal_request_max(const struct journal *j)
{
	return (j->ring.cfg.file_size - JF_HEADER) / 4;
}

void journal_flush(struct journal *j)
{
	start_batch(j);
}

uint64_t journal_tick(struct journal *j, uint64_t now_us)
{
	bool full;

	if (j->ring.failed)
		return UINT64_MAX;
	if (now_us >= j->ring.keep.until_us)
		j->ring.keep = (struct jring_keep){ 0 };
	if (!j->writing && j->queue.head)
		start_batch(j);
	full = journal_stalled(j) ||
	       (j->rejected_us && now_us - j->rejected_us < RECENT_REJECTION_US);
	jring_grow_if_stuck(&j->ring, full, now_us);
	if (full && !j->writing)
		return now_us + STALLED_US;
	if (j->writing || j->queue.head || j->idle_at_us == UINT64_MAX)
		return j->queue.head && !j->writing ? now_us + STALLED_US : UINT64_MAX;
	if (now_us < j->idle_at_us)
		return j->idle_at_us;
	/* Write an empty batch, so that recovery cannot mistake corruption of the last
	 * acknowledged batch for a torn write. A full ring needs the space for checkpoint
	 * records instead. */
	if (!ring_full(j) && ensure_space(j, 0)) {
		j->w_head = NULL;
		write_batch(j, 0, 0);
	}
	j->idle_at_us = UINT64_MAX;
	return UINT64_MAX;
}

/* A file's new sequence number takes effect only when a batch is written to it. */
static void write_first_batch(struct journal *j)
{
	j->w_head = NULL;
	write_batch(j, 0, 0);
}

void journal_recycle_corrupt(struct journal *j)
{
	if (!j->writing && !j->ring.failed && !j->queue.head && jring_recycle_corrupt(&j->ring))
		write_first_batch(j);
}

uint64_t journal_request_purge(struct journal *j)
{
	return jring_request_purge(&j->ring);
}

bool journal_is_purged(const struct journal *j, uint64_t mark)
{
	return jring_is_purged(&j->ring, mark);
}

void journal_continue_purge(struct journal *j)
{
	if (j->ring.failed)
		return;
	jring_continue_purge(&j->ring);
	if (!j->writing && !j->queue.head && jring_recycle_for_purge(&j->ring))
		write_first_batch(j);
}

bool journal_idle(const struct journal *j)
{
	return !j->writing && !j->queue.head && !jring_is_resizing(&j->ring);
}

bool journal_stalled(const struct journal *j)
{
	return !j->writing && !jring_is_resizing(&j->ring) && j->queue.head;
}

const struct journal_shard *journal_shard(const struct journal *j, uint32_t shard)
{
	static const struct journal_shard unused = { .first_index = 1 };

	AN(shard < SHARDS_MAX);
	return shard < j->ring.n_shards ? &j->ring.shards[shard].s : &unused;
}

uint64_t journal_term(const struct journal *j, uint32_t shard, uint64_t index)
{
	const struct jlocation *p = jindex_lookup(&j->ring.shards[shard], index);

	return p ? p->term : 0;
}

int journal_read(struct journal *j, uint32_t shard, uint64_t index, struct entry **out,
		 struct err *e)
{
	const struct jlocation *p = jindex_lookup(&j->ring.shards[shard], index);
	struct entry *en;
	struct journal_record r;
	size_t n_read;
	int rv;

	if (!p)
		return err_set(e, ERR_NOT_FOUND,
			       "shard %u: entry %" PRIu64 " is not in the "
			       "journal",
			       shard, index);
	en = entry_new(shard, p->len);
	rv = j->ring.disk->ops->pread(j->ring.files[p->file].file, en->rec, en->rec_len, p->off,
				      &n_read, e);
	if (!rv && (n_read != en->rec_len || jr_get(&r, en->rec, n_read) || r.shard != shard ||
		    r.index != index || r.term != p->term || r.len != p->len))
		rv = err_set(e, ERR_CORRUPT,
			     "journal file %08u at offset %" PRIu64 ": entry %" PRIu64
			     " of shard %u is corrupt",
			     j->ring.files[p->file].number, p->off, index, shard);
	if (rv) {
		entry_unref(en);
		return rv;
	}
	en->term = r.term;
	en->index = index;
	*out = en;
	return 0;
}

void journal_hold(struct journal *j, uint32_t shard, uint64_t index)
{
	jring_use_shard(&j->ring, shard)->hold = index;
}

void journal_keep_recent(struct journal *j, uint64_t now_us)
{
	struct jring_keep *keep = &j->ring.keep;

	if (!keep->until_us || now_us - keep->next_us >= JOURNAL_KEEP_MIN_US) {
		keep->from_seq = keep->next_seq;
		keep->next_seq = j->ring.next_file_seq - 1;
		keep->next_us = now_us;
	}
	keep->until_us = now_us + JOURNAL_KEEP_LEASE_US;
}

uint64_t journal_position(const struct journal *j)
{
	return j->stats.bytes;
}

uint64_t journal_last_batch(const struct journal *j)
{
	return j->ring.next_batch - 1 - j->writing;
}

uint64_t journal_last_request_batch(const struct journal *j)
{
	return j->last_request_batch;
}

struct journal_timing journal_timing(const struct journal *j)
{
	return (struct journal_timing){ .started_us = j->writing ? j->write_start_us : 0,
					.completed_us = j->stats.sync_end_us,
					.elapsed_us = j->stats.sync_us_last,
					.waits_for_space = !j->writing && j->queue.head };
}

void journal_probe(struct journal *j)
{
	j->idle_at_us = min_u64(j->idle_at_us, clock_us(j->ring.clock));
}

void journal_stats(const struct journal *j, struct journal_stats *out)
{
	uint32_t i;

	*out = j->stats;
	out->files = j->ring.n_files;
	out->queued_bytes = j->queue.bytes;
	out->files_used = 0;
	for (i = 0; i < j->ring.n_files; i++)
		out->files_used += j->ring.files[i].file_seq != 0;
}

bool journal_recycle_pending(const struct journal *j)
{
	return jring_recycle_pending(&j->ring);
}

bool journal_nearly_full(const struct journal *j)
{
	return jring_nearly_full(&j->ring);
}

uint32_t journal_pinned_by(const struct journal *j)
{
	return jring_pinned_by(&j->ring);
}

uint64_t journal_grown_bytes(const struct journal *j)
{
	return jring_grown_bytes(&j->ring);
}

void journal_set_disk_limits(struct journal *j, uint64_t grow_bytes, bool accept_entries)
{
	jring_set_disk_limits(&j->ring, grow_bytes);
	j->no_entries = !accept_entries;
}

struct jring *journal_ring(const struct journal *j)
{
	return (struct jring *)&j->ring;
}

const struct jqueue *journal_queue(const struct journal *j)
{
	return &j->queue;
}

static void on_resized(struct jring *ring, const struct err *fatal)
{
	struct journal *j = container_of(ring, struct journal, ring);

	if (fatal)
		journal_fail(j, fatal);
	else
		start_batch(j);
}

int journal_open(struct journal **out, struct disk *disk, struct clock *clock,
		 const struct journal_config *cfg, journal_fatal_cb fatal_cb, void *fatal_arg,
		 struct err *e)
{
	struct journal *j = xcalloc(1, sizeof *j);
	int rv;

	AN(cfg->file_size % JF_BLOCK == 0 && cfg->file_size >= 8 * JF_HEADER);
	j->ring.disk = disk;
	j->ring.clock = clock;
	j->ring.cfg = *cfg;
	j->fatal = fatal_cb;
	j->fatal_arg = fatal_arg;
	j->queue.tail = &j->queue.head;
	j->idle_at_us = UINT64_MAX;
	j->queue.ring = &j->ring;
	j->ring.resized = on_resized;
	jring_init(&j->ring);
	rv = disk->ops->mkdir(disk, JOURNAL_DIR, e);
	if (!rv)
		rv = journal_scan(&j->ring, &j->stats, e);
	jring_count_free(&j->ring);
	if (!rv && !j->ring.n_files)
		rv = jring_create_first(&j->ring, e);
	if (rv) {
		journal_close(j);
		return rv;
	}
	*out = j;
	return 0;
}

void journal_close(struct journal *j)
{
	/* Requests remain after a stall or a simulated crash. */
	for (struct journal_req *r = j->queue.head; r; r = jreq_priv(r)->next)
		jreq_release(r);
	for (struct journal_req *r = j->w_head; r; r = jreq_priv(r)->next)
		jreq_release(r);
	jring_release(&j->ring);
	buf_release(&j->scratch);
	free(j->iov);
	free(j->entry_offsets);
	free(j);
}
