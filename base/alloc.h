/* Memory allocation that never returns NULL. Release the results with free().
 *
 * The process aborts when memory is exhausted. All acknowledged data is in the journal, so a
 * restart is safer than unwinding a partial operation (decision 0002 in docs/decisions/). Callers
 * must check untrusted sizes against a limit before allocating. */
#ifndef QUIPU_BASE_ALLOC_H
#define QUIPU_BASE_ALLOC_H

#include <stddef.h>

void *xmalloc(size_t n);
void *xcalloc(size_t n, size_t size);
void *xrealloc(void *p, size_t n);
char *xstrdup(const char *s);
char *xasprintf(const char *fmt, ...) __attribute__((format(printf, 1, 2)));

/* Makes room for one more element in the heap array `items`, which holds `n` of `cap` elements.
 * The capacity starts at `first_cap` and then doubles. The array may move, and the old memory is
 * not wiped. `items` and `cap` are assigned to, and evaluated more than once. */
#define ARRAY_MAKE_ROOM(items, n, cap, first_cap)                           \
	do {                                                                \
		if ((n) == (cap)) {                                         \
			(cap) = (cap) ? 2 * (cap) : (first_cap);            \
			(items) = xrealloc(items, (cap) * sizeof *(items)); \
		}                                                           \
	} while (0)

#endif
