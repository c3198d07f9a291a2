/* The per-key index of a shard's records. A record's key is the account or group whose inbox
 * holds it.
 *
 * Each segment's index maps a key to the frames that contain it, and links to the previous
 * segment with that key. A state row per key points to the newest such segment. A read by key
 * therefore visits only the segments that contain the key. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/codec/big_endian.h"
#include "base/minmax.h"
#include "base/server/metric.h"
#include "log/store/index.h"
#include "log/store/segments.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* A T_STORE_INBOX_INDEX row holds four u64 values: the key's last sequence number, that record's
 * offset, the base of its segment, and the base of the previous segment with the key (or
 * KEY_INDEX_NO_PREV). store_start_key() adds a fifth: the first sequence number in this log. */
#define KEY_ROW 32u

/* With many accounts, most keys occur in very few frames of a segment. Their arrays are then part
 * of the key's own allocation. */
#define INLINE_FRAMES 2
#define KEY_FRAME_BYTES (sizeof(uint64_t) + sizeof(uint32_t))

struct sindex *sindex_new(void)
{
	struct sindex *x = xcalloc(1, sizeof *x);

	map_init(&x->keys);
	return x;
}

void sindex_free(struct sindex *x)
{
	if (!x)
		return;
	if (x->item.store)
		cache_remove(&x->item.store->caches->index, &x->item);
	MAP_FOREACH(slot, &x->keys) {
		struct key_index *k = slot->val;

		if (k->cap > INLINE_FRAMES)
			free(k->first_seqs);
		free(k);
	}
	map_release(&x->keys);
	free(x->locations);
	buf_release(&x->tags);
	free(x);
}

void sindex_cache(struct store *s, struct segment *seg)
{
	struct sindex *x = seg->index;
	uint64_t bytes = sizeof *x + x->cap_locations * sizeof *x->locations + x->tags.cap;
	struct cache_item *victim;

	MAP_FOREACH(slot, &x->keys) {
		const struct key_index *k = slot->val;

		bytes += sizeof *k + CACHE_OVERHEAD + k->cap * KEY_FRAME_BYTES;
	}
	x->base = seg->base;
	x->item = (struct cache_item){ .store = s, .bytes = (uint32_t)min_u64(bytes, UINT32_MAX) };
	cache_add(&s->caches->index, &x->item);
	while ((victim = cache_victim(&s->caches->index, &x->item))) {
		struct sindex *old = container_of(victim, struct sindex, item);

		segment_by_base(victim->store, old->base)->index = NULL;
		sindex_free(old);
	}
}

static uint32_t add_location(struct sindex *x, uint64_t base, uint32_t off, uint32_t count)
{
	ARRAY_MAKE_ROOM(x->locations, x->n_locations, x->cap_locations, 64);
	x->locations[x->n_locations] = (struct frame_location){ base, off, count };
	return x->n_locations++;
}

static struct key_index *add_key(struct sindex *x, uint64_t key, uint64_t first, uint64_t prev)
{
	struct key_index *k = xmalloc(sizeof *k + INLINE_FRAMES * KEY_FRAME_BYTES);

	*k = (struct key_index){ .key = key, .first_n = first, .prev = prev, .cap = INLINE_FRAMES };
	k->first_seqs = (uint64_t *)(k + 1);
	k->frames = (uint32_t *)(k->first_seqs + k->cap);
	map_put(&x->keys, key, k);
	return k;
}

static void add_key_frame(struct key_index *k, uint32_t frame, uint64_t first)
{
	if (k->n == k->cap) {
		uint64_t *arrays = xmalloc(2 * KEY_FRAME_BYTES * k->cap);

		k->cap *= 2;
		memcpy(arrays, k->first_seqs, k->n * sizeof *k->first_seqs);
		k->frames = memcpy(arrays + k->cap, k->frames, k->n * sizeof *k->frames);
		if (k->n > INLINE_FRAMES)
			free(k->first_seqs);
		k->first_seqs = arrays;
	}
	k->frames[k->n] = frame;
	k->first_seqs[k->n++] = first;
}

void store_start_key(struct store *s, uint64_t key, uint64_t first)
{
	uint8_t *row;

	if (row_get_id(s, T_STORE_INBOX_INDEX, key, NULL))
		return;
	row = row_put_id(s, T_STORE_INBOX_INDEX, key, KEY_ROW + 8);
	put_u64(row, first - 1);
	put_u64(row + 16, KEY_INDEX_NO_PREV);
	put_u64(row + 24, KEY_INDEX_NO_PREV);
	put_u64(row + KEY_ROW, first);
}

static uintptr_t assigned_count(const struct store *s, uint64_t key)
{
	return (uintptr_t)map_get(&s->assigned, key);
}

uint64_t store_key_assigned(struct store *s, uint64_t key)
{
	return store_key_last(s, key) + assigned_count(s, key);
}

uint64_t store_key_assign(struct store *s, uint64_t key)
{
	uintptr_t count = assigned_count(s, key) + 1;

	map_put(&s->assigned, key, (void *)count);
	return store_key_last(s, key) + count;
}

/* Records `r` as the latest record of its key. Returns the base of the key's previous segment. */
static uint64_t update_key_row(struct store *s, uint64_t base, const struct record *r)
{
	uint32_t len;
	uint8_t *row = row_get_id(s, T_STORE_INBOX_INDEX, r->key, &len);

	if (!row) {
		row = row_put_id(s, T_STORE_INBOX_INDEX, r->key, KEY_ROW);
		put_u64(row + 16, base);
		put_u64(row + 24, KEY_INDEX_NO_PREV);
	} else {
		AN(len >= KEY_ROW);
		if (get_u64(row + 16) != base) {
			put_u64(row + 24, get_u64(row + 16));
			put_u64(row + 16, base);
		}
		row_dirty(s, row);
	}
	map_del(&s->assigned, r->key);
	put_u64(row, r->n);
	put_u64(row + 8, r->offset);
	return get_u64(row + 24);
}

/* Reads the link to the previous segment from the key's row. After a restart, the rows and the
 * open segment reflect the same checkpoint. */
static uint64_t lookup_prev_segment(struct store *s, uint64_t base, uint64_t key)
{
	uint8_t k[8];
	const uint8_t *row;
	uint32_t len;

	put_be64(k, key);
	row = row_get(s, T_STORE_INBOX_INDEX, k, 8, &len);
	if (!row || len < KEY_ROW || get_u64(row + 16) != base)
		return KEY_INDEX_NO_PREV;
	return get_u64(row + 24);
}

void sindex_add(struct store *s, struct sindex *x, uint64_t base, const struct frame *f,
		uint32_t off, const struct record *recs, unsigned n, bool rebuild)
{
	uint32_t frame = add_location(x, f->base, off, f->count);
	uint8_t *tags = buf_extend(&x->tags, n * sizeof(uint32_t));
	unsigned i;

	for (i = 0; i < n; i++) {
		const struct record *r = &recs[i];
		struct key_index *k;
		uint64_t prev = 0;

		put_u32(tags + i * sizeof(uint32_t), index_tag(r));
		if (!r->n)
			continue; /* The record is not in an inbox. */
		if (!rebuild)
			prev = update_key_row(s, base, r);
		k = map_get(&x->keys, r->key);
		if (!k)
			k = add_key(x, r->key, r->n,
				    rebuild ? lookup_prev_segment(s, base, r->key) : prev);
		k->last_n = r->n;
		if (!k->n || k->frames[k->n - 1] != frame)
			add_key_frame(k, frame, r->n);
	}
}

/* ---- Index files ------------------------------------------------------------------------- */

static int compare_keys(const void *a, const void *b)
{
	const struct map_slot *x = a, *y = b;

	return x->key < y->key ? -1 : x->key > y->key;
}

int sindex_write(struct store *s, struct segment *seg, uint64_t *checksum, struct err *e)
{
	struct sindex *x = seg->index;
	struct map_slot *keys = xmalloc(x->keys.len * sizeof *keys);
	struct buf b = BUF_INIT;
	struct disk_file *file;
	struct iovec iov;
	char path[96];
	uint32_t i, n = 0;
	int rv;

	MAP_FOREACH(slot, &x->keys)
		keys[n++] = *slot;
	qsort(keys, n, sizeof *keys, compare_keys);
	index_header_put(&b, s->cfg.shard, seg->base, seg->end, x->n_locations, n);
	buf_put(&b, x->locations, x->n_locations * sizeof *x->locations);
	buf_put(&b, x->tags.data, x->tags.len);
	for (i = 0; i < n; i++)
		index_key_put(&b, keys[i].val);
	free(keys);
	*checksum = index_checksum_put(&b);
	segment_path(s, seg, "idx", path, sizeof path);
	rv = s->disk->ops->open(s->disk, path, DISK_WRITE | DISK_CREATE, &file, e);
	if (!rv) {
		iov = (struct iovec){ b.data, b.len };
		rv = s->disk->ops->pwritev(file, &iov, 1, 0, e);
		if (!rv)
			rv = s->disk->ops->truncate(file, b.len, e);
		s->disk->ops->close(file);
	}
	buf_release(&b);
	return rv;
}

static int index_fill(struct sindex *x, struct index_reader *r)
{
	struct key_index k = { 0 };
	const uint8_t *p;
	uint32_t i;
	int rv;

	for (i = 0; i < r->n_locations; i++) {
		struct frame_location location = r->locations[i];

		add_location(x, location.base, location.off, location.count);
	}
	buf_put(&x->tags, r->tags.data, r->tags.len);
	while ((rv = index_next_key(r, &k, &p)) == 1) {
		struct key_index *to = add_key(x, k.key, k.first_n, k.prev);

		to->last_n = k.last_n;
		for (i = 0; i < k.n; i++)
			add_key_frame(to, get_u32(p + 12 * (size_t)i + 8),
				      get_u64(p + 12 * (size_t)i));
	}
	return rv;
}

/* Loads a segment's .idx file. If that fails, the caller rebuilds the index. */
static int index_load(struct store *s, const struct segment *seg, struct sindex **out)
{
	struct index_reader r;
	struct sindex *x;
	struct disk_file *file;
	uint64_t size;
	size_t n_read = 0;
	uint8_t *p;
	char path[96];
	int rv;

	segment_path(s, seg, "idx", path, sizeof path);
	rv = s->disk->ops->open(s->disk, path, DISK_READ, &file, NULL);
	if (rv)
		return rv;
	rv = s->disk->ops->size(file, &size, NULL);
	if (!rv && size > 1u << 30)
		rv = ERR_CORRUPT;
	p = rv ? NULL : xmalloc(size + 1);
	if (!rv)
		rv = store_pread(s, file, p, size, 0, &n_read, NULL);
	s->disk->ops->close(file);
	if (!rv)
		rv = index_open(&r, p, n_read, NULL);
	if (!rv && (r.base != seg->base || r.end != seg->end || r.shard != s->cfg.shard))
		rv = ERR_CORRUPT;
	if (!rv) {
		x = sindex_new();
		rv = index_fill(x, &r);
		if (rv)
			sindex_free(x);
		else
			*out = x;
	}
	free(p);
	return rv;
}

struct rebuild {
	struct store *s;
	struct segment *seg;
	struct sindex *x;
	struct record *recs;
	uint32_t cap;
	bool open; /* This is the open segment, to which the key rows refer. */
};

static int rebuild_frame(void *arg, const struct frame *f, uint32_t off, const struct buf *raw,
			 struct err *e)
{
	struct rebuild *b = arg;
	struct frame_iter it;
	uint32_t i;

	if (f->count > b->cap) {
		if (f->count > raw->len)
			goto corrupt;
		b->cap = f->count;
		b->recs = xrealloc(b->recs, b->cap * sizeof *b->recs);
	}
	frame_iter_init(&it, f, raw);
	for (i = 0; i < f->count; i++)
		if (frame_next(&it, &b->recs[i]) != 1)
			goto corrupt;
	sindex_add(b->s, b->x, b->open ? b->seg->base : UINT64_MAX - 1, f, off, b->recs, f->count,
		   true);
	return 0;
corrupt:
	return err_set(e, ERR_CORRUPT,
		       "shard %u: segment %016" PRIx64 " has a corrupt record at byte %u",
		       b->s->cfg.shard, b->seg->base, off);
}

int sindex_recover(struct store *s, struct segment *seg, struct err *e)
{
	struct rebuild b = { .s = s, .seg = seg, .x = sindex_new(), .open = true };
	uint8_t bytes[SEGMENT_HEADER];
	struct segment_header h;
	size_t n_read;
	int rv = s->disk->ops->pread(seg->file, bytes, sizeof bytes, 0, &n_read, e);

	if (!rv)
		rv = segment_header_decode(&h, bytes, e);
	if (!rv)
		rv = segment_scan(s, seg, seg->bytes, h.chain, rebuild_frame, &b, e);
	free(b.recs);
	if (!rv && memcmp(h.chain, s->meta.chain, 32))
		rv = err_set(e, ERR_CORRUPT,
			     "shard %u: the hash chain of segment %016" PRIx64
			     " does not match the checkpoint",
			     s->cfg.shard, seg->base);
	if (rv) {
		sindex_free(b.x);
		return rv;
	}
	seg->index = b.x;
	return 0;
}

/* Rebuilds a sealed segment's index from its frames. The links to previous segments cannot be
 * recovered, so every key links to the immediately preceding segment. */
static int index_rebuild(struct store *s, struct segment *seg, struct sindex **out, struct err *e)
{
	struct rebuild b = { .s = s, .seg = seg, .x = sindex_new() };
	uint64_t prev = seg > s->segs ? seg[-1].base : KEY_INDEX_NO_PREV;
	int rv = segment_scan(s, seg, seg->bytes, NULL, rebuild_frame, &b, e);

	free(b.recs);
	if (rv) {
		sindex_free(b.x);
		return rv;
	}
	MAP_FOREACH(slot, &b.x->keys)
		((struct key_index *)slot->val)->prev = prev;
	*out = b.x;
	return 0;
}

int segment_load_index(struct store *s, struct segment *seg, struct sindex **out, struct err *e)
{
	seg->last_used = ++s->use_clock;
	if (seg->sealed)
		metric_add(seg->index ? M_INDEX_CACHE_HITS : M_INDEX_CACHE_MISSES, 1);
	if (!seg->index) {
		int rv = index_load(s, seg, &seg->index);

		if (rv && rv != ERR_AGAIN)
			rv = index_rebuild(s, seg, &seg->index, e);
		if (rv)
			return rv;
		sindex_cache(s, seg);
	}
	seg->index->item.referenced = true;
	*out = seg->index;
	return 0;
}
