/* Rows of a key store in memory, by table, id and sub; values as they are (sealed). */
#ifndef QUIPU_CLIENT_STORE_KEY_ROWS_H
#define QUIPU_CLIENT_STORE_KEY_ROWS_H

#include "base/map.h"
#include "client/store/store.h"

struct keyrows {
	struct map map; /* hash of the key -> chain of struct row */
	size_t n, bytes;
};

void keyrows_init(struct keyrows *r);
void keyrows_release(struct keyrows *r);
/* Copies the value; an empty one removes the row.  Bytes of the value that it took the
 * place of. */
size_t keyrows_put(struct keyrows *r, const struct client_row *row);
/* Borrowed until the row is put again; NULL: none. */
const struct client_row *keyrows_get(const struct keyrows *r, uint8_t table, uint64_t id,
				     uint32_t sub);
/* In no order.  `row` must not put. */
void keyrows_each(const struct keyrows *r, void (*row)(void *arg, const struct client_row *r),
		  void *arg);

#endif
