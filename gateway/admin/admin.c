/* The transport of the admin server: accepts connections, splits their input into lines, and
 * writes the responses in request order. commands.c executes the requests, and handshake.c
 * supplies the TLS connections. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/os/unix_socket.h"
#include "consensus/cluster/node_table.h"
#include "gateway/admin/access.h"
#include "gateway/admin/admin.h"
#include "gateway/admin/commands.h"
#include "gateway/admin/handshake.h"
#include "gateway/admin/operator_log.h"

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
	unsigned n_closed; /* of `listener` and `timer` */
	char *path;
	struct list conns;
	unsigned n_conns[ADMIN_ROLES];
	struct admin_acceptor *acceptor; /* NULL without admin.listen */
	struct admin_access *access;	 /* likewise */
	uv_timer_t timer;		 /* expires TLS connections */
	/* The user of this process, looked up at startup because a lookup can block. */
	struct admin_actor owner;
};

struct admin_conn {
	struct list link;
	struct admin *admin;
	struct admin_actor actor;
	struct admin_session session;
	union {
		uv_stream_t stream;
		uv_pipe_t pipe;
		uv_tcp_t tcp;
	};
	struct tls *tls; /* NULL on the Unix socket, which does not use the next three fields */
	struct in6_addr client;
	int64_t verified_until_s; /* Unix time at which the certificate is checked again */
	uint64_t active_ms;	  /* loop time of the last read or completed write */
	struct buf in;		  /* input that has not been parsed yet */
	struct list reqs;	  /* in request order */
	unsigned n_reqs, n_writes;
	bool eof;	  /* the client has finished sending, but `in` may still contain requests */
	bool input_ended; /* no further request will be executed */
	bool reading, closing;
	char chunk[ADMIN_LINE_MAX];
};

/* A request whose response has not been written yet. */
struct queued_req {
	struct admin_req req;
	struct list link; /* in conn->reqs */
	struct admin_conn *conn;
	struct buf response; /* a line; empty until the request is complete */
};

struct response_write {
	uv_write_t req;
	struct admin_conn *conn;
	char *bytes;
};

/* ---- Responses --------------------------------------------------------------------------- */

static void close_connection(struct admin_conn *c);
static void read_more(struct admin_conn *c);

static struct admin_conn *conn_of(const struct admin_req *r)
{
	return ((const struct queued_req *)r)->conn;
}

static void req_free(struct queued_req *q)
{
	struct admin_req *r = &q->req;

	if (r->call)
		router_cancel(r->env->router, r->call);
	if (r->cleanup)
		r->cleanup(r);
	operator_log_release(r);
	list_remove(&q->link);
	q->conn->n_reqs--;
	json_decref(r->in);
	buf_release(&q->response);
	free(q);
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
	c->active_ms = uv_now(c->stream.loop);
	if (status < 0)
		close_connection(c);
	else
		read_more(c);
}

/* Takes ownership of `bytes`. */
static void write_bytes(struct admin_conn *c, char *bytes, size_t n)
{
	struct response_write *w = xcalloc(1, sizeof *w);
	uv_buf_t b = uv_buf_init(bytes, (unsigned)n);

	w->conn = c;
	w->bytes = bytes;
	if (uv_write(&w->req, &c->stream, &b, 1, on_written) == 0) {
		c->n_writes++;
		return;
	}
	free(bytes);
	free(w);
	close_connection(c);
}

/* Writes the completed responses at the head of the request queue. */
static void flush_responses(struct admin_conn *c)
{
	while (!c->closing && !list_empty(&c->reqs)) {
		struct queued_req *q = container_of(c->reqs.next, struct queued_req, link);
		struct buf out = BUF_INIT;
		int rv = 0;

		if (!q->response.len)
			break;
		if (c->tls)
			rv = tls_write(c->tls, q->response.data, q->response.len, &out, NULL);
		else
			buf_put(&out, q->response.data, q->response.len);
		req_free(q);
		if (rv) {
			buf_release(&out);
			close_connection(c);
		} else {
			write_bytes(c, (char *)out.data, out.len);
		}
	}
}

static void complete_request(struct admin_req *r, json_t *o)
{
	char *text = json_dumps(o, JSON_COMPACT);
	struct buf line = BUF_INIT;

	AN(text);
	if (!json_is_true(json_object_get(o, "ok")))
		operator_log_failure(r, json_string_value(json_object_get(o, "error")));
	json_decref(o);
	buf_puts(&line, text);
	buf_u8(&line, '\n');
	free(text);
	admin_respond_encoded(r, &line);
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

void admin_respond_encoded(struct admin_req *r, struct buf *line)
{
	struct queued_req *q = container_of(r, struct queued_req, req);

	AZ(q->response.len);
	q->response = *line;
	buf_init(line);
	flush_responses(q->conn);
}

unsigned admin_backlog(const struct admin_req *r)
{
	return conn_of(r)->n_reqs + conn_of(r)->n_writes;
}

void admin_fail(struct admin_req *r, const char *error, const char *fmt, ...)
{
	char text[ERR_MSG_MAX];
	va_list ap;
	json_t *o;

	va_start(ap, fmt);
	vsnprintf(text, sizeof text, fmt, ap);
	va_end(ap);
	o = json_pack("{s:b,s:s}", "ok", 0, "error", error);
	admin_set_string(o, "detail", text);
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
	struct queued_req *q = xcalloc(1, sizeof *q);
	struct admin_req *r = &q->req;

	q->conn = c;
	r->session = &c->session;
	r->env = c->admin->env;
	r->actor = &c->actor;
	list_append(&c->reqs, &q->link);
	c->n_reqs++;
	return r;
}

/* Responds with an error, reads no further requests, and closes the connection afterwards. */
static void refuse_client(struct admin_conn *c, const char *error, const char *reason)
{
	admin_acceptor_log_rejection(c->admin->acceptor, &c->client, reason);
	c->input_ended = true;
	admin_fail(req_new(c), error, "%s", reason);
}

static int check_revocation(const struct admin_conn *c, struct err *e)
{
	if (c->tls && node_table_revokes(node_table_get(c->admin->env->node), c->actor.name))
		return err_set(e, ERR_PERM, "the certificate %s is revoked", c->actor.name);
	return 0;
}

/* Checks the certificate again if it has expired or the access rules have changed. */
static int reauthorize(struct admin_conn *c, struct err *e)
{
	struct admin_grant grant;

	if (check_revocation(c, e))
		return e->code;
	if (!c->tls || (int64_t)(clock_wall_ms(&clock_real) / 1000) < c->verified_until_s)
		return 0;
	if (admin_access_check(c->admin->access, c->tls, &grant, e))
		return e->code;
	c->verified_until_s = grant.expires_s;
	return 0;
}

static void handle_line(struct admin_conn *c, const char *p, size_t n)
{
	json_error_t parse_error;
	struct admin_req *r;
	struct err e;

	if (reauthorize(c, &e)) {
		refuse_client(c, "forbidden", e.msg);
		return;
	}
	r = req_new(c);
	r->in = json_loadb(p, n, JSON_REJECT_DUPLICATES, &parse_error);
	if (!r->in)
		admin_fail(r, "bad-request", "cannot parse the request as JSON: %s",
			   parse_error.text);
	else if (!json_is_object(r->in))
		admin_fail(r, "bad-request", "the request is not a JSON object");
	else
		admin_dispatch(r);
}

/* Counts unsent responses too, so a client that does not read cannot make the queue grow. A viewer
 * runs one request at a time, which limits its share of the event loop. */
static bool pipeline_is_full(const struct admin_conn *c)
{
	return c->n_reqs + c->n_writes >=
	       (c->actor.role == ADMIN_ROLE_VIEWER ? 1 : ADMIN_PIPELINE_MAX);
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
		uv_read_stop(&c->stream);
	c->reading = false;
}

/* Returns 0, UV_EOF after the client's close_notify, or UV_EPROTO. */
static int decrypt_input(struct admin_conn *c, const void *p, size_t n)
{
	struct buf out = BUF_INIT;
	int rv = tls_feed(c->tls, p, n, &c->in, &out, NULL);

	if (out.len)
		write_bytes(c, (char *)out.data, out.len);
	else
		buf_release(&out);
	return rv == ERR_CLOSED ? UV_EOF : rv ? UV_EPROTO : 0;
}

static void on_read(uv_stream_t *s, ssize_t n, const uv_buf_t *b)
{
	struct admin_conn *c = s->data;

	c->active_ms = uv_now(s->loop);
	if (n > 0 && c->tls)
		n = decrypt_input(c, b->base, (size_t)n);
	else if (n > 0)
		buf_put(&c->in, b->base, (size_t)n);
	/* A client that has only shut down its sending side still receives its responses. */
	c->eof = n == UV_EOF;
	if (n < 0 && !c->eof)
		close_connection(c);
	else
		read_more(c);
}

/* Executes the buffered lines, then reads from the socket unless the pipeline is full. */
static void read_more(struct admin_conn *c)
{
	handle_lines(c);
	if (c->closing)
		return;
	if ((c->eof || c->input_ended) && !c->n_reqs && !c->n_writes) {
		close_connection(c);
	} else if (c->eof || c->input_ended || pipeline_is_full(c)) {
		stop_reading(c);
	} else if (!c->reading) {
		c->reading = true;
		uv_read_start(&c->stream, on_alloc, on_read);
	}
}

/* ---- Connections ------------------------------------------------------------------------- */

static void on_conn_closed(uv_handle_t *h)
{
	struct admin_conn *c = h->data;

	buf_release(&c->in);
	tls_free(c->tls);
	free(c);
}

static void close_connection(struct admin_conn *c)
{
	struct list *l;

	if (c->closing)
		return;
	c->closing = true;
	while ((l = list_pop(&c->reqs)))
		req_free(container_of(l, struct queued_req, link));
	list_remove(&c->link);
	c->admin->n_conns[c->actor.role]--;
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

/* The caller initializes the stream. */
static struct admin_conn *conn_new(struct admin *a, enum admin_role role)
{
	struct admin_conn *c = xcalloc(1, sizeof *c);

	c->admin = a;
	c->actor.role = role;
	c->stream.data = c;
	list_init(&c->reqs);
	list_append(&a->conns, &c->link);
	a->n_conns[role]++;
	return c;
}

static void on_connection(uv_stream_t *s, int status)
{
	struct admin *a = s->data;
	struct admin_conn *c;

	if (status < 0)
		return;
	c = conn_new(a, ADMIN_ROLE_LOCAL);
	AZ(uv_pipe_init(a->env->loop, &c->pipe, 0));
	if (uv_accept(s, &c->stream) || a->n_conns[ADMIN_ROLE_LOCAL] > ADMIN_CONNS_MAX ||
	    !identify_peer(c)) {
		close_connection(c);
		return;
	}
	read_more(c);
}

/* ---- TLS connections --------------------------------------------------------------------- */

/* A refused client counts as a viewer until its error response, which fits into the socket's
 * buffer, has been written. */
static void on_tls_connection(void *arg, int fd, struct tls *tls, struct buf *plain,
			      const struct in6_addr *client)
{
	struct admin *a = arg;
	struct admin_grant grant = { 0 };
	struct err e;
	int rv = admin_access_check(a->access, tls, &grant, &e);
	struct admin_conn *c = conn_new(a,
					rv || grant.viewer ? ADMIN_ROLE_VIEWER : ADMIN_ROLE_ADMIN);

	c->tls = tls;
	c->client = *client;
	c->verified_until_s = grant.expires_s;
	c->active_ms = uv_now(a->env->loop);
	c->in = *plain;
	buf_init(plain);
	snprintf(c->actor.name, sizeof c->actor.name, "%s", grant.name);
	AZ(uv_tcp_init(a->env->loop, &c->tcp));
	if (uv_tcp_open(&c->tcp, fd)) {
		close(fd);
		close_connection(c);
		return;
	}
	/* Frees the slot of a laptop that went to sleep sooner than ADMIN_IDLE_MS does. */
	uv_tcp_keepalive(&c->tcp, 1, 60);
	if (rv || check_revocation(c, &e))
		refuse_client(c, "forbidden", e.msg);
	else if (a->n_conns[c->actor.role] > ADMIN_CONNS_MAX)
		refuse_client(c, "busy", "too many admin connections with this role are open");
	else
		read_more(c);
}

static void expire_connections(uv_timer_t *timer)
{
	struct admin *a = timer->data;

	admin_acceptor_tick(a->acceptor);
	LIST_FOREACH_SAFE(it, &a->conns) {
		struct admin_conn *c = container_of(it, struct admin_conn, link);
		struct err e;

		if (reauthorize(c, &e)) {
			admin_acceptor_log_rejection(a->acceptor, &c->client, e.msg);
			close_connection(c);
		} else if (c->tls && !c->n_reqs &&
			   uv_now(timer->loop) - c->active_ms > ADMIN_IDLE_MS) {
			close_connection(c);
		}
	}
}

/* Closes no connection itself, because it may be running inside a client's "reload" request. */
void admin_set_access(struct admin *a, struct admin_access *access)
{
	if (!access)
		return;
	admin_acceptor_set_tls(a->acceptor, access->tls);
	admin_access_free(a->access);
	a->access = access;
	LIST_FOREACH(it, &a->conns)
		container_of(it, struct admin_conn, link)->verified_until_s = 0;
}

static int listen_tls(struct admin *a, struct err *e)
{
	const struct conf *conf = a->env->conf;
	struct admin_access *access;
	int rv = admin_access_load(&access, conf, e);

	if (rv || !access)
		return rv;
	rv = admin_acceptor_open(&a->acceptor, a->env->loop, conf->admin.listen, on_tls_connection,
				 a, e);
	if (rv) {
		admin_access_free(access);
		return rv;
	}
	admin_set_access(a, access);
	uv_timer_start(&a->timer, expire_connections, 1000, 1000);
	return 0;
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
	AZ(uv_timer_init(env->loop, &a->timer));
	a->timer.data = a;
	rv = listen_tls(a, e);
	if (rv)
		admin_close(a);
	else
		*out = a;
	return rv;
}

static void on_handle_closed(uv_handle_t *h)
{
	struct admin *a = h->data;

	if (++a->n_closed < 2)
		return;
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
	admin_acceptor_close(a->acceptor);
	admin_access_free(a->access);
	uv_close((uv_handle_t *)&a->listener, on_handle_closed);
	uv_close((uv_handle_t *)&a->timer, on_handle_closed);
}
