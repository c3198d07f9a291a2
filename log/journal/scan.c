/* Journal recovery: rebuilds each shard's vote, checkpoint index and entry index at startup.
 *
 * First, every file is scanned for commit batches. After an invalid block the scan continues,
 * because a later batch with the same file sequence number shows that the log did not end
 * there.
 *
 * The batches are then sorted by number. Invalid batches after the last valid one are a torn
 * write and are discarded. Any other invalid or missing batch is corruption. It makes the
 * affected shards faulty, unless their entries in it are already checkpointed or belong to a
 * removed replica.
 *
 * Finally, the records of the valid batches are replayed in order. Recovery modifies no file,
 * but it syncs the end of the log. */
#include "base/alloc.h"
#include "base/buf.h"
#include "base/minmax.h"
#include "base/server/logf.h"
#include "log/journal/format.h"
#include "log/journal/scan.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define READ_AHEAD (128u << 10) /* stays in the CPU's cache until it is verified */
/* Unused bytes at the start of the read buffer. A large allocation begins 16 bytes into a page, and
 * AMD Zen 3 copies page-aligned data to such an address six times more slowly. */
#define WINDOW_SKEW 256

struct scanned_batch {
	uint64_t number, file_seq, off;
	uint32_t file, length;
	bool bad_record;      /* The batch header is valid, but a record is not. */
	bool unreadable;      /* The batch is inferred from a gap. */
	bool bad_file_header; /* The header of the containing file is invalid. */
	size_t rec, n_recs;   /* Range in scan.recs; empty unless the batch is valid. */
};

/* The fields of a record that replay needs, kept to avoid reading the file twice. */
struct scanned_record {
	uint64_t term, index, off, value; /* `value` is a vote or a directory generation. */
	uint32_t shard, len;
	uint8_t type;
};

struct scan {
	struct jring *ring;
	struct journal_stats *stats;
	struct scanned_batch *batches;
	struct scanned_record *recs;
	size_t n, cap, n_recs, cap_recs;
	struct buf window; /* Part of the file being scanned, from window_off on. */
	uint64_t window_off, file_size;
	uint32_t bad_headers; /* Files with several batches but an invalid header. */
	/* Each shard's expected last index, from the newest file's header and the records after
	 * it. */
	uint64_t newest_file_seq, expected_last[SHARDS_MAX];
	/* Per shard, the last batch that recorded the removal of its replica. Corruption in
	 * earlier batches affects only the removed replica. */
	uint64_t removed_at_batch[SHARDS_MAX];
	uint64_t kept_through[SHARDS_MAX]; /* See find_kept_entries(). */
	struct err *e;
};

static void add_batch(struct scan *sc, struct scanned_batch f)
{
	ARRAY_MAKE_ROOM(sc->batches, sc->n, sc->cap, 256);
	sc->batches[sc->n++] = f;
}

static void add_record(struct scan *sc, const struct journal_record *r, uint64_t off)
{
	jring_use_shard(sc->ring, r->shard);
	ARRAY_MAKE_ROOM(sc->recs, sc->n_recs, sc->cap_recs, 1024);
	sc->recs[sc->n_recs++] = (struct scanned_record){
		.term = r->term,
		.index = r->index,
		.off = off,
		.value = (r->type == JR_VOTE || r->type == JR_INSTALL || r->type == JR_REPAIR) &&
					 r->len == 8 ?
				 get_u64(r->payload) :
				 0,
		.shard = r->shard,
		.len = r->len,
		.type = r->type,
	};
}

static bool scan_records(struct scan *sc, const uint8_t *p, const struct jb_header *header,
			 uint64_t off)
{
	uint32_t at = JB_HEADER + (uint32_t)header->rows * JB_ROW;
	size_t before = sc->n_recs;
	unsigned i;

	for (i = 0; i < header->records; i++) {
		struct journal_record r;

		if (jr_get(&r, p + at, header->length - at) || r.file_seq != header->file_seq) {
			sc->n_recs = before;
			return false;
		}
		add_record(sc, &r, off + at);
		at += r.total;
	}
	return true;
}

/* Points *p to `len` bytes at offset `off` of a file, or to all that remain. `off` must not
 * decrease between calls. */
static int read_window(struct scan *sc, uint32_t file, uint64_t off, uint64_t len,
		       const uint8_t **p)
{
	const struct jfile *f = &sc->ring->files[file];
	uint64_t end = sc->window_off + sc->window.len - WINDOW_SKEW;

	if (end < min_u64(off + len, sc->file_size)) {
		uint64_t from = max_u64(end, off);
		size_t n = min_u64(jf_round(off + len + READ_AHEAD), sc->file_size) - from, n_read;
		int rv;

		buf_consume(&sc->window, min_u64(end, off) - sc->window_off);
		sc->window_off = off;
		rv = sc->ring->disk->ops->pread(f->file, buf_extend(&sc->window, n), n, from,
						&n_read, sc->e);
		if (!rv && n_read != n)
			rv = err_set(sc->e, ERR_IO, "unexpected end of file");
		if (rv)
			return rv;
	}
	*p = sc->window.data + WINDOW_SKEW + (off - sc->window_off);
	return 0;
}

/* Finds all batches of one file from `off` on. file_seq is 0 if its header is invalid. */
static int scan_batches(struct scan *sc, uint32_t file, uint64_t off, uint64_t file_seq)
{
	const uint64_t size = sc->file_size;
	bool gap = false;
	uint64_t gap_at = 0;

	while (off + JB_HEADER <= size) {
		struct jb_header header;
		const uint8_t *p;
		int rv = read_window(sc, file, off, JB_HEADER, &p);
		size_t rec = sc->n_recs;
		bool ok;

		if (!rv)
			rv = read_window(sc, file, off, jb_length(p), &p);
		if (rv)
			return rv;
		if (jb_get(&header, p, size - off) || (file_seq && header.file_seq != file_seq)) {
			/* Either the data ends here, or this block is corrupt and a valid batch
			 * follows. */
			if (!gap)
				gap_at = off;
			gap = true;
			off += JF_BLOCK;
			continue;
		}
		if (!file_seq)
			file_seq = header.file_seq; /* Take it from the first valid batch. */
		if (gap)
			add_batch(sc, (struct scanned_batch){ .number = header.number - 1,
							      .file_seq = file_seq,
							      .off = gap_at,
							      .file = file,
							      .unreadable = true });
		gap = false;
		ok = scan_records(sc, p, &header, off);
		add_batch(sc, (struct scanned_batch){ .number = header.number,
						      .file_seq = file_seq,
						      .off = off,
						      .file = file,
						      .length = header.length,
						      .bad_record = !ok,
						      .rec = rec,
						      .n_recs = sc->n_recs - rec });
		off += jf_round(header.length);
	}
	return 0;
}

static void load_header_shards(struct jring *ring, const uint8_t *p, uint32_t n)
{
	uint32_t i;

	for (i = 0; i < n; i++) {
		const struct jf_shard *q = (const void *)(p + JF_SHARDS_AT + (size_t)i * JF_SHARD);
		uint32_t id = q->id;
		struct journal_shard *s;

		if (id >= SHARDS_MAX)
			continue;
		s = &jring_use_shard(ring, id)->s;
		s->present = true;
		/* Files are read in name order, so keep the highest term. */
		if (q->term > s->term || (q->term == s->term && q->vote)) {
			s->term = q->term;
			s->vote = q->vote;
		}
		/* Compare generations first, because a new replica restarts at checkpoint index
		 * 0. */
		if (q->generation < s->generation)
			continue;
		if (q->generation > s->generation || q->checkpoint_index > s->checkpoint_index) {
			s->generation = q->generation;
			s->checkpoint_index = q->checkpoint_index;
			s->checkpoint_term = q->checkpoint_term;
		}
	}
}

static int read_file_header(struct scan *sc, uint32_t file, const uint8_t **p)
{
	int rv = sc->ring->disk->ops->size(sc->ring->files[file].file, &sc->file_size, sc->e);

	if (rv)
		return rv;
	sc->window_off = 0;
	buf_clear(&sc->window);
	buf_extend(&sc->window, WINDOW_SKEW);
	buf_reserve(&sc->window, JF_HEADER_MAX);
	/* Pad with zeros, so that the header of a truncated file can be parsed safely. */
	if (sc->file_size < JF_HEADER_MAX)
		memset(sc->window.data + WINDOW_SKEW, 0, JF_HEADER_MAX);
	return read_window(sc, file, 0, JF_HEADER_MAX, p);
}

static int scan_file(struct scan *sc, uint32_t i)
{
	struct jring *ring = sc->ring;
	struct jfile *f = &ring->files[i];
	struct jf_header h = { 0 };
	size_t before = sc->n;
	const uint8_t *p;
	int rv = read_file_header(sc, i, &p);

	if (rv)
		return err_wrap(sc->e, "journal file %08u", f->number);
	f->stale_end = sc->file_size;
	f->closed_us = clock_us(ring->clock);
	rv = jf_get_header(&h, p);
	if (rv == ERR_VERSION) {
		uint32_t version = get_u32(p + 8);

		return err_set(sc->e, ERR_VERSION,
			       "journal file %08u has a newer format (version %u, supported "
			       "version %u); nothing was changed",
			       f->number, version, JF_VERSION);
	}
	if (!rv) {
		if (memcmp(h.cluster_id, ring->cfg.cluster_id, 16) ||
		    h.node_id != ring->cfg.node_id) {
			return err_set(sc->e, ERR_CONFIG,
				       "journal file %08u belongs to another cluster or node "
				       "(its node ID is %" PRIu64 ")",
				       f->number, h.node_id);
		}
		load_header_shards(ring, p, h.n_shards);
	}
	if (scan_batches(sc, i, jf_header_length(p), h.file_seq))
		return err_wrap(sc->e, "journal file %08u", f->number);
	/* A file is in use only if it has a batch; the first one is written together with the
	 * header. */
	f->file_seq = sc->n > before ? sc->batches[sc->n - 1].file_seq : 0;
	if (h.file_seq >= ring->next_file_seq)
		ring->next_file_seq = h.file_seq + 1;
	if (f->file_seq >= ring->next_file_seq)
		ring->next_file_seq = f->file_seq + 1;
	if (!rv || !f->file_seq)
		return 0;
	log_event(LOG_WARN, "journal_header_corrupt", "file=%08u", f->number);
	sc->bad_headers += sc->n > before + 1;
	for (; before < sc->n; before++)
		sc->batches[before].bad_file_header = true;
	return 0;
}

/* Orders batches with the same number from most to least intact. */
static int corruption_rank(const struct scanned_batch *f)
{
	return f->unreadable ? 3 : f->bad_record ? 2 : f->bad_file_header;
}

static int compare_batches(const void *a, const void *b)
{
	const struct scanned_batch *x = a, *y = b;

	if (x->number != y->number)
		return x->number < y->number ? -1 : 1;
	return corruption_rank(x) - corruption_rank(y);
}

/* ---- Handling corruption ----------------------------------------------------------------- */

/* Marks a shard faulty unless the corruption is harmless. `last` is the highest affected entry
 * index, or 0 if unknown. */
static void mark_faulty(struct scan *sc, uint32_t shard, uint64_t last, const char *reason,
			uint64_t batch)
{
	struct journal_shard *s = &jring_use_shard(sc->ring, shard)->s;

	if (batch && batch < sc->removed_at_batch[shard])
		return;
	if (last && last <= s->checkpoint_index) {
		log_event(LOG_WARN, "journal_corrupt_harmless",
			  "shard=%u batch=%" PRIu64 " checkpoint=%" PRIu64, shard, batch,
			  s->checkpoint_index);
		return;
	}
	if (s->faulty)
		return;
	s->faulty = true;
	snprintf(s->fault_reason, sizeof s->fault_reason, "journal: %s (batch %" PRIu64 ")", reason,
		 batch);
	log_event(LOG_ERROR, "journal_corrupt", "shard=%u reason=%s", shard,
		  log_quote(s->fault_reason));
}

static void mark_all_faulty(struct scan *sc, const char *reason, uint64_t batch)
{
	uint32_t i;

	for (i = 0; i < sc->ring->n_shards; i++)
		mark_faulty(sc, i, 0, reason, batch);
}

/* Uses the intact summary rows of a corrupt batch to find the affected shards. */
static void mark_batch_shards_faulty(struct scan *sc, const uint8_t *p,
				     const struct jb_header *header)
{
	unsigned i;

	for (i = 0; i < header->rows; i++) {
		const struct jb_row *row = (const void *)(p + JB_HEADER + i * JB_ROW);

		if (row->shard < SHARDS_MAX)
			mark_faulty(sc, row->shard, row->entries ? row->last_index : 0,
				    "corrupt record", header->number);
	}
}

/* ---- Replay ------------------------------------------------------------------------------ */

static void replay_record(struct scan *sc, const struct scanned_record *r,
			  const struct scanned_batch *f)
{
	struct jring *ring = sc->ring;
	struct jindex *x = &ring->shards[r->shard];
	bool newest = f->file_seq == sc->newest_file_seq;
	struct jlocation at = { r->term, r->off, f->file, r->len };

	x->s.present = true;
	switch (r->type) {
	case JR_ENTRY:
		jindex_append(x, r->index, &at);
		if (newest)
			sc->expected_last[r->shard] = r->index;
		if (r->index > ring->files[f->file].last_index[r->shard])
			ring->files[f->file].last_index[r->shard] = r->index;
		break;
	case JR_VOTE:
		if (r->len == 8)
			jindex_vote(x, r->term, r->value);
		break;
	case JR_TRUNCATE:
		jring_apply_truncate(ring, r->shard, r->index);
		if (newest && sc->expected_last[r->shard] >= r->index)
			sc->expected_last[r->shard] = r->index - 1;
		break;
	case JR_CHECKPOINT:
		if (r->index >= x->s.checkpoint_index) {
			x->s.checkpoint_index = r->index;
			x->s.checkpoint_term = r->term;
		}
		break;
	case JR_INSTALL:
		if (!r->index && f->number > sc->removed_at_batch[r->shard])
			sc->removed_at_batch[r->shard] = f->number;
		/* Skip an install that a later generation has superseded. */
		if (r->len != 8 || r->value < x->s.generation || r->value > UINT32_MAX)
			break;
		jring_apply_install(ring, r->shard, (uint32_t)r->value, r->index, r->term);
		if (newest)
			sc->expected_last[r->shard] = r->index;
		break;
	case JR_REPAIR:
		if (r->len == 8 && r->value >= x->s.generation && r->value <= UINT32_MAX)
			jring_apply_repair(ring, r->shard, (uint32_t)r->value, r->index, r->term);
		break;
	default:
		break;
	}
}

static int read_batch(struct jring *ring, const struct scanned_batch *f, struct buf *b,
		      struct err *e)
{
	size_t n_read;
	int rv;

	buf_clear(b);
	rv = ring->disk->ops->pread(ring->files[f->file].file, buf_extend(b, f->length), f->length,
				    f->off, &n_read, e);
	if (!rv && n_read != f->length)
		rv = err_set(e, ERR_IO, "cannot read journal file %08u: unexpected end of file",
			     ring->files[f->file].number);
	return rv;
}

/* Replays the first n batches. A preliminary pass with checkpoints_only establishes the
 * checkpoint indexes, which determine whether corruption is harmless. */
static int replay_batches(struct scan *sc, size_t n, bool checkpoints_only)
{
	struct jring *ring = sc->ring;
	struct buf b = BUF_INIT;
	size_t i, k;
	int rv = 0;

	for (i = 0; i < n && !rv; i++) {
		const struct scanned_batch *f = &sc->batches[i];
		struct jb_header header;

		for (k = 0; k < f->n_recs; k++)
			if (!checkpoints_only || sc->recs[f->rec + k].type == JR_CHECKPOINT ||
			    sc->recs[f->rec + k].type == JR_INSTALL ||
			    sc->recs[f->rec + k].type == JR_REPAIR)
				replay_record(sc, &sc->recs[f->rec + k], f);
		if (checkpoints_only || !f->bad_record)
			continue;
		rv = read_batch(ring, f, &b, sc->e);
		if (!rv && !jb_get(&header, b.data, b.len))
			mark_batch_shards_faulty(sc, b.data, &header);
	}
	buf_release(&b);
	return rv;
}

/* Keeps the most intact batch of each number. After a crash, a torn batch's number is reused,
 * possibly in another file, so its remains can survive. */
static void drop_duplicate_batches(struct scan *sc)
{
	size_t i, n = 0;

	for (i = 0; i < sc->n; i++)
		if (!n || sc->batches[i].number != sc->batches[n - 1].number)
			sc->batches[n++] = sc->batches[i];
	sc->n = n;
}

static bool batch_is_valid(const struct scanned_batch *f)
{
	return !f->bad_record && !f->unreadable;
}

/* Returns the number of batches up to the end of the log. A file's header and first batch are
 * one write, so if the log ends with such a batch and the header is torn, it was never
 * acknowledged. */
static size_t find_end(struct scan *sc)
{
	size_t i, end = 0, n_in_file = 0;
	uint32_t file;

	for (i = 0; i < sc->n; i++)
		if (batch_is_valid(&sc->batches[i]))
			end = i + 1;
	if (!end || !sc->batches[end - 1].bad_file_header)
		return end;
	file = sc->batches[end - 1].file;
	for (i = 0; i < end; i++)
		n_in_file += sc->batches[i].file == file;
	return n_in_file == 1 ? end - 1 : end;
}

/* Marks as unused the files that contain only torn batches. */
static void release_torn_files(struct scan *sc, size_t end)
{
	size_t i, k;

	for (i = end; i < sc->n; i++) {
		for (k = 0; k < end; k++)
			if (sc->batches[k].file == sc->batches[i].file)
				break;
		if (k == end)
			sc->ring->files[sc->batches[i].file].file_seq = 0;
	}
}

/* Sets last[shard] for each shard that the file's header lists, if the header is valid. */
static int read_last_indexes(struct scan *sc, uint32_t file, uint64_t last[SHARDS_MAX])
{
	struct jring *ring = sc->ring;
	uint8_t *p = xmalloc(JF_HEADER_MAX);
	struct jf_header h;
	size_t n_read;
	int rv = ring->disk->ops->pread(ring->files[file].file, p, JF_HEADER_MAX, 0, &n_read,
					sc->e);

	if (!rv && n_read >= JF_HEADER && n_read >= jf_header_length(p) && !jf_get_header(&h, p))
		for (uint32_t i = 0; i < h.n_shards; i++) {
			const struct jf_shard *q = (const void *)(p + JF_SHARDS_AT + i * JF_SHARD);

			if (q->id < SHARDS_MAX)
				last[q->id] = q->last_index;
		}
	free(p);
	return rv;
}

/* Sets kept_through to the index above which a shard's entries in `file` have been discarded. Such
 * entries did not prevent the file's recycling. The file's own truncation records may have been
 * overwritten, but the next file's header shows their result. */
static int find_kept_entries(struct scan *sc, uint32_t file, size_t end)
{
	size_t next = end;
	int rv;

	memset(sc->kept_through, 0xff, sizeof sc->kept_through);
	for (size_t i = end; i > 0 && sc->batches[i - 1].file != file; i--)
		if (batch_is_valid(&sc->batches[i - 1]))
			next = i - 1;
	rv = next < end ? read_last_indexes(sc, sc->batches[next].file, sc->kept_through) : 0;
	for (const struct scanned_batch *f = sc->batches + next; f < sc->batches + end; f++)
		for (size_t k = 0; k < f->n_recs; k++) {
			const struct scanned_record *r = &sc->recs[f->rec + k];

			if (r->type == JR_INSTALL)
				sc->kept_through[r->shard] = 0;
			else if (r->type == JR_TRUNCATE)
				sc->kept_through[r->shard] = min_u64(sc->kept_through[r->shard],
								     r->index - 1);
		}
	return rv;
}

/* Returns true if every entry in a batch of the oldest file is checkpointed or discarded, or
 * belongs to a removed replica. */
static bool batch_is_checkpointed(const struct scan *sc, const uint8_t *p,
				  const struct jb_header *header)
{
	const struct jring *ring = sc->ring;
	unsigned i;

	for (i = 0; i < header->rows; i++) {
		const struct jb_row *row = (const void *)(p + JB_HEADER + i * JB_ROW);
		uint32_t shard = row->shard;

		if (shard < SHARDS_MAX && row->entries &&
		    header->number >= sc->removed_at_batch[shard] &&
		    min_u64(row->last_index, sc->kept_through[shard]) >
			    ring->shards[shard].s.checkpoint_index)
			return false;
	}
	return true;
}

static void drop_file(struct scan *sc, uint32_t file, size_t *end)
{
	size_t i, n = 0, cut = 0;

	for (i = 0; i < sc->n; i++) {
		cut += i < *end && sc->batches[i].file == file;
		if (sc->batches[i].file != file)
			sc->batches[n++] = sc->batches[i];
	}
	sc->n = n;
	*end -= cut;
	sc->ring->files[file].file_seq = 0;
}

/* Determines whether torn writes explain the invalid data in the oldest file. There are two
 * cases.
 *
 * If the file has no valid batch, its first write was torn. That batch was rewritten in another
 * file, which has since been recycled.
 *
 * If all its readable batches are checkpointed or discarded, the file was being recycled and a torn
 * write overwrote part of its old contents. Its votes must survive in a later file's header.
 *
 * If the cause was really corruption, any lost entries above a checkpoint are still detected:
 * as a gap before the entries in later files, or by check_last_indexes(). */
static int oldest_is_torn(struct scan *sc, size_t end, bool *torn)
{
	struct jring *ring = sc->ring;
	uint32_t file = sc->batches[0].file;
	bool any_invalid = false, checkpointed = true, any_valid = false, later_header = false;
	struct buf b = BUF_INIT;
	size_t i;
	int rv = 0;

	/* Missing trailing batches show only as a gap in the numbering. */
	for (const struct scanned_batch *f = sc->batches; f < sc->batches + end; f++)
		any_invalid |= f->file == file &&
			       (!batch_is_valid(f) || f[1].number > f->number + 1);
	if (any_invalid)
		rv = find_kept_entries(sc, file, end);
	for (i = 0; i < end && any_invalid && !rv; i++) {
		const struct scanned_batch *f = &sc->batches[i];
		struct jb_header header;

		if (f->file != file) {
			later_header |= batch_is_valid(f) && !f->bad_file_header;
			continue;
		}
		any_valid |= batch_is_valid(f);
		if (f->unreadable || !checkpointed)
			continue;
		rv = read_batch(ring, f, &b, sc->e);
		checkpointed = !rv && !jb_get(&header, b.data, b.len) &&
			       batch_is_checkpointed(sc, b.data, &header);
	}
	buf_release(&b);
	*torn = !rv && any_invalid && ((checkpointed && later_header) || !any_valid);
	return rv;
}

static int drop_torn_oldest_files(struct scan *sc, size_t *end)
{
	while (*end && sc->batches[0].file != sc->batches[*end - 1].file) {
		uint32_t file = sc->batches[0].file;
		bool torn;
		int rv = oldest_is_torn(sc, *end, &torn);

		if (rv)
			return rv;
		if (!torn)
			break;
		log_event(LOG_WARN, "journal_torn_reuse", "file=%08u",
			  sc->ring->files[file].number);
		drop_file(sc, file, end);
	}
	return 0;
}

/* Classifies the scanned batches, replays them, and sets the write position. */
static int recover_log(struct scan *sc)
{
	struct jring *ring = sc->ring;
	size_t i, end = 0;
	int rv;

	if (sc->n)
		qsort(sc->batches, sc->n, sizeof *sc->batches, compare_batches);
	drop_duplicate_batches(sc);
	end = find_end(sc);
	if (end < sc->n) {
		release_torn_files(sc, end);
		sc->stats->torn_tails++;
		log_event(LOG_WARN, "journal_torn_tail",
			  "batch=%" PRIu64 " file=%08u offset=%" PRIu64, sc->batches[end].number,
			  ring->files[sc->batches[end].file].number, sc->batches[end].off);
	}
	rv = replay_batches(sc, end, true);
	if (!rv)
		rv = drop_torn_oldest_files(sc, &end);
	if (rv)
		return rv;
	for (i = 1; i < end; i++) {
		if (sc->batches[i].unreadable)
			continue;
		if (sc->batches[i].number > sc->batches[i - 1].number + 1 ||
		    sc->batches[i - 1].unreadable)
			mark_all_faulty(sc, "a batch is missing", sc->batches[i].number - 1);
	}
	rv = replay_batches(sc, end, false);
	if (rv)
		return rv;
	for (i = 0; i < end; i++) {
		const struct scanned_batch *f = &sc->batches[i];
		uint64_t to = f->off + jf_round(f->length);

		if (to > ring->files[f->file].end)
			ring->files[f->file].end = to;
	}
	/* Resume at the end of the log, reusing the position and number of any torn batch. */
	ring->next_batch = 1;
	if (end) {
		const struct scanned_batch *f = &sc->batches[end - 1];

		ring->next_batch = f->number + 1;
		ring->cur = f->file;
		ring->cur_off = f->off + jf_round(f->length);
		/* The previous process may have crashed between write and sync. Its data is now
		 * treated as part of the log, so make it durable. */
		rv = ring->disk->ops->fdatasync(ring->files[ring->cur].file, sc->e);
	}
	return rv;
}

/* Checks that each shard's expected last entry was either recovered or checkpointed. */
static void check_last_indexes(struct scan *sc)
{
	struct jring *ring = sc->ring;
	uint32_t i;

	for (i = 0; i < ring->n_shards; i++) {
		struct journal_shard *s = &ring->shards[i].s;

		/* A truncation sets last_index even if the preceding entries were not found. */
		if ((sc->expected_last[i] > s->last_index || !ring->shards[i].n) &&
		    sc->expected_last[i] > s->checkpoint_index)
			mark_faulty(sc, i, 0, "entries listed in a file header are missing", 0);
	}
}

struct listing {
	struct jring *ring;
	struct err *e;
	int rv;
};

static void on_dir_entry(void *arg, const char *name, bool is_dir)
{
	struct listing *l = arg;
	struct jring *ring = l->ring;
	struct jfile *f;
	char path[64];
	unsigned number;
	int end = 0;

	if (l->rv)
		return;
	if (is_dir || sscanf(name, "%8u.jnl%n", &number, &end) != 1 || name[end] ||
	    ring->n_files == JOURNAL_FILES_MAX) {
		log_event(LOG_WARN, "journal_unknown_file", "name=%s", log_quote(name));
		return;
	}
	f = &ring->files[ring->n_files++];
	f->number = number;
	f->last_index = xcalloc(SHARDS_MAX, sizeof *f->last_index);
	if (number >= ring->next_number)
		ring->next_number = number + 1;
	snprintf(path, sizeof path, JOURNAL_DIR "/%08u.jnl", number);
	l->rv = ring->disk->ops->open(ring->disk, path, DISK_WRITE, &f->file, l->e);
}

/* Loads the expected last indexes from the newest file header. Older headers may list entries
 * that were truncated later. */
static int load_expected_indexes(struct scan *sc)
{
	struct jring *ring = sc->ring;
	uint32_t i, best = UINT32_MAX;

	for (i = 0; i < ring->n_files; i++)
		if (ring->files[i].file_seq &&
		    (best == UINT32_MAX || ring->files[i].file_seq > ring->files[best].file_seq))
			best = i;
	if (best == UINT32_MAX)
		return 0;
	sc->newest_file_seq = ring->files[best].file_seq;
	return read_last_indexes(sc, best, sc->expected_last);
}

int journal_scan(struct jring *ring, struct journal_stats *stats, struct err *e)
{
	struct listing l = { ring, e, 0 };
	struct scan sc = { .ring = ring, .stats = stats, .e = e };
	uint32_t i;
	int rv;

	ring->next_file_seq = 1;
	rv = ring->disk->ops->list(ring->disk, JOURNAL_DIR, on_dir_entry, &l, e);
	if (rv || l.rv)
		return rv ? rv : l.rv;
	/* The previous process may have crashed before syncing a new file's directory entry. */
	rv = ring->disk->ops->fsync_dir(ring->disk, JOURNAL_DIR, e);
	for (i = 0; i < ring->n_files && !rv; i++) {
		rv = scan_file(&sc, i);
		if (ring->files[i].file_seq >= ring->next_file_seq)
			ring->next_file_seq = ring->files[i].file_seq + 1;
	}
	if (!rv && sc.bad_headers && sc.bad_headers == ring->n_files)
		rv = err_set(e, ERR_CORRUPT, "all %u journal file headers are corrupt",
			     sc.bad_headers);
	if (!rv)
		rv = load_expected_indexes(&sc);
	if (!rv)
		rv = recover_log(&sc);
	if (!rv)
		check_last_indexes(&sc);
	free(sc.batches);
	free(sc.recs);
	buf_release(&sc.window);
	return rv;
}
