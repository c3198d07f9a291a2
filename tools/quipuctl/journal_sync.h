/* Blocking journal writes, for commands that modify the data directory of a stopped node. */
#ifndef QUIPU_TOOLS_QUIPUCTL_JOURNAL_SYNC_H
#define QUIPU_TOOLS_QUIPUCTL_JOURNAL_SYNC_H

#include "log/journal/journal.h"

#include <uv.h>

struct journal_sync {
	uv_loop_t *loop;
	struct journal *journal;
	const int *failed; /* the journal's fatal-error callback sets this to nonzero */
	unsigned waiting;  /* submitted requests that have not completed */
};

/* Queues a request, overwriting its `cb` and `arg`. The request must stay valid until
 * journal_sync_wait() returns. Returns the result of journal_submit(). */
int journal_sync_submit(struct journal_sync *p, struct journal_req *q);

/* Runs the event loop until all requests and the journal's trailing empty batch are durable, or
 * until *failed is nonzero. */
void journal_sync_wait(struct journal_sync *p);

#endif
