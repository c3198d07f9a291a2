/* The transport of the admin server: accepts connections, splits their input into lines, and
 * writes the responses in request order. commands.c executes the requests. */
#include "gateway/admin/admin.h"
#include "base/alloc.h"
#include "base/os/unix_socket.h"
#include "base/assert.h"
#include "base/logf.h"
#include "gateway/admin/admin_impl.h"

#include <errno.h>
#include <pwd.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <uv.h>

struct admin {
	const struct admin_env *env;
	uv_pipe_t listener;
	char *path;
	struct list conns;
	unsigned n_conns;
	/* The user of this process, looked up at startup because a lookup can block. */
	struct admin_actor owner;
};

struct admin_conn {
	struct list link;
	struct admin *admin;
	struct admin_actor actor;
	struct admin_session session;
	uv_pipe_t pipe;
	struct buf in;	  /* input that has not been parsed yet */
	struct list reqs; /* in request order */
	unsigned n_reqs, n_writes;
	bool reading, input_ended, closing;
	char chunk[ADMIN_LINE_MAX];
};

struct response_write {
	uv_write_t req;
	struct admin_conn *conn;
	char *bytes;
};

/* ---- Responses --------------------------------------------------------------------------- */

static void close_connection(struct admin_conn *c);
static void read_more(struct admin_conn *c);

static void req_free(struct admin_req *r)
{
	if (r->call)
		router_cancel(r->env->router, r->call);
	if (r->cleanup)
		r->cleanup(r);
	operator_log_release(r);
	list_remove(&r->link);
	r->conn->n_reqs--;
	json_decref(r->in);
	free(r->out);
	free(r);
}

static void on_written(uv_write_t *req, int status)
{
	struct response_write *w = (struct response_write *)(void *)req;
	struct admin_conn *c = w->conn;

	c->n_writes--;
	free(w->bytes);
	free(w);
	if (c->closing)
		return;
	if (status < 0 || (c->input_ended && !c->n_writes && !c->n_reqs))
		close_connection(c);
	else
		read_more(c);
}

/* Writes the completed responses at the head of the request queue. */
static void flush_responses(struct admin_conn *c)
{
	while (!list_empty(&c->reqs)) {
		struct admin_req *r = container_of(c->reqs.next, struct admin_req, link);
		struct response_write *w;
		uv_buf_t b;

		if (!r->out)
			break;
		w = xcalloc(1, sizeof *w);
		w->conn = c;
		w->bytes = r->out;
		b = uv_buf_init(r->out, (unsigned)r->out_len);
		r->out = NULL;
		req_free(r);
		c->n_writes++;
		if (uv_write(&w->req, (uv_stream_t *)&c->pipe, &b, 1, on_written)) {
			c->n_writes--;
			free(w->bytes);
			free(w);
			close_connection(c);
			return;
		}
	}
}

static void complete_request(struct admin_req *r, json_t *o)
{
	char *text = json_dumps(o, JSON_COMPACT);

	AN(text && !r->out);
	if (!json_is_true(json_object_get(o, "ok")))
		operator_log_failure(r, json_string_value(json_object_get(o, "error")));
	json_decref(o);
	r->out_len = strlen(text) + 1;
	r->out = xmalloc(r->out_len);
	memcpy(r->out, text, r->out_len - 1);
	r->out[r->out_len - 1] = '\n';
	free(text);
	if (!r->conn->closing)
		flush_responses(r->conn);
}

void admin_ok(struct admin_req *r, json_t *fields)
{
	json_t *o = json_pack("{s:b}", "ok", 1);

	AN(o);
	if (fields) {
		AZ(json_object_update(o, fields));
		json_decref(fields);
	}
	complete_request(r, o);
}

void admin_ok_encoded(struct admin_req *r, struct buf *line)
{
	AZ(r->out);
	r->out = (char *)buf_take(line, &r->out_len);
	if (!r->conn->closing)
		flush_responses(r->conn);
}

unsigned admin_backlog(const struct admin_req *r)
{
	return r->conn->n_reqs + r->conn->n_writes;
}

void admin_fail(struct admin_req *r, const char *error, const char *fmt, ...)
{
	char text[ERR_MSG_MAX];
	va_list ap;
	json_t *o;

	va_start(ap, fmt);
	vsnprintf(text, sizeof text, fmt, ap);
	va_end(ap);
	o = json_pack("{s:b,s:s,s:s}", "ok", 0, "error", error, "detail", text);
	if (!o) /* the text is not valid UTF-8, possibly because it was truncated */
		o = json_pack("{s:b,s:s,s:s}", "ok", 0, "error", error, "detail",
			      "(invalid UTF-8)");
	complete_request(r, o);
}

void admin_fail_retryable(struct admin_req *r, const char *error, unsigned retry_ms,
			  const char *detail)
{
	complete_request(r,
			 json_pack("{s:b,s:s,s:o,s:I}", "ok", 0, "error", error, "detail",
				   json_sprintf("%s; try again in %u s", detail, retry_ms / 1000),
				   "retry_ms", (json_int_t)retry_ms));
}

/* ---- Requests ---------------------------------------------------------------------------- */

static struct admin_req *req_new(struct admin_conn *c)
{
	struct admin_req *r = xcalloc(1, sizeof *r);

	r->conn = c;
	r->session = &c->session;
	r->env = c->admin->env;
	r->actor = &c->actor;
	list_append(&c->reqs, &r->link);
	c->n_reqs++;
	return r;
}

static void handle_line(struct admin_conn *c, const char *p, size_t n)
{
	struct admin_req *r = req_new(c);
	json_error_t parse_error;

	r->in = json_loadb(p, n, JSON_REJECT_DUPLICATES, &parse_error);
	if (!r->in)
		admin_fail(r, "bad-request", "cannot parse the request as JSON: %s",
			   parse_error.text);
	else if (!json_is_object(r->in))
		admin_fail(r, "bad-request", "the request is not a JSON object");
	else
		admin_dispatch(r);
}

/* Counts unsent responses too, so a client that does not read cannot make the queue grow. */
static bool pipeline_is_full(const struct admin_conn *c)
{
	return c->n_reqs + c->n_writes >= ADMIN_PIPELINE_MAX;
}

static void handle_lines(struct admin_conn *c)
{
	size_t at = 0;

	while (!c->closing && !c->input_ended && !pipeline_is_full(c)) {
		const char *p = (const char *)c->in.data + at;
		const char *nl = c->in.len > at ? memchr(p, '\n', c->in.len - at) : NULL;

		if ((nl ? (size_t)(nl - p) : c->in.len - at) > ADMIN_LINE_MAX) {
			c->input_ended = true;
			admin_fail(req_new(c), "bad-request",
				   "the request is longer than the limit of %d bytes",
				   ADMIN_LINE_MAX);
			break;
		}
		if (!nl)
			break;
		at += (size_t)(nl - p) + 1;
		handle_line(c, p, (size_t)(nl - p));
	}
	if (!c->closing)
		buf_consume(&c->in, at);
}

static void on_alloc(uv_handle_t *h, size_t suggested, uv_buf_t *b)
{
	struct admin_conn *c = h->data;

	(void)suggested;
	*b = uv_buf_init(c->chunk, sizeof c->chunk);
}

static void stop_reading(struct admin_conn *c)
{
	if (c->reading)
		uv_read_stop((uv_stream_t *)&c->pipe);
	c->reading = false;
}

static void on_read(uv_stream_t *s, ssize_t n, const uv_buf_t *b)
{
	struct admin_conn *c = s->data;

	if (n < 0) {
		/* A client that has only shut down its sending side still receives its
		 * responses. */
		c->input_ended = true;
		stop_reading(c);
		if (n != UV_EOF || (!c->n_reqs && !c->n_writes))
			close_connection(c);
		return;
	}
	buf_put(&c->in, b->base, (size_t)n);
	read_more(c);
}

/* Executes the buffered lines, then reads from the socket unless the pipeline is full. */
static void read_more(struct admin_conn *c)
{
	handle_lines(c);
	if (c->closing)
		return;
	if (c->input_ended || pipeline_is_full(c)) {
		stop_reading(c);
	} else if (!c->reading) {
		c->reading = true;
		uv_read_start((uv_stream_t *)&c->pipe, on_alloc, on_read);
	}
}

/* ---- Connections ------------------------------------------------------------------------- */

static void on_conn_closed(uv_handle_t *h)
{
	struct admin_conn *c = h->data;

	buf_release(&c->in);
	free(c);
}

static void close_connection(struct admin_conn *c)
{
	struct list *l;

	if (c->closing)
		return;
	c->closing = true;
	while ((l = list_pop(&c->reqs)))
		req_free(container_of(l, struct admin_req, link));
	list_remove(&c->link);
	c->admin->n_conns--;
	uv_close((uv_handle_t *)&c->pipe, on_conn_closed);
}

static void set_actor(struct admin_actor *actor, uint32_t uid, const char *name)
{
	json_t *valid_utf8 = name && strlen(name) < sizeof actor->name ? json_string(name) : NULL;

	actor->uid = uid;
	if (valid_utf8)
		snprintf(actor->name, sizeof actor->name, "%s", name);
	else
		snprintf(actor->name, sizeof actor->name, "%u", uid);
	json_decref(valid_utf8);
}

/* The socket's mode normally admits only its owner and root. */
static bool identify_peer(struct admin_conn *c)
{
	struct ucred peer;
	socklen_t len = sizeof peer;
	uv_os_fd_t fd;

	if (uv_fileno((uv_handle_t *)&c->pipe, &fd) ||
	    getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &len))
		return false;
	if (peer.uid == c->admin->owner.uid)
		c->actor = c->admin->owner;
	else
		set_actor(&c->actor, peer.uid, peer.uid ? NULL : "root");
	return true;
}

static void on_connection(uv_stream_t *s, int status)
{
	struct admin *a = s->data;
	struct admin_conn *c;

	if (status < 0)
		return;
	c = xcalloc(1, sizeof *c);
	c->admin = a;
	list_init(&c->reqs);
	AZ(uv_pipe_init(a->env->loop, &c->pipe, 0));
	c->pipe.data = c;
	list_append(&a->conns, &c->link);
	a->n_conns++;
	if (uv_accept(s, (uv_stream_t *)&c->pipe) || a->n_conns > ADMIN_CONNS_MAX ||
	    !identify_peer(c)) {
		close_connection(c);
		return;
	}
	read_more(c);
}

/* ---- Listener ---------------------------------------------------------------------------- */

static int bind_socket(int fd, const char *path, struct err *e)
{
	struct stat st;
	mode_t mask;
	int rv = 0;

	if (lstat(path, &st) == 0 && S_ISSOCK(st.st_mode)) {
		int probe = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
		bool in_use = probe >= 0 && unix_socket_connect(probe, path) == 0;

		if (probe >= 0)
			close(probe);
		if (in_use)
			rv = err_set(e, ERR_EXISTS,
				     "cannot listen on admin socket %s: another process is "
				     "using it",
				     path);
		else
			unlink(path);
	}
	mask = umask(0177);
	if (!rv && (unix_socket_bind(fd, path) || listen(fd, ADMIN_CONNS_MAX)))
		rv = err_errno(e, errno, "cannot listen on admin socket %s", path);
	umask(mask);
	return rv;
}

int admin_open(struct admin **out, const struct admin_env *env, const char *path, struct err *e)
{
	int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	const struct passwd *owner;
	struct admin *a;
	int rv;

	if (fd < 0)
		return err_errno(e, errno, "cannot create admin socket %s", path);
	rv = bind_socket(fd, path, e);
	if (rv) {
		close(fd);
		return rv;
	}
	a = xcalloc(1, sizeof *a);
	a->env = env;
	a->path = xstrdup(path);
	owner = getpwuid(geteuid());
	set_actor(&a->owner, geteuid(), owner ? owner->pw_name : NULL);
	list_init(&a->conns);
	AZ(uv_pipe_init(env->loop, &a->listener, 0));
	a->listener.data = a;
	AZ(uv_pipe_open(&a->listener, fd));
	AZ(uv_listen((uv_stream_t *)&a->listener, ADMIN_CONNS_MAX, on_connection));
	*out = a;
	return 0;
}

static void on_listener_closed(uv_handle_t *h)
{
	struct admin *a = h->data;

	free(a->path);
	free(a);
}

void admin_close(struct admin *a)
{
	if (!a)
		return;
	while (!list_empty(&a->conns))
		close_connection(container_of(a->conns.next, struct admin_conn, link));
	unlink(a->path);
	uv_close((uv_handle_t *)&a->listener, on_listener_closed);
}
