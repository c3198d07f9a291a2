/* Deletes data from a shard, by trimming the start of the log and by compacting segments.
 *
 * The trim offset is the offset of the first retained record. A later record is dead if it no
 * longer needs to be retained, and compaction deletes its payload. The trim offset and the bitmaps
 * of dead records are replicated rows, but each replica manages its own files.
 * The rows, with big-endian integers in their keys:
 *
 *   table                   key                                  value
 *   T_STORE_LOG_START       "trim"                               offset u64
 *                           "inbox"                              offset u64
 *   T_STORE_COMPACTION      base u64                             target generation u32, 0, end u64
 *                           base u64, generation u32, block u32  bitmap of DEAD_BLOCK records */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/codec/big_endian.h"
#include "log/store/checkpoint.h"
#include "log/store/frame_cache.h"
#include "log/store/index.h"
#include "log/store/pending_deletes.h"
#include "log/store/retention.h"
#include "log/store/segments.h"
#include "log/store/tier.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- Row keys ---------------------------------------------------------------------------- */

#define TARGET_ROW_SIZE 16u

static unsigned segment_key(uint8_t key[16], uint64_t base)
{
	put_be64(key, base);
	return 8;
}

static unsigned bitmap_key(uint8_t key[16], uint64_t base, uint32_t gen, uint32_t block)
{
	segment_key(key, base);
	put_be32(key + 8, gen);
	put_be32(key + 12, block);
	return 16;
}

void segment_unload(struct store *s, struct segment *seg)
{
	if (seg->file)
		checkpoint_close_file(s, seg->file);
	seg->file = NULL;
	sindex_free(seg->index);
	seg->index = NULL;
	frame_cache_evict(s, seg->base, seg->end);
}

static uint64_t file_bytes(const struct segment *seg)
{
	return seg->bytes + SEGMENT_FOOTER;
}

/* ---- Trimming ---------------------------------------------------------------------------- */

uint64_t store_trim_offset(const struct store *s)
{
	return s->trim;
}

/* Deletes the dead-record bitmap of one segment generation. */
static void delete_dead_bitmap(struct store *s, uint64_t base, uint64_t end, uint32_t gen)
{
	uint64_t blocks = (end - base + DEAD_BLOCK - 1) / DEAD_BLOCK, i;
	uint8_t key[16];

	for (i = 0; i < blocks; i++)
		row_del(s, T_STORE_COMPACTION, key, bitmap_key(key, base, gen, (uint32_t)i));
}

void segment_delete_files(struct store *s, struct segment *seg)
{
	uint8_t key[16], *row;

	pending_delete_add(s, seg->base, seg->generation, file_bytes(seg));
	if (seg->target_generation >
	    seg->generation) /* A compaction may have left a partial file. */
		pending_delete_add(s, seg->base, seg->target_generation, 0);
	row_del(s, T_STORE_SEGMENT, key, segment_key(key, seg->base));
	if (seg == &s->segs[s->n_segs - 1]) {
		row = row_put(s, T_STORE_PENDING_DELETE, "number", 6, 8);
		put_u64(row, seg->number + 1);
		s->next_number = seg->number + 1;
	}
	segment_unload(s, seg);
}

static void drop_first_segment(struct store *s)
{
	if (s->segs[0].remote)
		segment_unload(s, &s->segs[0]);
	else
		segment_delete_files(s, &s->segs[0]);
	tier_drop(s, TIER_SEGMENT, s->segs[0].base);
	memmove(s->segs, s->segs + 1, --s->n_segs * sizeof *s->segs);
}

void store_trim(struct store *s, uint64_t base, uint64_t end, uint64_t offset)
{
	uint8_t key[16], *row;
	uint32_t gen;

	AN(base <= end && end <= s->meta.next_offset && offset <= s->meta.next_offset);
	gen = store_target_generation(s, base);
	delete_dead_bitmap(s, base, end, gen);
	delete_dead_bitmap(s, base, end, gen + 1);
	row_del(s, T_STORE_COMPACTION, key, segment_key(key, base));
	if (offset <= s->trim)
		return;
	s->trim = offset;
	if (s->inbox_start < offset)
		s->inbox_start = offset;
	row = row_put(s, T_STORE_LOG_START, "trim", 4, 8);
	put_u64(row, offset);
	while (s->n_segs && s->segs[0].sealed && s->segs[0].end <= offset)
		drop_first_segment(s);
}

void store_set_inbox_start(struct store *s, uint64_t offset)
{
	AN(s->inbox_start < offset && offset <= s->meta.next_offset);
	s->inbox_start = offset;
	put_u64(row_put(s, T_STORE_LOG_START, "inbox", 5, 8), offset);
}

uint64_t store_inbox_start(const struct store *s)
{
	return s->inbox_start;
}

int store_roll(struct store *s, struct err *e)
{
	struct segment *seg = s->n_segs ? &s->segs[s->n_segs - 1] : NULL;

	if (!seg || seg->sealed || seg->end == seg->base)
		return 0;
	return segment_seal(s, seg, e);
}

/* ---- Marking dead records ---------------------------------------------------------------- */

uint32_t store_target_generation(struct store *s, uint64_t base)
{
	uint8_t key[16];
	uint32_t len;
	const uint8_t *row = row_get(s, T_STORE_COMPACTION, key, segment_key(key, base), &len);

	return row && len == TARGET_ROW_SIZE ? get_u32(row) : 0;
}

void store_mark_dead(struct store *s, uint64_t base, uint32_t gen, uint32_t block,
		     const uint8_t *bits, uint32_t len)
{
	uint8_t key[16], *row;

	AN(len && len <= DEAD_BLOCK / 8);
	row = row_put(s, T_STORE_COMPACTION, key, bitmap_key(key, base, gen, block), len);
	memcpy(row, bits, len);
}

void store_request_compaction(struct store *s, uint64_t base, uint64_t end, uint32_t gen)
{
	uint32_t previous = store_target_generation(s, base);
	uint8_t key[16], *row;
	struct segment *seg;

	AN(gen > previous && base < end);
	if (previous)
		delete_dead_bitmap(s, base, end, previous);
	row = row_put(s, T_STORE_COMPACTION, key, segment_key(key, base), TARGET_ROW_SIZE);
	put_u32(row, gen);
	put_u64(row + 8, end);
	tier_cancel_upload(s, TIER_SEGMENT, base);
	seg = segment_by_base(s, base);
	if (seg && seg->sealed && seg->end == end)
		seg->target_generation = gen;
}

/* ---- Compaction -------------------------------------------------------------------------- */

static struct segment *next_segment_to_compact(struct store *s)
{
	uint32_t i;

	for (i = 0; i < s->n_segs; i++) {
		struct segment *seg = &s->segs[i];

		if (seg->sealed && seg->synced && seg->target_generation > seg->generation &&
		    !seg->skip_compaction && !seg->remote)
			return seg;
	}
	return NULL;
}

static struct compaction *plan_compaction(struct store *s, const struct segment *seg,
					  const char *dir)
{
	struct compaction_plan p = { .shard = s->cfg.shard };
	struct compaction *c;
	uint64_t n, i;
	uint8_t *dead;

	snprintf(p.dir, sizeof p.dir, "%s", dir);
	memcpy(p.cluster_id, s->cfg.cluster_id, 16);
	p.from = seg->generation;
	p.to = seg->target_generation;
	p.base = seg->base;
	p.end = seg->end;
	p.bytes = seg->bytes;
	n = seg->end - seg->base;
	dead = xcalloc(1, n / 8 + 1);
	for (i = 0; i < n; i += DEAD_BLOCK) {
		uint8_t key[16];
		uint32_t len,
			block_bytes = (uint32_t)((n - i < DEAD_BLOCK ? n - i : DEAD_BLOCK) + 7) / 8;
		const uint8_t *row =
			row_get(s, T_STORE_COMPACTION, key,
				bitmap_key(key, p.base, p.to, (uint32_t)(i / DEAD_BLOCK)), &len);

		if (row)
			memcpy(dead + i / 8, row, len < block_bytes ? len : block_bytes);
	}
	p.dead = dead;
	c = compaction_new(s->disk, &p);
	free(dead);
	return c;
}

struct compaction *store_compaction_begin(struct store *s)
{
	struct segment *seg = s->ckpt || store_check(s, NULL) ? NULL : next_segment_to_compact(s);

	return seg ? plan_compaction(s, seg, s->dir) : NULL;
}

struct compaction *store_remote_compaction(struct store *s, uint64_t base, const char *dir)
{
	const struct segment *seg = segment_by_base(s, base);

	return seg && seg->remote && seg->target_generation > seg->generation ?
		       plan_compaction(s, seg, dir) :
		       NULL;
}

static struct segment *find_compacted_segment(struct store *s, const struct compaction *c)
{
	const struct compaction_plan *p = compaction_plan(c);
	struct segment *seg = segment_by_base(s, p->base);

	return seg && !seg->remote && seg->generation == p->from &&
			       seg->target_generation == p->to && seg->end == p->end ?
		       seg :
		       NULL;
}

bool store_compaction_commit(struct store *s, struct compaction *c)
{
	struct segment *seg = find_compacted_segment(s, c);
	struct compaction_result res;

	if (!seg) { /* The segment was trimmed or evicted, or the compaction was superseded. */
		seg = segment_by_base(s, compaction_plan(c)->base);
		if (!seg || seg->remote || seg->generation != compaction_plan(c)->to)
			compaction_discard(c);
		return false;
	}
	compaction_result(c, &res);
	pending_delete_add(s, seg->base, seg->generation,
			   seg->bytes > res.bytes ? seg->bytes - res.bytes : 0);
	s->stats.compacted_segments++;
	segment_unload(s, seg);
	seg->generation = compaction_plan(c)->to;
	seg->bytes = res.bytes;
	seg->raw_bytes = res.raw_bytes;
	segment_save_row(s, seg);
	return true;
}

bool store_compaction_skip(struct store *s, const struct compaction *c)
{
	struct segment *seg = find_compacted_segment(s, c);

	if (seg)
		seg->skip_compaction = true;
	return seg != NULL;
}

struct deletion_check {
	struct store *s;
	uint64_t end;
	bool done;
};

static bool check_compacted(void *arg, const void *key, unsigned klen, const void *val,
			    uint32_t len)
{
	struct deletion_check *c = arg;
	const struct segment *seg;

	if (klen != 8 || len != TARGET_ROW_SIZE)
		return true;
	if (get_be64(key) >= c->end)
		return false;
	seg = segment_by_base(c->s, get_be64(key));
	c->done = seg && seg->generation >= get_u32(val);
	return c->done;
}

static bool check_object_compacted(void *arg, const struct tier_object *o)
{
	struct deletion_check *c = arg;
	const struct segment *seg = segment_by_base(c->s, o->base);

	if (o->kind != TIER_SEGMENT || o->base >= c->end)
		return false;
	c->done = seg && o->generation >= seg->target_generation;
	return c->done;
}

bool store_deletions_done(struct store *s, uint64_t end)
{
	struct deletion_check c = { s, end, .done = true };

	if (s->n_segs && s->segs[0].base < s->trim && s->segs[0].base < end)
		return false;
	return !pending_deletes_before(s, end) &&
	       !row_walk(s, T_STORE_COMPACTION, check_compacted, &c, NULL) && c.done &&
	       !store_walk_objects(s, check_object_compacted, &c, NULL) && c.done;
}

/* ---- Listing segments -------------------------------------------------------------------- */

uint32_t store_segments(const struct store *s)
{
	return s->n_segs;
}

void store_segment_info(const struct store *s, uint32_t i, struct store_segment *out)
{
	const struct segment *seg = &s->segs[i];

	AN(i < s->n_segs);
	*out = (struct store_segment){ .base = seg->base,
				       .end = seg->end,
				       .bytes = seg->bytes,
				       .generation = seg->generation,
				       .target_generation = seg->target_generation,
				       .time_ms = seg->time_ms,
				       .sealed = seg->sealed,
				       .remote = seg->remote,
				       .durable = seg->sealed && seg->synced && !s->ckpt };
}

void store_segment_path(const struct store *s, uint32_t i, char *path, size_t size)
{
	AN(i < s->n_segs);
	segment_path(s, &s->segs[i], "seg", path, size);
}

/* ---- Loading at startup ------------------------------------------------------------------ */

struct load {
	struct store *s;
	bool bad;
};

static bool load_compaction_target(void *arg, const void *key, unsigned klen, const void *val,
				   uint32_t len)
{
	struct load *l = arg;
	struct segment *seg;

	if (klen != 8)
		return true;
	if (len != TARGET_ROW_SIZE)
		return !(l->bad = true);
	seg = segment_by_base(l->s, get_be64(key));
	if (seg && seg->sealed && seg->end == get_u64((const uint8_t *)val + 8))
		seg->target_generation = get_u32(val);
	return true;
}

static int load_offset(struct store *s, const char *key, uint64_t *offset)
{
	uint32_t len;
	const uint8_t *row = row_get(s, T_STORE_LOG_START, key, (unsigned)strlen(key), &len);

	if (!row)
		return store_check(s, NULL);
	if (len != 8)
		return ERR_CORRUPT;
	*offset = get_u64(row);
	return 0;
}

int trim_load(struct store *s, struct err *e)
{
	int rv = load_offset(s, "trim", &s->trim);

	if (!rv)
		rv = load_offset(s, "inbox", &s->inbox_start);
	if (s->inbox_start < s->trim)
		s->inbox_start = s->trim;
	return rv ? err_set(e, ERR_CORRUPT, "shard %u: the trim offset row is corrupt",
			    s->cfg.shard) :
		    0;
}

int compaction_targets_load(struct store *s, struct err *e)
{
	struct load l = { .s = s };
	int rv = row_walk(s, T_STORE_COMPACTION, load_compaction_target, &l, e);

	if (!rv && l.bad)
		rv = err_set(e, ERR_CORRUPT, "shard %u: a retention state row is corrupt",
			     s->cfg.shard);
	return rv;
}
