#include "client/store/key_rows.h"
#include "base/alloc.h"
#include "base/crypto/hash.h"

#include <stdlib.h>
#include <string.h>

struct row {
	struct client_row r; /* first */
	struct row *next;
	uint8_t value[];
};

static uint64_t hash(uint8_t table, uint64_t id, uint32_t sub)
{
	const uint64_t key[2] = { id, (uint64_t)table << 32 | sub };

	return xxh3(key, sizeof key);
}

static bool same(const struct client_row *r, uint8_t table, uint64_t id, uint32_t sub)
{
	return r->table == table && r->id == id && r->sub == sub;
}

void keyrows_init(struct keyrows *r)
{
	memset(r, 0, sizeof *r);
	map_init(&r->map);
}

void keyrows_release(struct keyrows *r)
{
	MAP_FOREACH(slot, &r->map) {
		struct row *x = slot->val, *next;

		for (; x; x = next) {
			next = x->next;
			free(x);
		}
	}
	map_release(&r->map);
	r->n = r->bytes = 0;
}

const struct client_row *keyrows_get(const struct keyrows *r, uint8_t table, uint64_t id,
				     uint32_t sub)
{
	struct row *x = map_get(&r->map, hash(table, id, sub));

	while (x && !same(&x->r, table, id, sub))
		x = x->next;
	return x ? &x->r : NULL;
}

static size_t take_out(struct keyrows *r, uint64_t h, const struct client_row *row)
{
	struct row *chain = map_get(&r->map, h), **at = &chain, *x;
	size_t n;

	while (*at && !same(&(*at)->r, row->table, row->id, row->sub))
		at = &(*at)->next;
	x = *at;
	if (!x)
		return 0;
	*at = x->next;
	if (chain)
		map_put(&r->map, h, chain);
	else
		map_del(&r->map, h);
	n = x->r.len;
	r->n--;
	r->bytes -= n;
	free(x);
	return n;
}

size_t keyrows_put(struct keyrows *r, const struct client_row *row)
{
	uint64_t h = hash(row->table, row->id, row->sub);
	struct row *x = NULL;
	size_t old;

	/* The new value may be a part of the old one. */
	if (row->len) {
		x = xmalloc(sizeof *x + row->len);
		x->r = *row;
		x->r.value = x->value;
		memcpy(x->value, row->value, row->len);
	}
	old = take_out(r, h, row);
	if (x) {
		x->next = map_get(&r->map, h);
		map_put(&r->map, h, x);
		r->n++;
		r->bytes += x->r.len;
	}
	return old;
}

void keyrows_each(const struct keyrows *r, void (*row)(void *arg, const struct client_row *r),
		  void *arg)
{
	MAP_FOREACH(slot, &r->map)
		for (const struct row *x = slot->val; x; x = x->next)
			row(arg, &x->r);
}
