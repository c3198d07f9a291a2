/* The interface between the HTTP server and a transport, which parses requests and moves their
 * bytes. server.c is the transport for sockets, on libmicrohttpd. The system simulator has one in
 * memory. Routing, authentication, limits, timeouts and the handlers are the same for both.
 *
 * For each request, the transport calls http_request_begin(), then http_request_step() until the
 * server calls respond(), and finally http_request_end(). The first step has no data. The next ones
 * pass the body, and the remaining ones again have no data. A step that suspends the request
 * without consuming data is repeated after resume(). */
#ifndef QUIPU_GATEWAY_HTTP_TRANSPORT_H
#define QUIPU_GATEWAY_HTTP_TRANSPORT_H

#include "base/timer_wheel.h"
#include "gateway/http/http.h"

#define HTTP_CONN_MEMORY (16u << 10) /* of a transport, for the request and response headers */

typedef void http_field_cb(void *arg, const char *name, size_t name_len, const char *value,
			   size_t value_len);

/* No function may call into the server before it returns, except that respond() may read the
 * response. */
struct http_transport {
	/* Return a header field or a decoded query parameter of the open request, or NULL. */
	const char *(*header)(struct http_conn *conn, const char *name);
	const char *(*query)(struct http_conn *conn, const char *name);
	/* Passes each header field to `each`, and returns the size of the header in bytes. */
	size_t (*fields)(struct http_conn *conn, http_field_cb *each, void *arg);
	/* Between these two calls, the transport neither steps nor ends the request. */
	void (*suspend)(struct http_conn *conn);
	void (*resume)(struct http_conn *conn);
	/* Starts sending the response. Returns false if the connection must close instead. */
	bool (*respond)(struct http_conn *conn);
	/* Makes the transport close the connection soon. */
	void (*shutdown)(struct http_conn *conn);
	/* See http_client_disconnected(). */
	bool (*disconnected)(struct http_conn *conn);
};

/* A client connection. The transport embeds it, and only reads it. */
struct http_conn {
	struct list link;
	struct http *server;
	const struct http_transport *transport;
	int fd;		      /* the socket, or -1 if the transport does not allow direct I/O */
	struct in6_addr peer; /* the TCP peer, or the source in the PROXY header */
	bool charged;	      /* http_admit_proxied() has counted it against a client's limit */
	bool in_probe_slot;   /* it arrived when the gateway was full; see IO_PROBE_SLOTS */
	uint64_t deadline_ms; /* when the connection times out, or UINT64_MAX */
	struct wheel_timer timer;
	struct http_req *req;	   /* the open request, or NULL */
	bool close;		   /* close after its response */
	http_upgrade_cb *upgraded; /* NULL unless its route upgrades the connection */
	struct sched_conn sched;
	uint64_t address; /* scheduler key of the latest request's client address */
};

/* Registers a zeroed connection. The transport must release it before http_close(). */
void http_conn_init(struct http_conn *conn, struct http *h, const struct http_transport *transport,
		    int fd, const struct sockaddr *peer);
/* Ends the open request, if any, and unregisters the connection. */
void http_conn_release(struct http_conn *conn);

/* Creates conn->req. `target` is the request target before percent-decoding, and is copied. Before
 * the first step, the transport sets the request's `method`, `url` and `version`. */
struct http_req *http_request_begin(struct http_conn *conn, const char *target);
/* Advances the request with *size bytes of its body, and sets *size to the number that it has not
 * consumed. Returns false if the connection must close. */
bool http_request_step(struct http_req *r, const char *data, size_t *size);
/* Frees the request. `completed` states whether the whole response was sent. */
void http_request_end(struct http_req *r, bool completed);

/* Passes each header field of the response to `add`, except Date and Content-Length. Call it once
 * per request, because it also records the response in the metrics. */
void http_response_fields(struct http_req *r,
			  void (*add)(void *arg, const char *name, const char *value), void *arg);
/* Returns the length of the body, which is r->reply unless the response is streamed. */
uint64_t http_response_length(const struct http_req *r);
bool http_response_is_streamed(const struct http_req *r);
/* Copies up to n bytes of a streamed body. Returns their number, 0 after suspending the request,
 * or -1 if the connection must close. */
ssize_t http_response_read(struct http_req *r, uint64_t offset, void *out, size_t n);

/* Writes any pending response directly to the socket, and shuts that down. */
void http_direct_end(struct http_req *r);

#endif
