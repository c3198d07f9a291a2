/* The journal's write path.
 *
 * One commit batch is in flight at a time, and requests that arrive meanwhile form the next
 * one. A batch is a single vectored write followed by fdatasync. When it completes, the journal
 * updates its index, runs the callbacks and starts the next batch. queue.c selects the requests
 * of a batch and ring.c selects the file. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "log/journal/journal_impl.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define NONE JOURNAL_NO_FILE
#define IDLE_US 100000	  /* Idle time before an empty batch is written; see journal_tick(). */
#define STALLED_US 100000 /* Retry interval while the ring is full. */

static const uint8_t zeros[JF_BLOCK];

void journal_fail(struct journal *j, const struct err *e)
{
	if (j->failed)
		return;
	j->failed = true;
	j->fatal(j->fatal_arg, e);
}

struct jindex *journal_use_shard(struct journal *j, uint32_t shard)
{
	AN(shard < SHARDS_MAX);
	for (; j->n_shards <= shard; j->n_shards++) {
		j->shards[j->n_shards].hold = UINT64_MAX;
		j->shards[j->n_shards].s.first_index = 1;
	}
	return &j->shards[shard];
}

/* ---- Writing a batch --------------------------------------------------------------------- */

/* Gives each shard of the batch a summary row, in order of first appearance, and appends the rows
 * to the scratch buffer. Returns their number. */
static uint32_t put_summary_rows(struct journal *j, uint64_t batch)
{
	uint32_t n = 0;

	for (struct journal_req *r = j->w_head; r; r = jreq_priv(r)->next) {
		struct jindex *x = &j->shards[r->shard];

		if (x->batch == batch)
			continue;
		x->batch = batch;
		x->row = n++;
		buf_u32(&j->scratch, r->shard);
		buf_u32(&j->scratch, 0);
		buf_u64(&j->scratch, x->s.last_index);
		buf_u64(&j->scratch, x->s.last_term);
	}
	return n;
}

static uint32_t count_present_shards(const struct journal *j)
{
	uint32_t n = 0;

	for (uint32_t s = 0; s < j->n_shards; s++)
		n += j->shards[s].s.present;
	return n;
}

static void iov_add(struct journal *j, unsigned *n, const void *p, size_t len)
{
	if (*n == j->iov_cap) {
		j->iov_cap = j->iov_cap ? 2 * j->iov_cap : 256;
		j->iov = xrealloc(j->iov, j->iov_cap * sizeof *j->iov);
	}
	j->iov[*n].iov_base = (void *)(uintptr_t)p;
	j->iov[(*n)++].iov_len = len;
}

static void put_file_header(struct journal *j, uint8_t *p)
{
	struct jf_header h = { .file_seq = j->files[j->cur].file_seq,
			       .node_id = j->cfg.node_id,
			       .first_batch = j->next_batch - 1 };
	uint32_t s;

	memcpy(h.cluster_id, j->cfg.cluster_id, 16);
	h.n_shards = count_present_shards(j);
	jf_put_header(p, &h);
	p += JF_SHARDS_AT;
	for (s = 0; s < j->n_shards; s++) {
		if (!j->shards[s].s.present)
			continue;
		jf_put_shard(p, s, &j->shards[s].s);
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
	jr_put(p, type, j->files[j->cur].file_seq, shard, term, index, p + JOURNAL_RECORD_HEADER,
	       len);
	iov_add(j, n, p, JOURNAL_RECORD_HEADER + len);
}

static void put_request(struct journal *j, struct journal_req *r, unsigned *n, uint64_t *off,
			uint8_t *rows)
{
	struct jreq_priv *rp = jreq_priv(r);
	uint8_t *row = rows + j->shards[r->shard].row * JB_ROW;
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
		put_u64(row + 8, r->truncate_from - 1);
	}
	for (i = 0; i < r->n_entries; i++) {
		struct entry *e = rp->entries[i];

		jr_put(e->rec, JR_ENTRY, j->files[j->cur].file_seq, r->shard, e->term, e->index,
		       entry_payload(e), e->len);
		iov_add(j, n, e->rec, e->rec_len);
		if (j->n_entry_offsets == j->cap_entry_offsets) {
			j->cap_entry_offsets = j->cap_entry_offsets ? 2 * j->cap_entry_offsets :
								      256;
			j->entry_offsets = xrealloc(j->entry_offsets,
						    j->cap_entry_offsets * sizeof(uint64_t));
		}
		j->entry_offsets[j->n_entry_offsets++] = *off;
		*off += e->rec_len;
		put_u32(row + 4, get_u32(row + 4) + 1);
		put_u64(row + 8, e->index);
		put_u64(row + 16, e->term);
	}
	if (r->install_generation) {
		put_u64(vote, r->install_generation);
		put_control_record(j, n, r->install_keeps_log ? JR_REPAIR : JR_INSTALL, r->shard,
				   r->install_term, r->install_index, vote, 8);
		*off += 64;
		if (!r->install_keeps_log) {
			put_u64(row + 8, r->install_index);
			put_u64(row + 16, r->install_term);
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
	bool first = j->cur_off == 0;
	uint32_t header_len = first ? jf_header_size(count_present_shards(j)) : 0, n_rows;
	struct jb_header batch = { .file_seq = j->files[j->cur].file_seq,
				   .number = j->next_batch++,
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
	off = j->cur_off + header_len + JB_HEADER + (uint64_t)n_rows * JB_ROW;
	j->n_entry_offsets = 0;
	for (r = j->w_head; r; r = jreq_priv(r)->next)
		put_request(j, r, &n, &off, base + header_len + JB_HEADER);
	if (first)
		jf_put_checksum(base);
	batch.length = (uint32_t)(off - j->cur_off - header_len);
	batch.rows = (uint16_t)n_rows;
	jb_put(base + header_len, &batch);
	end = jf_round(off);
	if (end > off)
		iov_add(j, &n, zeros, end - off);
	j->writing = true;
	j->write = (struct disk_write){ .file = j->files[j->cur].file,
					.iov = j->iov,
					.iovcnt = (int)n,
					.offset = j->cur_off,
					.cb = on_written,
					.arg = j };
	j->cur_off = end;
	j->write_start_us = clock_us(j->clock);
	j->idle_at_us = UINT64_MAX;
	j->stats.batches++;
	metric_add(M_JOURNAL_BATCHES, 1);
	j->stats.bytes += end - j->write.offset;
	metric_add(M_JOURNAL_BYTES, end - j->write.offset);
	j->disk->ops->write_sync(j->disk, &j->write);
}

/* Returns an upper bound on the header size of the next batch. The bound is kept tight because
 * the last page of a full ring may have to hold the checkpoint record that frees a file. */
static uint64_t batch_header_size(const struct journal *j)
{
	const struct journal_req *r = j->q_head;
	uint32_t rows = 0;

	for (; r && rows < j->n_shards; r = jreq_priv((struct journal_req *)(uintptr_t)r)->next)
		rows++;
	return JB_HEADER + (uint64_t)rows * JB_ROW;
}

/* Returns true if a batch with `bytes` of records can be written, switching files if necessary. */
static bool ensure_space(struct journal *j, uint64_t bytes)
{
	uint64_t need = jf_round(bytes + batch_header_size(j));
	uint32_t next;

	if (j->cur != NONE && j->cur_off + need <= j->cfg.file_size) {
		/* The last quarter of the last available file is reserved for control records. */
		return j->cur_off + need <= j->cfg.file_size / 4 * 3 || jring_may_grow(j) ||
		       jring_next(j) != NONE;
	}
	next = jring_next(j);
	if (next == NONE) {
		jring_grow(j, true);
		return false;
	}
	jring_switch_file(j, next);
	return true;
}

/* Returns the record bytes that still fit before the reserved space of a full ring. Writing a
 * partial batch there may let a shard commit, checkpoint and free a file. */
static uint64_t space_before_reserve(const struct journal *j)
{
	uint64_t end = (j->cfg.file_size / 4 * 3) & ~(uint64_t)(JF_BLOCK - 1);
	uint64_t begin = j->cur_off + batch_header_size(j);

	return j->cur != NONE && begin < end ? end - begin : 0;
}

static void start_batch(struct journal *j)
{
	unsigned records = 0, n_control = 0;
	uint64_t bytes = 0, space;
	bool fits;

	if (j->writing || j->failed || !j->q_head)
		return;
	j->w_head = NULL;
	jring_recycle_corrupt(j);
	if (ensure_space(j, jqueue_batch_bytes(j))) {
		bytes = jqueue_take(j, UINT64_MAX, &records, &n_control);
	} else {
		/* Give priority to requests that can unpin the oldest file. */
		space = space_before_reserve(j);
		fits = space && space >= jreq_priv(j->q_head)->bytes;
		if (!fits || jqueue_has_pinning_shard(j))
			bytes = jqueue_take_priority(j, &records, &n_control);
		if (!j->w_head && fits)
			bytes = jqueue_take(j, space, &records, &n_control);
	}
	if (!j->w_head)
		return;
	j->q_bytes -= bytes;
	write_batch(j, records, n_control);
	/* Preallocate the next file once the current one is half full. */
	if (j->cur_off * 2 > j->cfg.file_size && jring_next(j) == NONE)
		jring_grow(j, j->cur_off > j->cfg.file_size / 8 * 5);
}

/* Applies a request that has become durable to the in-memory state. */
static void apply_durable_request(struct journal *j, struct journal_req *r, unsigned *at)
{
	struct jindex *x = &j->shards[r->shard];
	struct jreq_priv *rp = jreq_priv(r);
	unsigned i;

	x->s.present = true;
	if (r->has_vote)
		jindex_vote(x, r->term, r->vote);
	if (r->truncate_from) {
		journal_apply_truncate(j, r->shard, r->truncate_from);
		jring_count_free(j);
	}
	for (i = 0; i < r->n_entries; i++) {
		struct entry *e = rp->entries[i];
		struct jlocation p = { e->term, j->entry_offsets[(*at)++], j->cur, e->len };

		jindex_append(x, e->index, &p);
		if (e->index > j->files[j->cur].last_index[r->shard])
			j->files[j->cur].last_index[r->shard] = e->index;
		entry_unref(e);
	}
	free(rp->entries);
	rp->entries = NULL;
	j->stats.entries += r->n_entries;
	if (r->install_generation) {
		(r->install_keeps_log ? journal_apply_repair : journal_apply_install)(
			j, r->shard, r->install_generation, r->install_index, r->install_term);
		/* The replica was removed, so corruption of its old state no longer matters. */
		if (!r->install_keeps_log && !r->install_index) {
			x->s.faulty = false;
			x->s.fault_reason[0] = 0;
		}
		jring_count_free(j);
	}
	if (r->has_checkpoint && r->checkpoint_index >= x->s.checkpoint_index) {
		x->s.checkpoint_index = r->checkpoint_index;
		x->s.checkpoint_term = r->checkpoint_term;
		j->checkpointed = true;
		jring_count_free(j);
	}
}

static void on_written(struct disk_write *w, int status, const struct err *e)
{
	struct journal *j = w->arg;
	struct journal_req *r = j->w_head, *next;
	uint64_t us = clock_us(j->clock) - j->write_start_us;
	unsigned at = 0, b = 0;

	j->writing = false;
	if (status) {
		/* A failed write or sync cannot be retried safely. */
		journal_fail(j, e);
		return;
	}
	j->files[j->cur].end = j->cur_off;
	j->stats.syncs++;
	j->stats.sync_us_last = us;
	j->stats.sync_end_us = j->write_start_us + us;
	metric_observe_us(M_FSYNC_SECONDS, us);
	while (b < 31 && us >> (b + 1))
		b++;
	j->stats.sync_us_hist[b]++;
	j->w_head = NULL;
	if (r)
		j->idle_at_us = clock_us(j->clock) + IDLE_US;
	for (next = r; next; next = jreq_priv(next)->next)
		apply_durable_request(j, next, &at);
	for (; r; r = next) {
		next = jreq_priv(r)->next;
		r->cb(r);
	}
	jring_shrink(j);
	if (j->q_head)
		start_batch(j);
}

/* ---- Public interface -------------------------------------------------------------------- */

/* Returns true if only the quarter file that is reserved for control records remains. */
static bool ring_full(const struct journal *j)
{
	if (j->cur == NONE || jring_may_grow(j) || jring_next(j) != NONE)
		return false;
	return j->cur_off + j->q_bytes + j->cfg.file_size / 4 > j->cfg.file_size;
}

int journal_submit(struct journal *j, struct journal_req *r)
{
	struct jreq_priv *rp = jreq_priv(r);
	unsigned i;

	journal_use_shard(j, r->shard);
	AN(r->n_entries <= JOURNAL_REQ_ENTRIES_MAX);
	AN(!r->install_generation || !r->n_entries);
	if (r->install_generation && !r->install_keeps_log)
		jqueue_discard_entries(j, r->shard);
	if (r->n_entries && !jqueue_is_barrier(r->entries, r->n_entries)) {
		if (j->no_entries || j->q_bytes >= j->cfg.queue_bytes)
			return ERR_FULL;
		if (ring_full(j) && !jqueue_fits_reserve(j, r)) {
			j->rejected_us = clock_us(j->clock);
			return ERR_FULL;
		}
	}
	memset(r->priv, 0, sizeof r->priv);
	if (r->n_entries) {
		rp->entries = xmalloc(r->n_entries * sizeof *rp->entries);
		for (i = 0; i < r->n_entries; i++)
			rp->entries[i] = entry_ref(r->entries[i]);
	}
	rp->bytes = jqueue_bytes(r);
	*j->q_tail = r;
	j->q_tail = &rp->next;
	j->q_bytes += rp->bytes;
	j->stats.requests++;
	return 0;
}

uint64_t journal_request_max(const struct journal *j)
{
	return (j->cfg.file_size - JF_HEADER) / 4;
}

void journal_flush(struct journal *j)
{
	start_batch(j);
}

uint64_t journal_tick(struct journal *j, uint64_t now_us)
{
	if (j->failed)
		return UINT64_MAX;
	if (!j->writing && j->q_head)
		start_batch(j);
	jring_grow_if_stuck(j, now_us);
	if (j->full_us && !j->writing)
		return now_us + STALLED_US;
	if (j->writing || j->q_head || j->idle_at_us == UINT64_MAX)
		return j->q_head && !j->writing ? now_us + STALLED_US : UINT64_MAX;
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

void journal_recycle_corrupt(struct journal *j)
{
	if (j->writing || j->failed || j->closing || j->q_head || !jring_recycle_corrupt(j))
		return;
	/* A file's new sequence number takes effect only when a batch is written to it. */
	j->w_head = NULL;
	write_batch(j, 0, 0);
}

bool journal_idle(const struct journal *j)
{
	return !j->writing && !j->q_head && !j->growing && !j->shrinking;
}

bool journal_stalled(const struct journal *j)
{
	return !j->writing && !j->growing && !j->shrinking && j->q_head;
}

const struct journal_shard *journal_shard(const struct journal *j, uint32_t shard)
{
	static const struct journal_shard unused = { .first_index = 1 };

	AN(shard < SHARDS_MAX);
	return shard < j->n_shards ? &j->shards[shard].s : &unused;
}

uint64_t journal_term(const struct journal *j, uint32_t shard, uint64_t index)
{
	const struct jlocation *p = jindex_lookup(&j->shards[shard], index);

	return p ? p->term : 0;
}

int journal_read(struct journal *j, uint32_t shard, uint64_t index, struct entry **out,
		 struct err *e)
{
	const struct jlocation *p = jindex_lookup(&j->shards[shard], index);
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
	rv = j->disk->ops->pread(j->files[p->file].file, en->rec, en->rec_len, p->off, &n_read, e);
	if (!rv && (n_read != en->rec_len || jr_get(&r, en->rec, n_read) || r.shard != shard ||
		    r.index != index || r.term != p->term || r.len != p->len))
		rv = err_set(e, ERR_CORRUPT,
			     "journal file %08u at offset %" PRIu64 ": entry %" PRIu64
			     " of shard %u is corrupt",
			     j->files[p->file].number, p->off, index, shard);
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
	journal_use_shard(j, shard)->hold = index;
}

uint64_t journal_position(const struct journal *j)
{
	return j->stats.bytes;
}

void journal_stats(const struct journal *j, struct journal_stats *out)
{
	uint32_t i;

	*out = j->stats;
	out->files = j->n_files;
	out->queued_bytes = j->q_bytes;
	out->files_used = 0;
	for (i = 0; i < j->n_files; i++)
		out->files_used += j->files[i].file_seq != 0;
}

int journal_open(struct journal **out, struct disk *disk, struct clock *clock,
		 const struct journal_config *cfg, journal_fatal_cb fatal_cb, void *fatal_arg,
		 struct err *e)
{
	struct journal *j = xcalloc(1, sizeof *j);
	int rv;

	AN(cfg->file_size % JF_BLOCK == 0 && cfg->file_size >= 8 * JF_HEADER);
	j->disk = disk;
	j->clock = clock;
	j->cfg = *cfg;
	j->fatal = fatal_cb;
	j->fatal_arg = fatal_arg;
	j->q_tail = &j->q_head;
	j->cur = NONE;
	j->idle_at_us = UINT64_MAX;
	j->grow_left = UINT64_MAX;
	j->next_batch = 1;
	if (cfg->shards)
		journal_use_shard(j, cfg->shards - 1);
	rv = disk->ops->mkdir(disk, JOURNAL_DIR, e);
	if (!rv)
		rv = journal_scan(j, e);
	jring_count_free(j);
	if (!rv && !j->n_files)
		rv = jring_create_first(j, e);
	if (rv) {
		journal_close(j);
		return rv;
	}
	*out = j;
	return 0;
}

void journal_close(struct journal *j)
{
	uint32_t i;

	j->closing = true;
	while (j->q_head) { /* Requests remain after a stall or a simulated crash. */
		struct journal_req *r = j->q_head;
		unsigned k;

		j->q_head = jreq_priv(r)->next;
		for (k = 0; k < r->n_entries; k++)
			entry_unref(jreq_priv(r)->entries[k]);
		free(jreq_priv(r)->entries);
	}
	while (j->w_head) {
		struct journal_req *r = j->w_head;
		unsigned k;

		j->w_head = jreq_priv(r)->next;
		for (k = 0; k < r->n_entries; k++)
			entry_unref(jreq_priv(r)->entries[k]);
		free(jreq_priv(r)->entries);
	}
	if (j->new_file)
		j->disk->ops->close(j->new_file);
	if (j->removed_file.file)
		j->disk->ops->close(j->removed_file.file);
	free(j->removed_file.last_index);
	for (i = 0; i < j->n_files; i++) {
		if (j->files[i].file)
			j->disk->ops->close(j->files[i].file);
		free(j->files[i].last_index);
	}
	for (i = 0; i < j->n_shards; i++)
		free(j->shards[i].locations);
	buf_release(&j->scratch);
	free(j->iov);
	free(j->entry_offsets);
	free(j);
}
