/* Runs child processes on a libuv loop.
 *
 * Jobs are queued, and started from a timer callback. A running job has a struct child_process,
 * which owns the process, three pipes and a deadline timer, and outlives the job if that is
 * cancelled.
 *
 * A job normally completes once the process has exited and its output pipes have reached EOF.
 * On failure, the first error is recorded and the process is killed and reaped. The deadline
 * also covers a grandchild that keeps a pipe open. */
#include "base/os/child.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

struct child_pool {
	uv_loop_t *loop;
	uv_timer_t timer;
	struct list waiting, running;
	unsigned max_running, n_waiting, n_running;
	bool closing, closed;
};

struct child_process {
	struct child_pool *pool;
	struct child *child; /* NULL once cancelled or completed. */
	struct list link;
	uint64_t owner;
	uv_process_t process;
	uv_pipe_t in, out, err;
	uv_timer_t deadline;
	uv_write_t write;
	struct err error;      /* The first error; its code is 0 if there is none. */
	unsigned handles;      /* libuv handles that are still open. */
	unsigned open_outputs; /* Output pipes that have not reached EOF. */
	size_t stderr_len;
	int64_t code; /* Exit code. */
	int signal;   /* The signal that killed the process, or 0. */
	bool exited;
	bool ended;	   /* The job has completed and the handles are closing. */
	char chunk[65536]; /* Read buffer for both output pipes. */
};

static void start_next(struct child_pool *pool);

static void on_timer(uv_timer_t *t)
{
	start_next(t->data);
}

static void schedule_start(struct child_pool *pool)
{
	if (!pool->closing)
		uv_timer_start(&pool->timer, on_timer, 0, 0);
}

static void free_pool_if_closed(struct child_pool *pool)
{
	if (pool->closed && !pool->n_running)
		free(pool);
}

/* ---- Completion -------------------------------------------------------------------------- */

static void on_handle_closed(uv_handle_t *h)
{
	struct child_process *proc = h->data;
	struct child_pool *pool = proc->pool;

	if (--proc->handles)
		return;
	list_remove(&proc->link);
	free(proc);
	pool->n_running--;
	schedule_start(pool);
	free_pool_if_closed(pool);
}

static void record_exit_status(struct child_process *proc)
{
	struct child *c = proc->child;

	if (!proc->error.code && proc->signal == SIGXCPU)
		err_set(&proc->error, ERR_TIMEOUT, "the child process exceeded its CPU time limit");
	else if (!proc->error.code && proc->signal)
		err_set(&proc->error, ERR_CORRUPT, "the child process crashed: %s",
			strsignal(proc->signal));
	c->code = (int)proc->code;
	while (proc->stderr_len && c->stderr_text[proc->stderr_len - 1] == '\n')
		proc->stderr_len--;
	c->stderr_text[proc->stderr_len] = 0;
}

static void complete_if_finished(struct child_process *proc)
{
	struct child *c = proc->child;
	uv_handle_t *all[] = { (uv_handle_t *)&proc->process, (uv_handle_t *)&proc->in,
			       (uv_handle_t *)&proc->out, (uv_handle_t *)&proc->err,
			       (uv_handle_t *)&proc->deadline };
	unsigned i;

	if (proc->ended || !proc->exited || (proc->open_outputs && !proc->error.code && c))
		return;
	proc->ended = true;
	for (i = 0; i < sizeof all / sizeof all[0]; i++)
		if (!uv_is_closing(all[i]))
			uv_close(all[i], on_handle_closed);
	if (!c)
		return;
	record_exit_status(proc);
	proc->child = NULL;
	c->process = NULL;
	c->pool = NULL;
	if (proc->error.code)
		buf_release(&c->out);
	c->done(c, proc->error.code, &proc->error);
}

static void kill_process(struct child_process *proc)
{
	/* Cancel the pending write, because the caller may now free the input buffer. */
	if (!uv_is_closing((uv_handle_t *)&proc->in))
		uv_close((uv_handle_t *)&proc->in, on_handle_closed);
	if (!proc->exited)
		uv_process_kill(&proc->process, SIGKILL);
	complete_if_finished(proc);
}

static void on_process_exit(uv_process_t *p, int64_t code, int sig)
{
	struct child_process *proc = p->data;

	proc->exited = true;
	proc->code = code;
	proc->signal = sig;
	complete_if_finished(proc);
}

static void on_deadline(uv_timer_t *t)
{
	struct child_process *proc = t->data;

	if (!proc->error.code)
		err_set(&proc->error, ERR_TIMEOUT, "the child process timed out");
	kill_process(proc);
}

/* ---- Input and output -------------------------------------------------------------------- */

static void on_alloc(uv_handle_t *h, size_t size, uv_buf_t *b)
{
	struct child_process *proc = h->data;

	(void)size;
	*b = uv_buf_init(proc->chunk, sizeof proc->chunk);
}

static void handle_eof(struct child_process *proc, uv_stream_t *s)
{
	uv_read_stop(s);
	proc->open_outputs--;
	complete_if_finished(proc);
}

static void on_stdout(uv_stream_t *s, ssize_t n, const uv_buf_t *b)
{
	struct child_process *proc = s->data;
	struct child *c = proc->child;

	if (n < 0) {
		handle_eof(proc, s);
	} else if (c && !proc->error.code && c->out.len + (size_t)n > c->out_max) {
		err_set(&proc->error, ERR_TOO_LARGE, "the child process wrote more than %zu bytes",
			c->out_max);
		kill_process(proc);
	} else if (c && !proc->error.code) {
		buf_put(&c->out, b->base, (size_t)n);
	}
}

/* Standard error is only diagnostic, so excess output is discarded rather than treated as a
 * failure. */
static void on_stderr(uv_stream_t *s, ssize_t n, const uv_buf_t *b)
{
	struct child_process *proc = s->data;
	size_t space = CHILD_STDERR_MAX - proc->stderr_len;

	if (n < 0) {
		handle_eof(proc, s);
	} else if (proc->child) {
		space = space < (size_t)n ? space : (size_t)n;
		memcpy(proc->child->stderr_text + proc->stderr_len, b->base, space);
		proc->stderr_len += space;
	}
}

/* Write errors are ignored, because the process may exit without reading all of its input. */
static void on_written(uv_write_t *w, int status)
{
	(void)status;
	if (!uv_is_closing((uv_handle_t *)w->handle))
		uv_close((uv_handle_t *)w->handle, on_handle_closed);
}

/* ---- Starting jobs ----------------------------------------------------------------------- */

static void track_handle(struct child_process *proc, void *handle)
{
	((uv_handle_t *)handle)->data = proc;
	proc->handles++;
}

static int spawn_process(struct child_process *proc)
{
	const struct child *c = proc->child;
	char *env[] = { NULL };
	uv_stdio_container_t io[3] = {
		{ .flags = UV_CREATE_PIPE | UV_READABLE_PIPE,
		  .data.stream = (uv_stream_t *)&proc->in },
		{ .flags = UV_CREATE_PIPE | UV_WRITABLE_PIPE,
		  .data.stream = (uv_stream_t *)&proc->out },
		{ .flags = UV_CREATE_PIPE | UV_WRITABLE_PIPE,
		  .data.stream = (uv_stream_t *)&proc->err },
	};
	uv_process_options_t o = { .exit_cb = on_process_exit,
				   .file = c->argv[0],
				   .args = (char **)c->argv,
				   .env = env,
				   .cwd = "/",
				   .stdio_count = 3,
				   .stdio = io };

	if (c->fd >= 0)
		io[0] = (uv_stdio_container_t){ .flags = UV_INHERIT_FD, .data.fd = c->fd };
	if (c->out_fd)
		io[1] = (uv_stdio_container_t){ .flags = UV_INHERIT_FD, .data.fd = c->out_fd };
	return uv_spawn(proc->pool->loop, &proc->process, &o);
}

static void write_input(struct child_process *proc)
{
	const struct child *c = proc->child;
	uv_buf_t b = uv_buf_init((char *)c->in, (unsigned)c->in_len);

	if (c->fd >= 0)
		return;
	proc->write.data = proc;
	if (uv_write(&proc->write, (uv_stream_t *)&proc->in, &b, 1, on_written))
		uv_close((uv_handle_t *)&proc->in, on_handle_closed);
}

static void start_job(struct child_pool *pool, struct child *c)
{
	struct child_process *proc = xcalloc(1, sizeof *proc);
	int rv;

	proc->pool = pool;
	proc->child = c;
	proc->owner = c->owner;
	c->process = proc;
	pool->n_running++;
	list_append(&pool->running, &proc->link);
	AZ(uv_pipe_init(pool->loop, &proc->in, 0));
	AZ(uv_pipe_init(pool->loop, &proc->out, 0));
	AZ(uv_pipe_init(pool->loop, &proc->err, 0));
	AZ(uv_timer_init(pool->loop, &proc->deadline));
	rv = spawn_process(proc);
	track_handle(proc, &proc->process);
	track_handle(proc, &proc->in);
	track_handle(proc, &proc->out);
	track_handle(proc, &proc->err);
	track_handle(proc, &proc->deadline);
	if (rv) {
		proc->exited = true;
		err_errno(&proc->error, -rv, "cannot run %s", c->argv[0]);
		complete_if_finished(proc);
		return;
	}
	proc->open_outputs = c->out_fd ? 1 : 2;
	if (!c->out_fd)
		AZ(uv_read_start((uv_stream_t *)&proc->out, on_alloc, on_stdout));
	AZ(uv_read_start((uv_stream_t *)&proc->err, on_alloc, on_stderr));
	AZ(uv_timer_start(&proc->deadline, on_deadline,
			  c->timeout_ms ? c->timeout_ms : CHILD_TIMEOUT_MS, 0));
	write_input(proc);
}

static bool owner_is_running(struct child_pool *pool, uint64_t owner)
{
	LIST_FOREACH(l, &pool->running)
		if (owner && container_of(l, struct child_process, link)->owner == owner)
			return true;
	return false;
}

/* A job whose owner is busy goes to the back of the queue, behind other owners' jobs. */
static void start_next(struct child_pool *pool)
{
	unsigned n = pool->n_waiting;

	while (n-- && !pool->closing && !list_empty(&pool->waiting)) {
		struct child *c = container_of(pool->waiting.next, struct child, link);

		if (owner_is_running(pool, c->owner)) {
			list_append(&pool->waiting, list_pop(&pool->waiting));
		} else if (pool->n_running < pool->max_running) {
			list_pop(&pool->waiting);
			pool->n_waiting--;
			start_job(pool, c);
		}
	}
}

/* ---- Public interface -------------------------------------------------------------------- */

struct child_pool *child_pool_open(void *loop, unsigned max_running)
{
	struct child_pool *pool = xcalloc(1, sizeof *pool);

	AN(max_running);
	pool->loop = loop;
	pool->max_running = max_running;
	list_init(&pool->waiting);
	list_init(&pool->running);
	AZ(uv_timer_init(pool->loop, &pool->timer));
	pool->timer.data = pool;
	return pool;
}

int child_pool_run(struct child_pool *pool, struct child *c)
{
	if (pool->n_waiting == CHILD_WAIT_MAX)
		return ERR_FULL;
	AN(c->in_len <= UINT32_MAX);
	buf_init(&c->out);
	c->pool = pool;
	c->process = NULL;
	c->code = 0;
	c->stderr_text[0] = 0;
	list_append(&pool->waiting, &c->link);
	pool->n_waiting++;
	schedule_start(pool);
	return 0;
}

void child_cancel(struct child *c)
{
	struct child_process *proc = c->process;

	if (!c->pool)
		return;
	if (proc) {
		proc->child = NULL;
		kill_process(proc);
	} else {
		list_remove(&c->link);
		c->pool->n_waiting--;
	}
	c->pool = NULL;
	c->process = NULL;
	buf_release(&c->out);
}

static void on_closed(uv_handle_t *h)
{
	struct child_pool *pool = h->data;

	pool->closed = true;
	free_pool_if_closed(pool);
}

void child_pool_close(struct child_pool *pool)
{
	if (!pool)
		return;
	pool->closing = true;
	while (!list_empty(&pool->waiting))
		child_cancel(container_of(pool->waiting.next, struct child, link));
	LIST_FOREACH_SAFE(at, &pool->running) {
		struct child_process *proc = container_of(at, struct child_process, link);

		if (proc->child)
			child_cancel(proc->child);
	}
	uv_close((uv_handle_t *)&pool->timer, on_closed);
}
