/* Requests to a journal of a server that is stopped, until they are on the disk. */
#ifndef QUIPU_TOOLS_QUIPUCTL_JOURNAL_SYNC_H
#define QUIPU_TOOLS_QUIPUCTL_JOURNAL_SYNC_H

#include "log/journal/journal.h"

#include <uv.h>

struct pump {
	uv_loop_t *loop;
	struct journal *journal;
	const int *failed; /* set by the journal's fatal callback: it ends */
	unsigned waiting;  /* requests without their callback */
};

/* The request stays put until pump_run() is over; its cb and arg are the pump's. */
int pump_submit(struct pump *p, struct journal_req *q);
/* Until all is written, and the empty group behind it, or it has failed. */
void pump_run(struct pump *p);

#endif
