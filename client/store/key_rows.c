/* A chained hash table that holds the rows of a device's key store in memory. */
#include "client/store/key_rows.h"
#include "base/alloc.h"
#include "base/crypto/hash.h"

#include <stdlib.h>
#include <string.h>

struct row {
	struct client_row r; /* must be first */
	struct row *next;
	uint8_t value[];
};

static uint64_t hash_key(uint8_t table, uint64_t id, uint32_t sub)
{
	const uint64_t key[2] = { id, (uint64_t)table << 32 | sub };

	return xxh3(key, sizeof key);
}

static bool has_key(const struct client_row *r, uint8_t table, uint64_t id, uint32_t sub)
{
	return r->table == table && r->id == id && r->sub == sub;
}

void key_rows_init(struct key_rows *r)
{
	memset(r, 0, sizeof *r);
	map_init(&r->map);
}

void key_rows_release(struct key_rows *r)
{
	MAP_FOREACH(slot, &r->map) {
		struct row *node = slot->val, *next;

		for (; node; node = next) {
			next = node->next;
			free(node);
		}
	}
	map_release(&r->map);
	r->n = r->bytes = 0;
}

const struct client_row *key_rows_get(const struct key_rows *r, uint8_t table, uint64_t id,
				      uint32_t sub)
{
	struct row *node = map_get(&r->map, hash_key(table, id, sub));

	while (node && !has_key(&node->r, table, id, sub))
		node = node->next;
	return node ? &node->r : NULL;
}

static size_t remove_row(struct key_rows *r, uint64_t h, const struct client_row *row)
{
	struct row *chain = map_get(&r->map, h), **link = &chain, *node;
	size_t n;

	while (*link && !has_key(&(*link)->r, row->table, row->id, row->sub))
		link = &(*link)->next;
	node = *link;
	if (!node)
		return 0;
	*link = node->next;
	if (chain)
		map_put(&r->map, h, chain);
	else
		map_del(&r->map, h);
	n = node->r.len;
	r->n--;
	r->bytes -= n;
	free(node);
	return n;
}

size_t key_rows_put(struct key_rows *r, const struct client_row *row)
{
	uint64_t h = hash_key(row->table, row->id, row->sub);
	struct row *node = NULL;
	size_t old_len;

	/* Copy first, because the new value may point into the old one. */
	if (row->len) {
		node = xmalloc(sizeof *node + row->len);
		node->r = *row;
		node->r.value = node->value;
		memcpy(node->value, row->value, row->len);
	}
	old_len = remove_row(r, h, row);
	if (node) {
		node->next = map_get(&r->map, h);
		map_put(&r->map, h, node);
		r->n++;
		r->bytes += node->r.len;
	}
	return old_len;
}

void key_rows_each(const struct key_rows *r, void (*row)(void *arg, const struct client_row *r),
		   void *arg)
{
	MAP_FOREACH(slot, &r->map)
		for (const struct row *node = slot->val; node; node = node->next)
			row(arg, &node->r);
}
