/* Insides of HTTP (gateway/http*.c), which are all that see the library. */
#ifndef QUIPU_GATEWAY_HTTP_HTTP_IMPL_H
#define QUIPU_GATEWAY_HTTP_HTTP_IMPL_H

#include "gateway/http/http.h"

#include <microhttpd.h>
#include <uv.h>

#define MHD_MEMORY (16u << 10) /* per connection: head and reply head */

#define ROUTE_TABLES_MAX 32

struct route_table {
	const struct http_route *routes;
	void *state;
	void (*release)(void *state);
	http_upgrade_cb *upgraded;
};

struct http {
	const struct http_env *env;
	struct tls_proxy *tls_proxy;
	struct peek_queue *peek;
	struct route_table tables[ROUTE_TABLES_MAX];
	unsigned n_tables;
	struct MHD_Daemon *daemon;
	uv_poll_t poll;
	struct list peers, reqs;
	struct map usage; /* hash of a device -> struct http_usage */
	uint32_t n_peers, n_transfers;
	uint64_t deadline_ms; /* the library's */
	uint64_t later_ms;    /* earliest of all requests' */
	uint64_t look_ms;     /* next look at the peers' deadlines */
	bool tls, run_again, closing;
};

/* One connection that MHD holds. */
struct peer {
	struct list link;
	struct http *h;
	int fd;
	bool charged; /* by http_admit_proxied() */
	uint64_t deadline_ms;
	struct http_req *req; /* the open request, or NULL */
	struct sched_conn sched;
	uint64_t address; /* scheduler key of the latest request's client address */
};

/* http.c */
struct peer *http_peer(const struct http_req *r); /* NULL: its socket is gone */
/* Ask the library for nothing until http_wake(). */
enum MHD_Result http_wait(struct http_req *r);
void http_wake(struct http_req *r);

/* dispatch.c: all that can be refused without the body; else r->route is set. */
void http_head(struct http_req *r, const char *url, const char *method, const char *version);
size_t http_body_max(const struct http_route *t);

/* address.c: charges a proxy's connection to the client of its first request
 * (gateway.connect_burst). Returns false after responding with 429. */
bool http_admit_proxied(struct http_req *r, const char *path);

/* budget.c. Charges the request to the device in r->claims; false: it was rejected. */
bool http_admit_device(struct http_req *r);
void http_release_budget(struct http_req *r);
/* Called before a rejection that closes the connection. If the client has had many, schedules
 * http_wake() and returns true, once per request; the caller then suspends the connection.
 * This slows down clients that reconnect at once. */
bool http_delay_rejection(struct http_req *r);

/* response.c: the answer that r holds goes to the library. */
enum MHD_Result http_queue(struct http_req *r);
/* The same as bytes, for a connection that ends with it. */
void http_answer_text(struct http_req *r, struct buf *out);
void http_add(struct MHD_Response *resp, const char *name, const char *value);

/* stream.c: a call of the library for a route whose body is HTTP_STREAM; and the
 * content of an answer that comes in parts. */
void http_stream_begin(struct http_req *r); /* calls the handler with the header */
enum MHD_Result http_stream(struct http_req *r, const char *data, size_t *size);
struct MHD_Response *http_stream_answer(struct http_req *r);
void http_stream_look(struct http_req *r); /* once a second */

/* direct_io.c: bodies that the library does not see. */
bool http_goes_past(struct http_req *r);
enum MHD_Result http_past(struct http_req *r);
void http_past_end(struct http_req *r); /* with its answer, if there is one */
void http_past_free(struct http_req *r);

#endif
