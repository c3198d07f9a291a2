/* An in-memory copy of the key store: a hash table of rows keyed by (table, id, sub). The
 * values stay encrypted. */
#ifndef QUIPU_CLIENT_STORE_KEY_ROWS_H
#define QUIPU_CLIENT_STORE_KEY_ROWS_H

#include "base/map.h"
#include "client/store/store.h"

struct key_rows {
	struct map map; /* key hash -> linked list of rows */
	size_t n, bytes;
};

void key_rows_init(struct key_rows *r);
void key_rows_release(struct key_rows *r);

/* Inserts or replaces a row, copying its value. An empty value deletes the row. Returns the
 * size of the previous value, or 0. */
size_t key_rows_put(struct key_rows *r, const struct client_row *row);

/* Returns a row, which is valid until it is replaced, or NULL. */
const struct client_row *key_rows_get(const struct key_rows *r, uint8_t table, uint64_t id,
				      uint32_t sub);

/* Calls `row` for every row, in unspecified order. The callback must not modify the table. */
void key_rows_each(const struct key_rows *r, void (*row)(void *arg, const struct client_row *r),
		   void *arg);

#endif
