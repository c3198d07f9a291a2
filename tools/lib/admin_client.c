/* A blocking client for the line-based JSON protocol of the admin API. */
#include "base/alloc.h"
#include "base/buf.h"
#include "base/cluster/limits.h"
#include "base/os/addr.h"
#include "base/os/unix_socket.h"
#include "tools/lib/admin_client.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define READ_BYTES 65536

struct admin_client {
	int fd;
	unsigned timeout_ms;
	char *address;
	struct tls *tls; /* NULL on a Unix socket */
	uint64_t node_id;
	struct buf in;	/* plaintext */
	struct buf out; /* bytes for the socket */
};

/* ---- Transport --------------------------------------------------------------------------- */

static int wait_for_socket(struct admin_client *a, short events, struct err *e)
{
	struct pollfd p = { .fd = a->fd, .events = events };
	int n;

	do
		n = poll(&p, 1, (int)a->timeout_ms);
	while (n < 0 && errno == EINTR);
	if (n < 0)
		return err_errno(e, errno, "%s: cannot wait for the response", a->address);
	if (n == 0)
		return err_set(e, ERR_TIMEOUT, "%s: no response within %u s", a->address,
			       a->timeout_ms / 1000);
	return 0;
}

static int flush_output(struct admin_client *a, struct err *e)
{
	while (a->out.len) {
		ssize_t n = send(a->fd, a->out.data, a->out.len, MSG_NOSIGNAL | MSG_DONTWAIT);

		if (n >= 0)
			buf_consume(&a->out, (size_t)n);
		else if (errno == EPIPE || errno == ECONNRESET)
			buf_clear(&a->out); /* the next read returns the server's reason, if any */
		else if (errno != EAGAIN && errno != EINTR)
			return err_errno(e, errno, "%s: cannot send the request", a->address);
		else if (wait_for_socket(a, POLLOUT, e))
			return e->code;
	}
	return 0;
}

/* Sends the pending output, waits for input, and appends its plaintext to a->in. */
static int exchange(struct admin_client *a, struct err *e)
{
	uint8_t bytes[READ_BYTES];
	ssize_t n;

	if (flush_output(a, e) || wait_for_socket(a, POLLIN, e))
		return e->code;
	n = recv(a->fd, bytes, sizeof bytes, MSG_DONTWAIT);
	if (n < 0 && (errno == EINTR || errno == EAGAIN))
		return 0;
	if (n < 0 && errno != ECONNRESET)
		return err_errno(e, errno, "%s: cannot read the response", a->address);
	if (n <= 0)
		return err_set(e, ERR_CLOSED,
			       "%s: the server closed the connection before responding",
			       a->address);
	if (!a->tls)
		buf_put(&a->in, bytes, (size_t)n);
	else if (tls_feed(a->tls, bytes, (size_t)n, &a->in, &a->out, e) == ERR_TLS)
		return err_wrap(e, "%s", a->address);
	return 0;
}

static int send_line(struct admin_client *a, const char *text, struct err *e)
{
	char *line = xasprintf("%s\n", text);
	int rv = 0;

	if (!a->tls)
		buf_puts(&a->out, line);
	else if (tls_write(a->tls, line, strlen(line), &a->out, e))
		rv = err_wrap(e, "%s", a->address);
	free(line);
	return rv;
}

/* Reads until a->in holds one response line. */
static int read_line(struct admin_client *a, struct err *e)
{
	while (!a->in.len || a->in.data[a->in.len - 1] != '\n') {
		if (a->in.len > ADMIN_RESPONSE_MAX)
			return err_set(e, ERR_TOO_LARGE, "%s: the response exceeds the size limit",
				       a->address);
		if (exchange(a, e))
			return e->code;
	}
	return 0;
}

/* ---- Connecting -------------------------------------------------------------------------- */

int admin_identity_load(struct admin_identity *out, const struct tls_files *files, struct err *e)
{
	char name[TLS_NAME_MAX];
	int rv = tls_ctx_new(&out->tls, TLS_MUTUAL_CLIENT, files, e);

	if (rv)
		return rv;
	if (!tls_ctx_local_name(out->tls, name, e) && cert_name_parse(&out->name, name) &&
	    (out->name.kind == CERT_ADMIN || out->name.kind == CERT_VIEWER))
		return 0;
	admin_identity_release(out);
	return err_set(e, ERR_CONFIG,
		       "cannot use %s: it is not an admin or viewer certificate (see quipuctl ca "
		       "issue)",
		       files->cert);
}

void admin_identity_release(struct admin_identity *identity)
{
	tls_ctx_free(identity->tls);
	identity->tls = NULL;
}

static struct admin_client *client_new(const char *address)
{
	struct admin_client *a = xcalloc(1, sizeof *a);

	a->fd = -1;
	a->timeout_ms = ADMIN_CONNECT_TIMEOUT_MS;
	a->address = xstrdup(address);
	return a;
}

static int finish_open(struct admin_client **out, struct admin_client *a, int rv)
{
	a->timeout_ms = ADMIN_TIMEOUT_MS;
	if (rv)
		admin_client_free(a);
	else
		*out = a;
	return rv;
}

static int connect_error(const struct admin_client *a, int error, struct err *e)
{
	if (error == ENOENT || error == ECONNREFUSED)
		return err_set(e, ERR_UNAVAILABLE, "%s: no server is listening: %s", a->address,
			       strerror(error));
	return err_errno(e, error, "%s: cannot connect", a->address);
}

int admin_client_open(struct admin_client **out, const char *path, struct err *e)
{
	struct admin_client *a = client_new(path);
	int rv = 0;

	a->fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (a->fd < 0 || unix_socket_connect(a->fd, path))
		rv = connect_error(a, errno, e);
	return finish_open(out, a, rv);
}

static int connect_ip(struct admin_client *a, const struct addrinfo *ai, struct err *e)
{
	int error = 0, one = 1;
	socklen_t len = sizeof error;

	if (a->fd >= 0)
		close(a->fd);
	a->fd = socket(ai->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	if (a->fd < 0 || (connect(a->fd, ai->ai_addr, ai->ai_addrlen) && errno != EINPROGRESS))
		return connect_error(a, errno, e);
	if (wait_for_socket(a, POLLOUT, e))
		return e->code;
	setsockopt(a->fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
	getsockopt(a->fd, SOL_SOCKET, SO_ERROR, &error, &len);
	return error ? connect_error(a, error, e) : 0;
}

static int connect_host(struct admin_client *a, struct err *e)
{
	struct addrinfo hints = { .ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV }, *list;
	struct addr parsed;
	char port[8];
	int rv = addr_parse(&parsed, a->address, e);

	if (rv)
		return rv;
	snprintf(port, sizeof port, "%u", parsed.port);
	rv = getaddrinfo(parsed.host, port, &hints, &list);
	if (rv)
		return err_set(e, ERR_UNAVAILABLE, "%s: cannot resolve the host: %s", a->address,
			       gai_strerror(rv));
	for (const struct addrinfo *ai = list; ai; ai = ai->ai_next)
		if (!(rv = connect_ip(a, ai, e)))
			break;
	freeaddrinfo(list);
	return rv;
}

static int authenticate_node(struct admin_client *a, const struct admin_identity *identity,
			     struct err *e)
{
	char text[TLS_NAME_MAX], *end;
	struct cert_name name;

	if (tls_new(&a->tls, identity->tls, NULL, e) || tls_start(a->tls, &a->out, e))
		return err_wrap(e, "%s", a->address);
	while (!tls_is_established(a->tls))
		if (exchange(a, e))
			return e->code;
	if (tls_peer_name(a->tls, text, e))
		return err_wrap(e, "%s", a->address);
	if (cert_name_parse(&name, text) && name.kind == CERT_NODE &&
	    strcmp(name.cluster, identity->name.cluster) == 0) {
		a->node_id = strtoull(name.label, &end, 10);
		if (!*end && a->node_id >= 1 && a->node_id <= NODE_ID_MAX)
			return flush_output(a, e);
	}
	return err_set(e, ERR_TLS, "%s: the server is %s, not a node of cluster %s", a->address,
		       text, identity->name.cluster);
}

int admin_client_open_tls(struct admin_client **out, const char *address,
			  const struct admin_identity *identity, struct err *e)
{
	struct admin_client *a = client_new(address);
	int rv = connect_host(a, e);

	return finish_open(out, a, rv ? rv : authenticate_node(a, identity, e));
}

void admin_client_free(struct admin_client *a)
{
	if (!a)
		return;
	if (a->fd >= 0)
		close(a->fd);
	tls_free(a->tls);
	buf_release(&a->in);
	buf_release(&a->out);
	free(a->address);
	free(a);
}

/* ---- Requests ---------------------------------------------------------------------------- */

uint64_t admin_client_node_id(const struct admin_client *a)
{
	return a->node_id;
}

bool admin_client_is_closed(const struct admin_client *a)
{
	struct pollfd p = { .fd = a->fd, .events = POLLRDHUP };

	return poll(&p, 1, 0) > 0;
}

void admin_client_set_timeout(struct admin_client *a, unsigned ms)
{
	a->timeout_ms = ms;
}

int admin_client_call(struct admin_client *a, json_t *request, json_t **response,
		      char name[ADMIN_NAME_MAX], struct err *e)
{
	char *line = json_dumps(request, JSON_COMPACT);
	json_t *o;
	int rv;

	json_decref(request);
	name[0] = 0;
	if (!line)
		return err_set(e, ERR_INVALID,
			       "cannot encode the request: an argument is not valid UTF-8");
	rv = send_line(a, line, e);
	free(line);
	if (rv == 0)
		rv = read_line(a, e);
	if (rv)
		return rv;
	o = json_loadb((const char *)a->in.data, a->in.len, JSON_REJECT_DUPLICATES, NULL);
	buf_clear(&a->in);
	if (!json_is_boolean(json_object_get(o, "ok"))) {
		json_decref(o);
		return err_set(e, ERR_PROTOCOL,
			       "%s: invalid response: expected a JSON object with an \"ok\" "
			       "field",
			       a->address);
	}
	if (json_is_true(json_object_get(o, "ok"))) {
		*response = o;
		return 0;
	}
	{
		const char *error = json_string_value(json_object_get(o, "error"));
		const char *detail = json_string_value(json_object_get(o, "detail"));

		snprintf(name, ADMIN_NAME_MAX, "%s", error ? error : "internal");
		err_set(e, ERR_INVALID, "%s", detail ? detail : name);
	}
	json_decref(o);
	return ERR_INVALID;
}
