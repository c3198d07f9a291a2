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

#endif
