/* Iterates over the timeline for the terminal client, a page at a time to bound memory use. */
#ifndef QUIPU_TOOLS_QUIPU_APP_MESSAGES_H
#define QUIPU_TOOLS_QUIPU_APP_MESSAGES_H

#include "base/buf.h"
#include "client/quipu_attachments.h"
#include "tools/quipu/app/app.h"

/* Set `query` and zero the rest. The iteration runs from the newest message to the oldest, or the
 * other way with QUIPU_QUERY_OLDEST. */
struct messages {
	struct quipu_query query;
	struct quipu_page *page;
	size_t used; /* messages of `page` that have been returned */
	int status;
	struct quipu_uploads *uploads; /* those that have not been returned yet */
	uint64_t upload;	       /* the upload of the message that was returned last, or 0 */
};

/* Returns the next message, which is valid until the next call, or NULL at the end or on error. */
const struct quipu_message *messages_next(struct app *a, struct messages *it);

/* Like messages_next() from the newest, but includes the messages that wait for an upload. */
const struct quipu_message *messages_next_with_uploads(struct app *a, struct messages *it);

/* Releases the iterator, and returns APP_FAILED if a page could not be read. */
int messages_end(struct messages *it);

/* Returns true if the message's `mid` in hex starts with `prefix`, or if that is NULL. */
bool messages_id_matches(const struct quipu_message *m, const char *prefix);

/* Prints the newest `count` messages that match `query`, or all if `count` is 0, oldest first.
 * With `since_ms` in the query, it prints the first `count` instead.
 * Appends their IDs to `printed`, unless that is NULL. */
int messages_print(struct app *a, struct quipu_query query, uint64_t count, struct buf *printed);

#endif
