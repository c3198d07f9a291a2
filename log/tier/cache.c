/* Loads blocks of objects in the background, and evicts the least recently used. See cache.h. */
#include "log/tier/cache.h"
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/list.h"
#include "base/map.h"
#include "base/minmax.h"
#include "base/server/metric.h"

#include <stdlib.h>
#include <string.h>

#define READ_AHEAD_BLOCKS 8
#define QUEUE_MAX 256 /* blocks that wait for a connection */
#define FAILURES_MAX 64

struct block {
	struct list link; /* in one of the cache's lists, except while it is loading */
	uint64_t id;
	uint32_t number;
	bool ready;
	struct tier_object object;
	struct buf content;
};

struct download {
	struct disk_work work;
	struct bucket *bucket;
	struct block *block; /* NULL if the connection is idle */
	int status;
	struct err err;
};

struct tier_cache {
	struct tier_cache_config cfg;
	struct map blocks;		   /* by ID */
	struct list queued, ready, failed; /* oldest first */
	unsigned n_queued;
	uint64_t bytes, miss;
	struct download downloads[TIER_READERS];

	/* For tier_cache_explain_miss(). A failure outlives its block, which is loaded again. */
	struct failure {
		uint64_t object_id; /* that of its first block */
		uint64_t block_id;
		int status;
	} failures[FAILURES_MAX];
	struct tier_object missed;
};

static uint64_t block_id(const struct tier_object *o, uint32_t number)
{
	struct hash_part parts[] = { { o->name, strlen(o->name) }, { &number, sizeof number } };

	return xxh3_parts(parts, 2) | 1;
}

static struct failure *failure_slot(struct tier_cache *c, const struct tier_object *o)
{
	return &c->failures[(block_id(o, 0) >> 1) % FAILURES_MAX];
}

static uint64_t block_cost(const struct tier_object *o, uint32_t number)
{
	return sizeof(struct block) + tier_block_bytes(o, number);
}

static void drop_block(struct tier_cache *c, struct block *b)
{
	c->bytes -= block_cost(&b->object, b->number);
	map_del(&c->blocks, b->id);
	list_remove(&b->link);
	buf_release(&b->content);
	free(b);
}

/* ---- Loading ----------------------------------------------------------------------------- */

static void start_downloads(struct tier_cache *c);

static void run_download(struct disk_work *w)
{
	struct download *d = container_of(w, struct download, work);

	d->status = tier_get_block(d->bucket, &d->block->object, d->block->number,
				   &d->block->content, &d->err);
}

static void on_downloaded(struct disk_work *w)
{
	struct download *d = container_of(w, struct download, work);
	struct tier_cache *c = w->arg;
	struct block *b = d->block;
	struct failure *f = failure_slot(c, &b->object);
	struct err error = d->err;

	if (d->status || f->block_id == b->id)
		*f = (struct failure){ block_id(&b->object, 0), b->id, d->status };
	b->ready = !d->status;
	list_append(b->ready ? &c->ready : &c->failed, &b->link);
	metric_add(M_TIER_READ_BYTES, b->content.len);
	d->block = NULL;
	start_downloads(c);
	c->cfg.loaded(c->cfg.arg, b->id, b->ready ? NULL : &error);
}

static void start_downloads(struct tier_cache *c)
{
	for (unsigned i = 0; c->cfg.readers && i < TIER_READERS && c->n_queued; i++) {
		struct download *d = &c->downloads[i];

		if (d->block)
			continue;
		c->n_queued--;
		*d = (struct download){
			.work = { .run = run_download, .done = on_downloaded, .arg = c },
			.bucket = c->cfg.readers[i],
			.block = container_of(list_pop(&c->queued), struct block, link),
		};
		d->bucket->ops->work(d->bucket, &d->work);
	}
}

/* Returns the block, marked as used, or NULL. */
static struct block *use_block(struct tier_cache *c, const struct tier_object *o, uint32_t number)
{
	struct block *b = map_get(&c->blocks, block_id(o, number));

	if (b && b->ready) {
		list_remove(&b->link);
		list_append(&c->ready, &b->link);
	}
	return b;
}

/* Queues the download of a block, unless it is in the cache or there is no room. */
static void request_block(struct tier_cache *c, const struct tier_object *o, uint32_t number)
{
	uint64_t id = block_id(o, number), cost = block_cost(o, number);
	struct block *b;

	if (map_get(&c->blocks, id) || c->n_queued == QUEUE_MAX)
		return;
	while (c->bytes + cost > c->cfg.bytes && !list_empty(&c->ready))
		drop_block(c, container_of(list_pop(&c->ready), struct block, link));
	if (c->bytes + cost > c->cfg.bytes)
		return;
	b = xmalloc(sizeof *b);
	*b = (struct block){ .id = id, .number = number, .object = *o };
	map_put(&c->blocks, id, b);
	list_append(&c->queued, &b->link);
	c->n_queued++;
	c->bytes += cost;
}

/* ---- Reading ----------------------------------------------------------------------------- */

/* A reader that has just used the previous block is probably sequential. It gets many blocks at
 * once only if it has had to wait, because a burst of downloads delays the node's other work. */
static void read_ahead(struct tier_cache *c, const struct tier_object *o, uint32_t first,
		       uint32_t last, bool waits)
{
	uint64_t count = min_u64(waits && first ? READ_AHEAD_BLOCKS : 1,
				 c->cfg.bytes / 8 / block_cost(o, 0));

	if (first && !map_get(&c->blocks, block_id(o, first - 1)))
		return;
	for (uint32_t i = last + 1; i <= last + count && i < o->n_blocks; i++)
		request_block(c, o, i);
}

int tier_cache_read(struct tier_cache *c, const struct tier_object *o, void *p, size_t n,
		    uint64_t offset, struct err *e)
{
	uint32_t first, last;
	uint64_t miss = 0;

	if (!n || offset >= o->bytes || n > o->bytes - offset)
		return err_set(e, ERR_CORRUPT, "cannot read beyond the end of object %s", o->name);
	first = (uint32_t)(offset / o->block_bytes);
	last = (uint32_t)((offset + n - 1) / o->block_bytes);
	c->cfg.bytes = max_u64(c->cfg.bytes, 2 * (last - first + 1) * block_cost(o, 0));
	for (uint32_t i = first; i <= last; i++) {
		const struct block *b = use_block(c, o, i);
		uint64_t start = (uint64_t)i * o->block_bytes, from = max_u64(start, offset);

		if (!b || !b->ready)
			miss = block_id(o, i);
		else if (!miss)
			memcpy((uint8_t *)p + (from - offset), b->content.data + (from - start),
			       min_u64(start + b->content.len, offset + n) - from);
	}
	for (uint32_t i = first; miss && i <= last; i++)
		request_block(c, o, i);
	read_ahead(c, o, first, last, miss);
	start_downloads(c);
	if (!miss)
		return 0;
	c->miss = miss;
	c->missed = *o;
	return err_set(e, ERR_AGAIN, "object %s has not been loaded from the bucket", o->name);
}

uint64_t tier_cache_take_miss(struct tier_cache *c)
{
	uint64_t miss = c->miss;

	c->miss = 0;
	return miss;
}

struct offset_range tier_cache_explain_miss(struct tier_cache *c, struct err *e)
{
	const struct tier_object *o = &c->missed;
	const struct failure *f = failure_slot(c, o);
	int status = f->object_id == block_id(o, 0) ? f->status : 0;

	err_set(e, ERR_AGAIN, "object %s %s", o->name,
		status == ERR_NOT_FOUND ?
			"is missing from the bucket" :
		status == ERR_CHECKSUM ?
			"differs from what was uploaded to the bucket" :
			"cannot be loaded, because the bucket is slow or unavailable");
	return (struct offset_range){ o->base, o->end };
}

void tier_cache_retry(struct tier_cache *c)
{
	while (!list_empty(&c->failed))
		drop_block(c, container_of(list_pop(&c->failed), struct block, link));
}

struct tier_cache *tier_cache_new(const struct tier_cache_config *config)
{
	struct tier_cache *c = xcalloc(1, sizeof *c);

	c->cfg = *config;
	map_init(&c->blocks);
	list_init(&c->queued);
	list_init(&c->ready);
	list_init(&c->failed);
	return c;
}

void tier_cache_free(struct tier_cache *c)
{
	MAP_FOREACH(slot, &c->blocks) {
		buf_release(&((struct block *)slot->val)->content);
		free(slot->val);
	}
	map_release(&c->blocks);
	free(c);
}
