/* Private declarations of the HTTP server. Only gateway/http/ uses libmicrohttpd (MHD). */
#ifndef QUIPU_GATEWAY_HTTP_HTTP_IMPL_H
#define QUIPU_GATEWAY_HTTP_HTTP_IMPL_H

#include "gateway/http/transport.h"

#include <microhttpd.h>
#include <uv.h>

#define MHD_MEMORY (16u << 10) /* per connection, for the request and response headers */

#define ROUTE_TABLES_MAX 32

struct route_table {
	const struct http_route *routes;
	void *context;
	void (*release)(void *context);
	http_upgrade_cb *upgraded;
	bool (*has_path)(const void *context, const char *path); /* NULL if the routes have paths */
};

struct http {
	const struct http_env *env;
	struct tls_proxy *tls_proxy;
	struct route_table tables[ROUTE_TABLES_MAX];
	unsigned n_tables;
	struct MHD_Daemon *daemon;
	uv_poll_t poll;
	struct list conns, reqs;
	struct map usage;	  /* key of a device or client -> struct http_usage (budget.c) */
	struct map route_metrics; /* address of a route -> its series (metrics.c) */
	uint32_t n_conns, n_transfers;
	uint64_t deadline_ms; /* when MHD must run next */
	struct timer_wheel request_timers, conn_timers;
	bool tls;	/* clients connect through tls_proxy */
	bool run_again; /* MHD has work that no socket event will announce */
	bool closing;
};

/* Sets the monotonic time at which the connection times out, or UINT64_MAX for none. */
void http_set_deadline(struct http_conn *conn, uint64_t deadline_ms);

/* Suspends the connection, and pauses its timeout, until http_resume(). Returns true. */
bool http_suspend(struct http_req *r);
void http_resume(struct http_req *r);

/* Validates the header, sets r->route and verifies the token. Responds if any step fails. */
void http_process_header(struct http_req *r, const char *url, const char *method,
			 const char *version);

/* Applies the per-address connection limit (gateway.connect_burst) to a client behind a proxy,
 * whose address is unknown until its request arrives. Returns false after responding with 429. */
bool http_admit_proxied(struct http_req *r, const char *path);

/* Counts the request against the limits of the device in r->claims. Returns false after responding
 * with an error. */
bool http_admit_device(struct http_req *r);
/* Releases all that budget.c has reserved for the request. May be called again. */
void http_release_budget(struct http_req *r);
/* Returns the size of the buffer through which the request streams. */
size_t http_block_size(const struct http_req *r);
/* Called before a rejection that closes the connection. If the client has had many recent
 * rejections, schedules http_resume() and returns true, once per request; the caller then
 * suspends the connection. This slows down clients that reconnect at once. */
bool http_delay_rejection(struct http_req *r);

/* Records a response in the metrics of its route. Call it once per request. */
void http_count_response(struct http_req *r, unsigned status);
/* Records the response to a request that matched no route. */
void http_count_unrouted(unsigned status);
/* Excludes the time until now from the request's latency, because the server was not working. */
void http_restart_latency(struct http_req *r);
void http_release_metrics(struct http *h);

/* Passes the request's response to the transport. Returns false if the connection must close. */
bool http_queue_response(struct http_req *r);

/* Appends the response to `out`, with "Connection: close", for sending without MHD. */
void http_serialize_response(struct http_req *r, struct buf *out);
/* Appends a Date header line for the Unix time wall_ms. */
void http_put_date(struct buf *out, uint64_t wall_ms);

/* Runs the handler of an HTTP_BODY_STREAM route once the header has been validated. */
void http_stream_begin(struct http_req *r);
/* Does the work of http_request_step() for an HTTP_BODY_STREAM route. */
bool http_stream_continue(struct http_req *r, const char *data, size_t *size);

void http_stream_check_eof(struct http_req *r); /* call once per second */

/* True if the rest of the request body should use direct I/O, which http_direct_begin() starts. */
bool http_direct_applies(struct http_req *r);
bool http_direct_begin(struct http_req *r);
/* Sends any pending response and shuts the socket down. */
void http_direct_end(struct http_req *r);
void http_direct_free(struct http_req *r);

#endif
