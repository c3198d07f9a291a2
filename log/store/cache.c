/* CLOCK eviction for the caches of shard stores. The list's head is the position of the hand. */
#include "log/store/cache.h"

#define SECOND_CHANCES_MAX 64 /* per eviction, which bounds the pause if all items are in use */

static void cache_init(struct cache *c, uint64_t limit)
{
	*c = (struct cache){ .limit = limit };
	list_init(&c->items);
}

void store_caches_init(struct store_caches *c, const struct cache_sizes *limits)
{
	c->acquire = NULL;
	cache_init(&c->rows, limits->rows);
	cache_init(&c->log, limits->log);
	cache_init(&c->index, limits->index);
}

struct cache_sizes store_caches_usage(const struct store_caches *c)
{
	return (struct cache_sizes){ c->rows.bytes, c->log.bytes, c->index.bytes };
}

void cache_add(struct cache *c, struct cache_item *item)
{
	list_append(&c->items, &item->link);
	c->bytes += item->bytes;
}

void cache_remove(struct cache *c, struct cache_item *item)
{
	list_remove(&item->link);
	c->bytes -= item->bytes;
}

struct cache_item *cache_victim(struct cache *c, const struct cache_item *keep)
{
	for (unsigned spared = 0; c->bytes > c->limit; spared++) {
		struct cache_item *item = container_of(c->items.next, struct cache_item, link);

		if (item == keep && c->items.next == c->items.prev)
			break;
		if (item != keep && (!item->referenced || spared >= SECOND_CHANCES_MAX))
			return item;
		item->referenced = false;
		list_append(&c->items, list_pop(&c->items));
	}
	return NULL;
}
