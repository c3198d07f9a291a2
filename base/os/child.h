/* Programs that do one job each and end.  What strangers sent is read by them, so that a
 * crash, a hang or a burglar costs that one job.
 *
 *	children_run(cs, c)  -> c->done(c, ...), once, later, never inside the call
 *	child_cancel(c)         killed; no callback any more
 *
 * A child has an empty environment, "/" as its folder, and an end: of its time and of
 * what it may say.  More than `at_once` of them wait for each other, first come, first
 * served, except that jobs with an `owner` take turns.
 * SIGPIPE is ignored by programs that have children. */
#ifndef QUIPU_BASE_OS_CHILD_H
#define QUIPU_BASE_OS_CHILD_H

#include "base/buf.h"
#include "base/err.h"
#include "base/list.h"

#include <stdint.h>

#define CHILD_WAIT_MAX 256
#define CHILD_SAID_MAX 400 /* of its standard error */
#define CHILD_TIMEOUT_MS 30000

struct children;

struct child {
	/* The caller's, borrowed until done() or child_cancel() */
	const char *const *argv; /* argv[0] is the program's path; ends with NULL */
	int fd;			 /* its input: a file, read from where it stands ... */
	const void *in;		 /* ... or, where fd is -1, these bytes */
	size_t in_len;
	int out_fd;	     /* its output goes into this file; 0: into `out` */
	size_t out_max;	     /* bytes that `out` may have */
	uint32_t timeout_ms; /* from its start; CHILD_TIMEOUT_MS where 0 */
	uint64_t owner;	     /* owners take turns, with one job at a time each; 0: none */
	/* status 0: it ran to its end, whatever it says of that in `code`.  Else
	 * ERR_TIMEOUT, ERR_TOO_LARGE (it said more than out_max), ERR_DAMAGED (it crashed
	 * or was killed), ERR_NOT_FOUND and others: it did not start. */
	void (*done)(struct child *c, int status, const struct err *e);
	void *arg;
	/* There in done() */
	struct buf out;		       /* the caller's to release, when the status is 0 */
	int code;		       /* exit status */
	char said[CHILD_SAID_MAX + 1]; /* its standard error, without the last newline */
	/* child.c's */
	struct list link;
	struct children *of;
	struct run *run;
};

/* `loop`: uv_loop_t. */
struct children *children_open(void *loop, unsigned at_once);
/* ERR_FULL: CHILD_WAIT_MAX wait; no callback then. */
int children_run(struct children *cs, struct child *c);
void child_cancel(struct child *c);
/* All are killed, without a callback.  Handles end in the loop's next turns. */
void children_close(struct children *cs);

#endif
