/* Blocking journal writes, for quipuctl commands that modify a stopped node's data directory. */
#ifndef QUIPU_TOOLS_QUIPUCTL_BACKUP_JOURNAL_SYNC_H
#define QUIPU_TOOLS_QUIPUCTL_BACKUP_JOURNAL_SYNC_H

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
int journal_sync_submit(struct journal_sync *writer, struct journal_req *q);

/* Runs the event loop until all requests are durable and the journal is idle, which includes
 * writing the empty batch that follows its last write. Returns early if *failed becomes nonzero. */
void journal_sync_wait(struct journal_sync *writer);

#endif
