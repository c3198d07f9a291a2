/* Creates, seals and opens the segment files of a shard. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/codec/big_endian.h"
#include "base/server/metric.h"
#include "log/segment/frame_reader.h"
#include "log/store/index.h"
#include "log/store/segments.h"
#include "log/store/tier.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define SEGMENT_ROW 48u /* Size of a T_STORE_SEGMENT row; see segment_save_row(). */
/* Sealed segment files that are kept open. Thousands of stores may share one descriptor limit. */
#define SEALED_FILES_MAX 2

void segment_path(const struct store *s, const struct segment *seg, const char *ext, char *path,
		  size_t size)
{
	segment_file_path(s->dir, seg->base, seg->generation, ext, path, size);
}

/* ---- The segment list -------------------------------------------------------------------- */

struct segment *segment_by_offset(struct store *s, uint64_t offset)
{
	uint32_t lo = 0, hi = s->n_segs;

	while (lo < hi) {
		uint32_t mid = (lo + hi) / 2;

		if (s->segs[mid].end <= offset)
			lo = mid + 1;
		else
			hi = mid;
	}
	return lo < s->n_segs && s->segs[lo].base <= offset ? &s->segs[lo] : NULL;
}

struct segment *segment_by_base(struct store *s, uint64_t base)
{
	uint32_t lo = 0, hi = s->n_segs;

	while (lo < hi) {
		uint32_t mid = (lo + hi) / 2;

		if (s->segs[mid].base < base)
			lo = mid + 1;
		else
			hi = mid;
	}
	return lo < s->n_segs && s->segs[lo].base == base ? &s->segs[lo] : NULL;
}

static struct segment *append_segment(struct store *s)
{
	struct segment *seg;

	ARRAY_MAKE_ROOM(s->segs, s->n_segs, s->cap_segs, 8);
	seg = &s->segs[s->n_segs++];
	memset(seg, 0, sizeof *seg);
	return seg;
}

void segment_save_row(struct store *s, const struct segment *seg)
{
	uint8_t *row = row_put_id(s, T_STORE_SEGMENT, seg->base, SEGMENT_ROW);

	put_u64(row, seg->number);
	put_u64(row + 8, seg->end);
	put_u64(row + 16, seg->bytes);
	put_u64(row + 24, seg->raw_bytes);
	put_u32(row + 32, seg->generation);
	put_u32(row + 36, seg->sealed);
	put_u64(row + 40, seg->time_ms);
}

/* ---- Segment files ----------------------------------------------------------------------- */

/* Closes the least recently used sealed segment if more than SEALED_FILES_MAX are open. */
static bool close_idle_file(struct store *s)
{
	struct segment *victim = NULL;
	unsigned open = 0;
	uint32_t i;

	for (i = 0; i < s->n_segs; i++) {
		struct segment *seg = &s->segs[i];

		if (!seg->file || !seg->sealed || !seg->synced)
			continue;
		open++;
		if (!victim || seg->last_used < victim->last_used)
			victim = seg;
	}
	if (open <= SEALED_FILES_MAX)
		return false;
	s->disk->ops->close(victim->file);
	victim->file = NULL;
	return true;
}

void segments_close_idle(struct store *s)
{
	/* A running checkpoint may be syncing one of the files. */
	while (!s->ckpt && close_idle_file(s))
		continue;
}

int segment_open_file(struct store *s, struct segment *seg, struct err *e)
{
	char path[96];
	int rv;

	seg->last_used = ++s->use_clock;
	if (seg->file || seg->remote)
		return 0;
	segments_close_idle(s);
	segment_path(s, seg, "seg", path, sizeof path);
	rv = s->disk->ops->open(s->disk, path,
				seg->sealed ? DISK_WRITE : DISK_WRITE | DISK_WRITE_BEHIND,
				&seg->file, e);
	if (rv == ERR_NOT_FOUND)
		return err_set(e, ERR_CORRUPT, "%s is missing", path);
	return rv;
}

struct segment *segment_new(struct store *s, uint64_t term, uint64_t index, uint64_t time_ms,
			    struct err *e)
{
	struct segment_header h = { .shard = s->cfg.shard };
	struct segment *seg = append_segment(s);
	uint8_t bytes[SEGMENT_HEADER];
	struct iovec iov = { bytes, sizeof bytes };
	char path[96];

	memcpy(h.cluster_id, s->cfg.cluster_id, 16);
	h.number = seg->number = s->n_segs > 1 && !seg[-1].remote ? seg[-1].number + 1 :
								    s->next_number;
	h.base = seg->base = seg->end = s->meta.next_offset;
	h.clock = s->meta.clock;
	h.time_ms = time_ms;
	h.term = term;
	h.index = index;
	memcpy(h.chain, s->meta.chain, 32);
	h.tree = s->tree;
	segment_header_encode(&h, bytes);
	seg->bytes = SEGMENT_HEADER;
	seg->index = sindex_new();
	s->new_files = true;
	segment_path(s, seg, "seg", path, sizeof path);
	if (s->disk->ops->open(s->disk, path, DISK_WRITE | DISK_CREATE | DISK_WRITE_BEHIND,
			       &seg->file, e) ||
	    s->disk->ops->pwritev(seg->file, &iov, 1, 0, e))
		return NULL;
	segment_save_row(s, seg);
	s->stats.segments++;
	return seg;
}

int segment_seal(struct store *s, struct segment *seg, struct err *e)
{
	struct segment_footer f = {
		.shard = s->cfg.shard,
		.generation = seg->generation,
		.number = seg->number,
		.base = seg->base,
		.end = seg->end,
		.bytes = seg->bytes,
		.raw_bytes = seg->raw_bytes,
		.frames = seg->index->n_locations,
		.lamport = s->meta.clock,
		.time_ms = s->meta.last_time_ms,
	};
	uint8_t bytes[SEGMENT_FOOTER];
	struct iovec iov = { bytes, sizeof bytes };
	int rv = sindex_write(s, seg, &f.index_checksum, e);

	if (rv)
		return rv;
	memcpy(f.chain, s->meta.chain, 32);
	frontier_root(&s->tree, f.root);
	segment_footer_encode(&f, bytes);
	rv = s->disk->ops->pwritev(seg->file, &iov, 1, seg->bytes, e);
	/* Remove any stale data that was written before a crash. */
	if (!rv)
		rv = s->disk->ops->truncate(seg->file, seg->bytes + SEGMENT_FOOTER, e);
	if (rv)
		return rv;
	seg->sealed = true;
	seg->time_ms = f.time_ms;
	seg->last_used = ++s->use_clock;
	sindex_cache(s, seg);
	segments_close_idle(s);
	segment_save_row(s, seg);
	return 0;
}

struct list_arg {
	struct store *s;
	bool bad;
};

static bool load_segment_row(void *arg, const void *key, unsigned klen, const void *val,
			     uint32_t len)
{
	struct list_arg *a = arg;
	const uint8_t *p = val;
	struct segment *seg;

	if (klen != 8 || len != SEGMENT_ROW) {
		a->bad = true;
		return false;
	}
	seg = append_segment(a->s);
	seg->base = get_be64(key);
	seg->number = get_u64(p);
	seg->end = get_u64(p + 8);
	seg->bytes = get_u64(p + 16);
	seg->raw_bytes = get_u64(p + 24);
	seg->generation = get_u32(p + 32);
	seg->sealed = seg->synced = get_u32(p + 36) & 1;
	seg->time_ms = get_u64(p + 40);
	return true;
}

struct remote_list {
	struct segment *segs;
	uint32_t n, cap;
	uint64_t end; /* The start of the local segments. */
};

static bool load_object(void *arg, const struct tier_object *o)
{
	struct remote_list *l = arg;

	if (o->kind != TIER_SEGMENT || o->base >= l->end)
		return false;
	ARRAY_MAKE_ROOM(l->segs, l->n, l->cap, 8);
	l->segs[l->n] = (struct segment){
		.base = o->base, .end = o->end, .sealed = true, .synced = true, .remote = true
	};
	tier_describe_segment(&l->segs[l->n++], o);
	return true;
}

/* Inserts the remote segments before the local ones. */
static int load_remote_segments(struct store *s, struct err *e)
{
	struct remote_list l = { .end = s->n_segs ? s->segs[0].base : UINT64_MAX };
	int rv = store_walk_objects(s, load_object, &l, e);

	if (!l.n)
		return rv;
	s->cap_segs = l.n + s->n_segs;
	l.segs = xrealloc(l.segs, s->cap_segs * sizeof *l.segs);
	for (uint32_t i = 0; i < s->n_segs; i++)
		l.segs[l.n++] = s->segs[i];
	free(s->segs);
	s->segs = l.segs;
	s->n_segs = l.n;
	return rv;
}

/* Verifies the footer of a sealed segment, or the header of the open one. */
static int verify_segment_identity(struct store *s, struct segment *seg, struct err *e)
{
	uint8_t bytes[SEGMENT_HEADER];
	struct segment_header h;
	struct segment_footer f;
	char path[96];
	size_t n_read;
	int rv = segment_open_file(s, seg, e);

	if (rv)
		return rv;
	segment_path(s, seg, "seg", path, sizeof path);
	rv = s->disk->ops->pread(seg->file, bytes, sizeof bytes, seg->sealed ? seg->bytes : 0,
				 &n_read, e);
	if (!rv && n_read != sizeof bytes)
		rv = err_set(e, ERR_CORRUPT, "the file is too short");
	if (!rv && seg->sealed) {
		rv = segment_footer_decode(&f, bytes, e);
		if (!rv && (f.shard != s->cfg.shard || f.base != seg->base || f.end != seg->end ||
			    f.bytes != seg->bytes))
			rv = err_set(e, ERR_CORRUPT, "the footer belongs to another segment");
	} else if (!rv) {
		rv = segment_header_decode(&h, bytes, e);
		if (!rv && (h.shard != s->cfg.shard || h.base != seg->base ||
			    memcmp(h.cluster_id, s->cfg.cluster_id, 16)))
			rv = err_set(e, ERR_CORRUPT, "the header belongs to another segment");
	}
	/* An unknown version is corruption here: a newer segment format would come with a newer
	 * STATE_VERSION, which was already checked. */
	if (rv == ERR_FORMAT || rv == ERR_CHECKSUM || rv == ERR_VERSION)
		e->code = rv = ERR_CORRUPT;
	if (rv)
		err_wrap(e, "shard %u: %s", s->cfg.shard, path);
	return rv;
}

int segments_open(struct store *s, const struct open_segment *open, struct err *e)
{
	struct list_arg a = { .s = s };
	struct segment *seg;
	uint64_t next;
	uint32_t i;
	int rv = row_walk(s, T_STORE_SEGMENT, load_segment_row, &a, e);

	if (!rv)
		rv = load_remote_segments(s, e);
	if (rv)
		return rv;
	/* The segments must be contiguous, starting at or before the trim offset. */
	next = s->n_segs && s->segs[0].base <= s->trim ? s->segs[0].base : s->trim;
	for (i = 0; i < s->n_segs && !a.bad; i++) {
		seg = &s->segs[i];
		if (seg->base != next || (!seg->sealed && i + 1 < s->n_segs))
			a.bad = true;
		if (!seg->sealed) {
			a.bad |= seg->base != open->base;
			seg->bytes = open->bytes;
			seg->raw_bytes = open->raw_bytes;
			seg->end = s->meta.next_offset;
		}
		next = seg->end;
	}
	if (a.bad || next != s->meta.next_offset)
		return err_set(e, ERR_CORRUPT,
			       "shard %u: the list of segments has a gap at "
			       "record %" PRIu64,
			       s->cfg.shard, next);
	for (i = 0; i < s->n_segs; i++) {
		if (s->segs[i].remote)
			continue;
		rv = verify_segment_identity(s, &s->segs[i], e);
		if (rv)
			return rv;
		segments_close_idle(s);
	}
	s->stats.segments = s->n_segs;
	return 0;
}

void segments_close(struct store *s)
{
	uint32_t i;

	for (i = 0; i < s->n_segs; i++) {
		if (s->segs[i].file)
			s->disk->ops->close(s->segs[i].file);
		sindex_free(s->segs[i].index);
	}
	free(s->segs);
}

void store_set_nonblocking(struct store *s, bool on)
{
	s->nonblocking = on;
}

int store_pread(struct store *s, struct disk_file *file, void *p, size_t n, uint64_t off,
		size_t *n_read, struct err *e)
{
	return (s->nonblocking ? s->disk->ops->try_pread : s->disk->ops->pread)(file, p, n, off,
										n_read, e);
}

int segment_pread(struct store *s, struct segment *seg, void *p, size_t n, uint64_t off,
		  size_t *n_read, struct err *e)
{
	struct tier_object o;
	int rv = segment_open_file(s, seg, e);

	if (rv || !seg->remote)
		return rv ? rv : store_pread(s, seg->file, p, n, off, n_read, e);
	*n_read = n;
	rv = tier_find_object(s, TIER_SEGMENT, seg->base, &o, e);
	return rv ? rv : tier_read(s, &o, p, n, off, e);
}

int segment_scan(struct store *s, struct segment *seg, uint64_t end, uint8_t *chain,
		 int (*cb)(void *arg, const struct frame *f, uint32_t off, const struct buf *raw,
			   struct err *e),
		 void *arg, struct err *e)
{
	struct frame_reader w;
	const uint8_t *header;
	struct frame f;
	uint64_t off;
	int rv = segment_open_file(s, seg, e);

	if (rv)
		return rv;
	frame_reader_init(&w, s->disk, seg->file, end);
	for (;;) {
		off = w.off;
		rv = frame_reader_next(&w, &f, &header, e);
		if (rv == 1 && chain && !frame_verify_chain(header, chain))
			rv = ERR_CORRUPT;
		if (rv == ERR_CORRUPT)
			err_set(e, ERR_CORRUPT,
				"shard %u: segment %016" PRIx64 " is corrupt at byte %" PRIu64,
				s->cfg.shard, seg->base, off);
		if (rv != 1)
			break;
		if (chain)
			memcpy(chain, f.chain, 32);
		rv = cb(arg, &f, (uint32_t)off, &w.raw, e);
		if (rv)
			break;
	}
	frame_reader_release(&w);
	return rv;
}
