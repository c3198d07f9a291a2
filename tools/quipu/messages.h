/* Iterates over the timeline one page at a time, so that memory use does not depend on its size. */
#ifndef QUIPU_TOOLS_QUIPU_MESSAGES_H
#define QUIPU_TOOLS_QUIPU_MESSAGES_H

#include "tools/quipu/app.h"

/* Set `query` and zero the rest. The iteration runs from the newest message to the oldest, or the
 * other way with QUIPU_QUERY_OLDEST. */
struct messages {
	struct quipu_query query;
	struct quipu_page *page;
	size_t used; /* messages of `page` that have been returned */
	int status;
};

/* Returns the next message, which is valid until the next call, or NULL at the end or on error. */
const struct quipu_message *messages_next(struct app *a, struct messages *it);

/* Releases the iterator, and returns APP_FAILED if a page could not be read. */
int messages_end(struct messages *it);

/* Prints the newest `count` messages that match `query`, or all if `count` is 0, oldest first. */
int messages_print(struct app *a, struct quipu_query query, uint64_t count);

#endif
