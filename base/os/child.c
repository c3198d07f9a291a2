/* One run is a process, three pipes and a timer, which outlive a cancelled job.
 *
 *   - children_run puts a job behind the others; the timer starts it
 *   - the job has ended when the process has, and both its outputs are read to their end
 *   - what goes wrong is kept (the first thing counts), the process is killed, and its
 *     end ends the run, so that no zombie is left
 *   - a process of its own that holds a pipe open cannot hold us: time ends that too */
#include "base/os/child.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

struct children {
	uv_loop_t *loop;
	uv_timer_t timer;
	struct list waiting, runs;
	unsigned at_once, n_waiting, n_runs;
	bool closing, closed;
};

struct run {
	struct children *of;
	struct child *child; /* NULL: cancelled */
	struct list link;
	uint64_t owner;
	uv_process_t process;
	uv_pipe_t in, out, err;
	uv_timer_t deadline;
	uv_write_t write;
	struct err why;	  /* code 0: nothing went wrong */
	unsigned handles; /* not closed yet */
	unsigned reading; /* of out and err, those not at their end */
	size_t said;
	int64_t code;
	int signal;
	bool exited, ended;
	char chunk[65536];
};

static void start_next(struct children *cs);

static void on_timer(uv_timer_t *t)
{
	start_next(t->data);
}

static void wake(struct children *cs)
{
	if (!cs->closing)
		uv_timer_start(&cs->timer, on_timer, 0, 0);
}

static void free_if_over(struct children *cs)
{
	if (cs->closed && !cs->n_runs)
		free(cs);
}

/* ---- the end of a run ----------------------------------------------------------- */

static void on_handle_closed(uv_handle_t *h)
{
	struct run *r = h->data;
	struct children *cs = r->of;

	if (--r->handles)
		return;
	list_remove(&r->link);
	free(r);
	cs->n_runs--;
	wake(cs);
	free_if_over(cs);
}

static void judge(struct run *r)
{
	struct child *c = r->child;

	if (!r->why.code && r->signal == SIGXCPU)
		err_set(&r->why, ERR_TIMEOUT, "it took too much work");
	else if (!r->why.code && r->signal)
		err_set(&r->why, ERR_DAMAGED, "it crashed: %s", strsignal(r->signal));
	c->code = (int)r->code;
	while (r->said && c->said[r->said - 1] == '\n')
		r->said--;
	c->said[r->said] = 0;
}

static void end_if_over(struct run *r)
{
	struct child *c = r->child;
	uv_handle_t *all[] = { (uv_handle_t *)&r->process, (uv_handle_t *)&r->in,
			       (uv_handle_t *)&r->out, (uv_handle_t *)&r->err,
			       (uv_handle_t *)&r->deadline };
	unsigned i;

	if (r->ended || !r->exited || (r->reading && !r->why.code && c))
		return;
	r->ended = true;
	for (i = 0; i < sizeof all / sizeof all[0]; i++)
		if (!uv_is_closing(all[i]))
			uv_close(all[i], on_handle_closed);
	if (!c)
		return;
	judge(r);
	r->child = NULL;
	c->run = NULL;
	c->of = NULL;
	if (r->why.code)
		buf_release(&c->out);
	c->done(c, r->why.code, &r->why);
}

static void stop(struct run *r)
{
	/* What it has not read yet is the caller's, who may free it now. */
	if (!uv_is_closing((uv_handle_t *)&r->in))
		uv_close((uv_handle_t *)&r->in, on_handle_closed);
	if (!r->exited)
		uv_process_kill(&r->process, SIGKILL);
	end_if_over(r);
}

static void on_exit_of(uv_process_t *p, int64_t code, int sig)
{
	struct run *r = p->data;

	r->exited = true;
	r->code = code;
	r->signal = sig;
	end_if_over(r);
}

static void on_deadline(uv_timer_t *t)
{
	struct run *r = t->data;

	if (!r->why.code)
		err_set(&r->why, ERR_TIMEOUT, "it was not ready in time");
	stop(r);
}

/* ---- what goes in and comes out ---------------------------------------------------- */

static void on_room(uv_handle_t *h, size_t size, uv_buf_t *b)
{
	struct run *r = h->data;

	(void)size;
	*b = uv_buf_init(r->chunk, sizeof r->chunk);
}

static void at_end(struct run *r, uv_stream_t *s)
{
	uv_read_stop(s);
	r->reading--;
	end_if_over(r);
}

static void on_out(uv_stream_t *s, ssize_t n, const uv_buf_t *b)
{
	struct run *r = s->data;
	struct child *c = r->child;

	if (n < 0) {
		at_end(r, s);
	} else if (c && !r->why.code && c->out.len + (size_t)n > c->out_max) {
		err_set(&r->why, ERR_TOO_LARGE, "it answered more than %zu bytes", c->out_max);
		stop(r);
	} else if (c && !r->why.code) {
		buf_put(&c->out, b->base, (size_t)n);
	}
}

/* What is too much is read and dropped: it is for people. */
static void on_err(uv_stream_t *s, ssize_t n, const uv_buf_t *b)
{
	struct run *r = s->data;
	size_t room = CHILD_SAID_MAX - r->said;

	if (n < 0) {
		at_end(r, s);
	} else if (r->child) {
		room = room < (size_t)n ? room : (size_t)n;
		memcpy(r->child->said + r->said, b->base, room);
		r->said += room;
	}
}

/* It may end without reading all of it: no matter, its answer counts. */
static void on_written(uv_write_t *w, int status)
{
	(void)status;
	if (!uv_is_closing((uv_handle_t *)w->handle))
		uv_close((uv_handle_t *)w->handle, on_handle_closed);
}

/* ---- the start ----------------------------------------------------------------------- */

static void add(struct run *r, void *handle)
{
	((uv_handle_t *)handle)->data = r;
	r->handles++;
}

static int spawn(struct run *r)
{
	const struct child *c = r->child;
	char *env[] = { NULL };
	uv_stdio_container_t io[3] = {
		{ .flags = UV_CREATE_PIPE | UV_READABLE_PIPE,
		  .data.stream = (uv_stream_t *)&r->in },
		{ .flags = UV_CREATE_PIPE | UV_WRITABLE_PIPE,
		  .data.stream = (uv_stream_t *)&r->out },
		{ .flags = UV_CREATE_PIPE | UV_WRITABLE_PIPE,
		  .data.stream = (uv_stream_t *)&r->err },
	};
	uv_process_options_t o = { .exit_cb = on_exit_of,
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
	return uv_spawn(r->of->loop, &r->process, &o);
}

static void feed(struct run *r)
{
	const struct child *c = r->child;
	uv_buf_t b = uv_buf_init((char *)c->in, (unsigned)c->in_len);

	if (c->fd >= 0)
		return;
	r->write.data = r;
	if (uv_write(&r->write, (uv_stream_t *)&r->in, &b, 1, on_written))
		uv_close((uv_handle_t *)&r->in, on_handle_closed);
}

static void start(struct children *cs, struct child *c)
{
	struct run *r = xcalloc(1, sizeof *r);
	int rv;

	r->of = cs;
	r->child = c;
	r->owner = c->owner;
	c->run = r;
	cs->n_runs++;
	list_append(&cs->runs, &r->link);
	AZ(uv_pipe_init(cs->loop, &r->in, 0));
	AZ(uv_pipe_init(cs->loop, &r->out, 0));
	AZ(uv_pipe_init(cs->loop, &r->err, 0));
	AZ(uv_timer_init(cs->loop, &r->deadline));
	rv = spawn(r);
	add(r, &r->process);
	add(r, &r->in);
	add(r, &r->out);
	add(r, &r->err);
	add(r, &r->deadline);
	if (rv) {
		r->exited = true;
		err_errno(&r->why, -rv, "%s", c->argv[0]);
		end_if_over(r);
		return;
	}
	r->reading = c->out_fd ? 1 : 2;
	if (!c->out_fd)
		AZ(uv_read_start((uv_stream_t *)&r->out, on_room, on_out));
	AZ(uv_read_start((uv_stream_t *)&r->err, on_room, on_err));
	AZ(uv_timer_start(&r->deadline, on_deadline,
			  c->timeout_ms ? c->timeout_ms : CHILD_TIMEOUT_MS, 0));
	feed(r);
}

static bool owner_is_running(struct children *cs, uint64_t owner)
{
	LIST_FOREACH(l, &cs->runs)
		if (owner && container_of(l, struct run, link)->owner == owner)
			return true;
	return false;
}

/* A job whose owner is busy goes to the back of the queue, behind other owners' jobs. */
static void start_next(struct children *cs)
{
	unsigned n = cs->n_waiting;

	while (n-- && !cs->closing && !list_empty(&cs->waiting)) {
		struct child *c = container_of(cs->waiting.next, struct child, link);

		if (owner_is_running(cs, c->owner)) {
			list_append(&cs->waiting, list_pop(&cs->waiting));
		} else if (cs->n_runs < cs->at_once) {
			list_pop(&cs->waiting);
			cs->n_waiting--;
			start(cs, c);
		}
	}
}

/* ---- for callers ------------------------------------------------------------------------ */

struct children *children_open(void *loop, unsigned at_once)
{
	struct children *cs = xcalloc(1, sizeof *cs);

	AN(at_once);
	cs->loop = loop;
	cs->at_once = at_once;
	list_init(&cs->waiting);
	list_init(&cs->runs);
	AZ(uv_timer_init(cs->loop, &cs->timer));
	cs->timer.data = cs;
	return cs;
}

int children_run(struct children *cs, struct child *c)
{
	if (cs->n_waiting == CHILD_WAIT_MAX)
		return ERR_FULL;
	AN(c->in_len <= UINT32_MAX);
	buf_init(&c->out);
	c->of = cs;
	c->run = NULL;
	c->code = 0;
	c->said[0] = 0;
	list_append(&cs->waiting, &c->link);
	cs->n_waiting++;
	wake(cs);
	return 0;
}

void child_cancel(struct child *c)
{
	struct run *r = c->run;

	if (!c->of)
		return;
	if (r) {
		r->child = NULL;
		stop(r);
	} else {
		list_remove(&c->link);
		c->of->n_waiting--;
	}
	c->of = NULL;
	c->run = NULL;
	buf_release(&c->out);
}

static void on_closed(uv_handle_t *h)
{
	struct children *cs = h->data;

	cs->closed = true;
	free_if_over(cs);
}

void children_close(struct children *cs)
{
	if (!cs)
		return;
	cs->closing = true;
	while (!list_empty(&cs->waiting))
		child_cancel(container_of(cs->waiting.next, struct child, link));
	LIST_FOREACH_SAFE(at, &cs->runs) {
		struct run *r = container_of(at, struct run, link);

		if (r->child)
			child_cancel(r->child);
	}
	uv_close((uv_handle_t *)&cs->timer, on_closed);
}
