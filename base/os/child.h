/* A pool that runs each job in a new child process. Untrusted files are parsed this way, so
 * that a crash, hang or exploit affects only one job.
 *
 * A child has an empty environment, "/" as its working directory, and limits on its run time
 * and output size. Jobs start in FIFO order, except that jobs with the same `owner`, such as
 * one account, run one at a time. The calling program must ignore SIGPIPE, and use a pool only
 * from its event loop. */
#ifndef QUIPU_BASE_OS_CHILD_H
#define QUIPU_BASE_OS_CHILD_H

#include "base/buf.h"
#include "base/err.h"
#include "base/list.h"

#include <stdint.h>

#define CHILD_WAIT_MAX 256   /* Maximum number of queued jobs. */
#define CHILD_STDERR_MAX 400 /* Bytes of standard error that are kept. */
#define CHILD_TIMEOUT_MS 30000

struct child_pool;

struct child {
	/* Set by the caller. Pointers must stay valid until done() or child_cancel(). */
	const char *const *argv; /* NULL-terminated; argv[0] is the program's path. */
	int fd;			 /* Standard input, read from its current position, or -1. */
	const void *in;		 /* Bytes for standard input when fd is -1. */
	size_t in_len;
	int out_fd;	     /* Standard output, or 0 to capture it in `out`. */
	size_t out_max;	     /* Maximum size of `out`, in bytes. */
	uint32_t timeout_ms; /* Measured from process start; 0 means CHILD_TIMEOUT_MS. */
	uint64_t owner;	     /* Jobs with the same non-zero owner run one at a time. */
	/* `status` is 0 if the process exited, whatever its exit code. Otherwise it is
	 * ERR_TIMEOUT, ERR_TOO_LARGE (output exceeded out_max), ERR_CORRUPT (killed by a
	 * signal), or a spawn error such as ERR_NOT_FOUND. */
	void (*done)(struct child *c, int status, const struct err *e);
	void *arg;
	/* Results, valid in done(). */
	struct buf out;				/* If status is 0, the caller must release it. */
	int code;				/* Exit code. */
	char stderr_text[CHILD_STDERR_MAX + 1]; /* Trailing newlines are removed. */
	/* Private to child.c. */
	struct list link;
	struct child_pool *pool;
	struct child_process *process;
};

/* Creates a pool on `loop` (a uv_loop_t) that runs up to max_running processes, which must be
 * at least 1. */
struct child_pool *child_pool_open(void *loop, unsigned max_running);

/* Queues a job. c->done() is called once, never from inside this call. Returns 0, or ERR_FULL
 * without a callback if CHILD_WAIT_MAX jobs are queued. */
int child_pool_run(struct child_pool *pool, struct child *c);

/* Dequeues or kills a job without calling done(). Does nothing if the job has completed. */
void child_cancel(struct child *c);

/* Cancels all jobs. The pool is freed during later loop iterations. Accepts NULL. */
void child_pool_close(struct child_pool *pool);

#endif
