/* Caches the decoded frames of a shard's log, whether they were read or just appended. */
#include "base/alloc.h"
#include "base/server/metric.h"
#include "log/store/frame_cache.h"
#include "log/store/segments.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define FRAMES_AFTER_READ 64 /* New frames that are cached after each read. */

struct frame_cache {
	struct map by_base; /* Maps the offset of a first record to its struct cached_frame. */
	unsigned to_cache;  /* See frame_cache_put(). */
};

static void cache_drop(struct cached_frame *c)
{
	map_del(&c->item.store->frames->by_base, c->f.base);
	cache_remove(&c->item.store->caches->log, &c->item);
	free(c);
}

/* Records the position and key of each record. Returns false if the body is corrupt. */
static bool fill_slots(struct cached_frame *c)
{
	struct frame_iter it;
	struct record r;
	uint32_t i;

	frame_iter_init(&it, &c->f, &c->raw);
	for (i = 0; i < c->f.count; i++) {
		struct rec_slot *sl = &c->slots[i];

		sl->off = (uint32_t)(it.p - c->raw.data);
		if (frame_next(&it, &r) != 1)
			return false;
		sl->key = r.key;
	}
	return frame_next(&it, &r) == 0;
}

/* Returns NULL if the frame is corrupt. */
static struct cached_frame *cache_fill(struct store *s, const struct frame *f,
				       const struct buf *raw)
{
	size_t size = sizeof(struct cached_frame) + f->count * sizeof(struct rec_slot) + raw->len;
	struct cache_item *victim;
	struct cached_frame *c;

	if (f->count >= raw->len)
		return NULL;
	c = xmalloc(size);
	c->item = (struct cache_item){ .store = s, .bytes = (uint32_t)size + CACHE_OVERHEAD };
	c->f = *f;
	c->raw = (struct buf){ .data = (uint8_t *)(c->slots + f->count), .len = raw->len };
	memcpy(c->raw.data, raw->data, raw->len);
	if (!fill_slots(c)) {
		free(c);
		return NULL;
	}
	AZ(map_put(&s->frames->by_base, f->base, c));
	cache_add(&s->caches->log, &c->item);
	while ((victim = cache_victim(&s->caches->log, &c->item)))
		cache_drop(container_of(victim, struct cached_frame, item));
	return c;
}

void frame_cache_evict(struct store *s, uint64_t base, uint64_t end)
{
	/* A deletion may move a later entry into the same slot. */
	MAP_FOREACH(slot, &s->frames->by_base)
		while (slot->val && slot->key >= base && slot->key < end)
			cache_drop(slot->val); /* NOLINT(*.Malloc): it updates the slot */
}

void frame_cache_put(struct store *s, const struct frame *f, const struct buf *raw)
{
	if (!s->frames->to_cache)
		return;
	s->frames->to_cache--;
	AN(cache_fill(s, f, raw));
}

int segment_read_frame(struct store *s, struct segment *seg, const struct frame_location *location,
		       uint64_t next, const struct cached_frame **out, struct err *e)
{
	struct cached_frame *c = map_get(&s->frames->by_base, location->base);
	struct frame f;
	size_t n, n_read;
	uint8_t *p;
	int rv;

	s->frames->to_cache = FRAMES_AFTER_READ;
	if (c) {
		c->item.referenced = true;
		metric_add(M_LOG_CACHE_HITS, 1);
		*out = c;
		return 0;
	}
	metric_add(M_LOG_CACHE_MISSES, 1);
	if (next <= location->off || next > seg->bytes || next - location->off > 2u << 20)
		return err_set(e, ERR_CORRUPT,
			       "shard %u: the index of segment %016" PRIx64 " is corrupt",
			       s->cfg.shard, seg->base);
	n = next - location->off;
	buf_clear(&s->io);
	p = buf_extend(&s->io, n);
	rv = segment_pread(s, seg, p, n, location->off, &n_read, e);
	if (rv)
		return rv;
	rv = n_read == n ? frame_decode_header(&f, p, n) : ERR_CHECKSUM;
	if (!rv && (f.length != n || f.base != location->base || f.count != location->count))
		rv = ERR_CHECKSUM;
	if (!rv)
		rv = frame_unpack(&f, p, &s->raw);
	c = rv ? NULL : cache_fill(s, &f, &s->raw);
	if (!c)
		return err_set(e, ERR_CORRUPT,
			       "shard %u: segment %016" PRIx64
			       " is corrupt at byte %u (record offset %" PRIu64 ")",
			       s->cfg.shard, seg->base, location->off, location->base);
	s->stats.read_cost += c->raw.len;
	*out = c;
	return 0;
}

void frame_cache_init(struct store *s)
{
	s->frames = xcalloc(1, sizeof *s->frames);
}

void frame_cache_close(struct store *s)
{
	frame_cache_evict(s, 0, UINT64_MAX);
	map_release(&s->frames->by_base);
	free(s->frames);
}
