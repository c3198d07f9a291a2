/* See http_sim.h. */
#include "tests/system/http_sim.h"
#include "base/alloc.h"
#include "base/minmax.h"
#include "gateway/http/transport.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define FIELDS_MAX 24
#define CHUNK_SIZE (16u << 10) /* bytes of a body per step */

struct fields {
	char *text; /* split in place */
	unsigned n;
	struct {
		const char *name, *value;
	} item[FIELDS_MAX];
};

struct http_exchange {
	struct http_conn conn;
	struct list link; /* in the port's list while the server has the connection */
	struct http_port *port;
	struct http_sim_request request; /* its pointers are not used after the start */
	char *method, *target;
	struct fields headers, query; /* query.text starts with the path */
	size_t header_size;
	struct buf body, response_header, response_body;
	size_t consumed; /* bytes of `body` */
	bool header_accepted, suspended, shut_down, abandoned, complete;
};

/* Splits `at`, which lies within f->text, into names and values. */
static void split_fields(struct fields *f, char *at, const char *between, const char *after_name)
{
	char *rest, *value;

	for (char *name = strtok_r(at, between, &rest); name;
	     name = strtok_r(NULL, between, &rest)) {
		AN(f->n < FIELDS_MAX);
		value = name + strcspn(name, after_name);
		if (*value)
			*value++ = 0;
		f->item[f->n].name = name;
		f->item[f->n++].value = value + strspn(value, " ");
	}
}

static const char *find_field(const struct fields *f, const char *name)
{
	for (unsigned i = 0; i < f->n; i++)
		if (!strcasecmp(f->item[i].name, name))
			return f->item[i].value;
	return NULL;
}

/* ---- The transport ----------------------------------------------------------------------- */

static struct http_exchange *exchange_of(struct http_conn *conn)
{
	return container_of(conn, struct http_exchange, conn);
}

static const char *get_header(struct http_conn *conn, const char *name)
{
	return find_field(&exchange_of(conn)->headers, name);
}

static const char *get_query(struct http_conn *conn, const char *name)
{
	return find_field(&exchange_of(conn)->query, name);
}

static size_t each_field(struct http_conn *conn, http_field_cb *each, void *arg)
{
	const struct fields *f = &exchange_of(conn)->headers;

	for (unsigned i = 0; i < f->n; i++)
		each(arg, f->item[i].name, strlen(f->item[i].name), f->item[i].value,
		     strlen(f->item[i].value));
	return exchange_of(conn)->header_size;
}

static void suspend(struct http_conn *conn)
{
	exchange_of(conn)->suspended = true;
}

static void resume(struct http_conn *conn)
{
	exchange_of(conn)->suspended = false;
}

static void put_field(void *out, const char *name, const char *value)
{
	buf_printf(out, "%s: %s\r\n", name, value);
}

static bool respond(struct http_conn *conn)
{
	struct buf *out = &exchange_of(conn)->response_header;
	struct http_req *r = conn->req;

	buf_printf(out, "HTTP/1.1 %u -\r\n", r->status);
	http_response_fields(r, put_field, out);
	buf_printf(out, "Content-Length: %zu\r\n\r\n", http_response_length(r));
	buf_u8(out, 0);
	return true;
}

static void shut_down(struct http_conn *conn)
{
	exchange_of(conn)->shut_down = true;
}

static bool is_disconnected(struct http_conn *conn)
{
	return exchange_of(conn)->abandoned;
}

static const struct http_transport transport = {
	.header = get_header,
	.query = get_query,
	.fields = each_field,
	.suspend = suspend,
	.resume = resume,
	.respond = respond,
	.shutdown = shut_down,
	.disconnected = is_disconnected,
};

/* ---- The client's side ------------------------------------------------------------------- */

static void on_reached_client(void *arg)
{
	struct http_exchange *x = arg;

	if (!x->abandoned)
		x->request.done(x->request.arg,
				x->complete ? (const char *)x->response_header.data : NULL,
				&x->response_body);
	free(x->method);
	free(x->target);
	free(x->headers.text);
	free(x->query.text);
	buf_release(&x->body);
	buf_release(&x->response_header);
	buf_release(&x->response_body);
	free(x);
}

static void on_reached_server(void *arg)
{
	struct http_exchange *x = arg;
	struct sockaddr_in6 peer = { .sin6_family = AF_INET6 };
	struct http_req *r;

	if (!x->port->server) {
		sim_after(x->port->sim, -1, x->request.latency_us, on_reached_client, x);
		return;
	}
	peer.sin6_addr.s6_addr16[5] = 0xffff;
	peer.sin6_addr.s6_addr32[3] = htonl(x->request.address);
	http_conn_init(&x->conn, x->port->server, &transport, -1, (struct sockaddr *)&peer);
	list_append(&x->port->exchanges, &x->link);
	r = http_request_begin(&x->conn, x->target);
	r->method = x->method;
	r->url = x->query.text;
	r->version = "HTTP/1.1";
}

struct http_exchange *http_exchange_start(struct http_port *port, const struct http_sim_request *r)
{
	struct http_exchange *x = xcalloc(1, sizeof *x);
	char *query;

	x->port = port;
	x->request = *r;
	x->method = xstrdup(r->method);
	x->target = xstrdup(r->target);
	x->query.text = xstrdup(r->target);
	query = strchr(x->query.text, '?');
	if (query) {
		*query = 0;
		split_fields(&x->query, query + 1, "&", "=");
	}
	x->headers.text = r->body_len || r->method[0] == 'P' ?
				  xasprintf("Host: sim\r\nContent-Length: %zu\r\n%s", r->body_len,
					    r->headers) :
				  xasprintf("Host: sim\r\n%s", r->headers);
	x->header_size = strlen(r->target) + strlen(x->headers.text);
	split_fields(&x->headers, x->headers.text, "\r\n", ":");
	buf_put(&x->body, r->body, r->body_len);
	sim_after(port->sim, port->node, r->latency_us, on_reached_server, x);
	return x;
}

void http_exchange_abandon(struct http_exchange *x)
{
	x->abandoned = true;
}

/* ---- The server's side ------------------------------------------------------------------- */

static void disconnect(struct http_exchange *x)
{
	if (x->complete)
		http_request_end(x->conn.req, true);
	http_conn_release(&x->conn);
	list_remove(&x->link);
	sim_after(x->port->sim, -1, x->request.latency_us, on_reached_client, x);
}

/* The next two functions return false if the connection must close. */

static bool receive_request(struct http_exchange *x)
{
	size_t offered = x->header_accepted ? min_u64(x->body.len - x->consumed, CHUNK_SIZE) : 0;
	size_t left = offered;

	/* A client that disappears in the middle of a body never sends the rest. */
	if (x->abandoned && x->consumed && offered)
		return false;
	if (!http_request_step(x->conn.req, offered ? (char *)x->body.data + x->consumed : NULL,
			       &left))
		return false;
	x->consumed += offered - left;
	x->header_accepted |= !x->suspended;
	return true;
}

static bool send_response(struct http_exchange *x)
{
	struct http_req *r = x->conn.req;
	struct buf *out = &x->response_body;
	ssize_t n;

	if (http_response_is_streamed(r) && !r->is_head && out->len < http_response_length(r)) {
		n = http_response_read(r, out->len, buf_reserve(out, CHUNK_SIZE),
				       min_u64(http_response_length(r) - out->len, CHUNK_SIZE));
		out->len += n > 0 ? (size_t)n : 0;
		return n >= 0;
	}
	if (!http_response_is_streamed(r) && !r->is_head)
		buf_put(out, r->reply.data, r->reply.len);
	x->complete = true;
	return false;
}

bool http_port_poll(struct http_port *port)
{
	bool progress = false;

	LIST_FOREACH_SAFE(it, &port->exchanges) {
		struct http_exchange *x = container_of(it, struct http_exchange, link);

		if (x->suspended)
			continue;
		progress = true;
		if (x->shut_down ||
		    !(x->response_header.len ? send_response(x) : receive_request(x)))
			disconnect(x);
	}
	return progress;
}

void http_port_init(struct http_port *port, struct sim *sim, int node)
{
	*port = (struct http_port){ .sim = sim, .node = node };
	list_init(&port->exchanges);
}

void http_port_close(struct http_port *port)
{
	LIST_FOREACH_SAFE(it, &port->exchanges)
		disconnect(container_of(it, struct http_exchange, link));
	port->server = NULL;
}
