/* The interface for HTTP request handlers. A handler receives a request with a validated
 * header, and responds exactly once, either immediately or from a later callback. All functions
 * run on the gateway's event loop. */
#ifndef QUIPU_GATEWAY_HTTP_HTTP_H
#define QUIPU_GATEWAY_HTTP_HTTP_H

#include "base/proto/wire.h"
#include "gateway/http/server.h"

#include <sys/types.h>

/* Values for http_route.body_max, in bytes. */
#define HTTP_BODY_NONE 0
#define HTTP_BODY_SMALL (8u << 10)
#define HTTP_BODY_KEYS (96u << 10)     /* batches of keys, and small encrypted objects */
#define HTTP_BODY_MESSAGE (192u << 10) /* a message and its keys in base64url */
#define HTTP_BODY_STREAM UINT32_MAX    /* any type and size: see http_stream_body() */

#define HTTP_PARAM_MAX 64	   /* buffer size for a path parameter */
#define HTTP_RATE_MIN 2048	   /* bytes per second that a streamed body must sustain */
#define HTTP_HEADER_VALUE_MAX 512  /* bytes of a formatted response header value */
#define HTTP_BLOCK (128u << 10)	   /* block size of a streamed response */
#define HTTP_DIRECT_MIN (8u << 20) /* smallest transfer that uses direct I/O */

struct http_conn;
struct http_req;

/* The credentials that the server verifies before it calls a route's handler. */
enum http_auth {
	HTTP_AUTH_NONE = 1,
	/* An access token. It stays valid after its device is removed, so this suits handlers whose
	 * own command or query makes the account's shard check the device. */
	HTTP_AUTH_TOKEN,
	/* An access token whose device, according to the account's shard, is still active. */
	HTTP_AUTH_DEVICE,
	/* In addition, a fresh signature of the request by the device's auth key. */
	HTTP_AUTH_SIGNED,
	HTTP_AUTH_AUDITOR,	    /* an auditor credential */
	HTTP_AUTH_AUDITOR_OPTIONAL, /* without one, the limits on anonymous reads apply */
};

struct http_route {
	const char *method;
	/* "{}" matches one segment, which is stored in r->param. A final "{*}" matches one or more
	 * segments, which the handler finds in r->url. */
	const char *path;
	/* Responds with http_reply() or http_problem(), possibly after returning. */
	void (*handle)(struct http_req *r);
	enum http_auth auth; /* HTTP_AUTH_NONE or HTTP_AUTH_TOKEN if the body is streamed */
	uint32_t body_max;   /* limit of the required JSON body, or HTTP_BODY_NONE or _STREAM */
};

struct http_req {
	const struct http_env *env;
	const struct http_route *route;
	void *context; /* registered with the route: see http_add_routes() */

	/* The request. */
	const char *method, *url, *version; /* borrowed from the transport */
	char *target;			    /* the path and the query, before percent-decoding */
	char param[HTTP_PARAM_MAX];	    /* the path segment that matched "{}" */
	bool is_head;			    /* the method is HEAD */
	uint64_t length;		    /* Content-Length */
	struct buf body;
	struct token_claims claims; /* of the access token; zero without one */
	uint64_t signed_counter; /* with HTTP_AUTH_SIGNED: the device's, including this request */
	uint64_t start_us;	 /* monotonic */
	struct trace_span span;	 /* active if the request is sampled */

	/* The shard call in flight. It is canceled if the request ends. */
	struct router_call *call;
	bool write_admitted; /* further commands need not check the write rate */

	/* The response. */
	unsigned status;	 /* 0 until the handler responds */
	struct buf reply;	 /* the body */
	struct json_writer json; /* writes `reply`: see http_begin_json() */
	unsigned retry_s;	 /* Retry-After, or 0 */
	char etag[24];		 /* ETag, or empty */

	/* The server's state, which is opaque to handlers. */
	struct http_conn *conn;
	struct http_flow *flow;
	struct http_response *response;
	struct http_reservation *reservation;
	struct http_attachment *attachments;
};

static inline bool http_is_auditor_route(const struct http_route *route)
{
	return route->auth == HTTP_AUTH_AUDITOR || route->auth == HTTP_AUTH_AUDITOR_OPTIONAL;
}

/* True if the route requires an access token. */
static inline bool http_is_token_route(const struct http_route *route)
{
	return route->auth != HTTP_AUTH_NONE && !http_is_auditor_route(route);
}

/* Returns the request's instance of `struct tag`, in which a handler keeps its state between
 * callbacks. The first use creates it, zeroed. It is wiped and freed when the request ends.
 * The state is private to the calling file. */
#define HTTP_STATE(r, tag) ((struct tag *)http_state(r, #tag " " __FILE__, sizeof(struct tag)))
void *http_state(struct http_req *r, const char *tag, size_t size);

/* Returns a new, empty buffer that counts against the client's memory budget, and that is freed
 * when the request ends. */
struct buf *http_buffer(struct http_req *r);

/* Calls cleanup() when the request ends, whether or not it has been answered, and before its state
 * is freed. The function that was added last runs first. */
void http_add_cleanup(struct http_req *r, void (*cleanup)(struct http_req *r));

/* Runs the route's handler within the client's fair share of the event loop, now or later. Call it
 * from the callback that completes http_env.authorize. */
void http_schedule_handler(struct http_req *r);

/* Returns the monotonic time. */
static inline uint64_t http_now_ms(const struct http_req *r)
{
	return clock_ms(r->env->io->clock);
}

/* Returns the Unix time. */
static inline uint64_t http_wall_ms(const struct http_req *r)
{
	return clock_wall_ms(r->env->io->clock);
}

/* Responds with r->reply as the body. `type` is the Content-Type or NULL, and is borrowed. */
void http_reply(struct http_req *r, unsigned status, const char *type);

/* Replaces r->reply with an open JSON object, and returns its writer, which is &r->json. */
struct json_writer *http_begin_json(struct http_req *r);
/* Closes that object, including any arrays and objects that are open in it, and responds. */
void http_reply_json(struct http_req *r, unsigned status);

/* Adds a response header. The value must be shorter than HTTP_HEADER_VALUE_MAX and must not
 * contain unvalidated client input. */
void http_set_header(struct http_req *r, const char *name, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));

/* Like http_set_header(), for a value of any length. */
void http_set_header_text(struct http_req *r, const char *name, const char *value);

/* Responds with problem details (RFC 9457) of type /problems/NAME. `detail` may be NULL. */
void http_problem(struct http_req *r, unsigned status, const char *name, const char *title,
		  const char *detail);

/* Responds with the problem for a shard status code (ST_*). */
void http_problem_status(struct http_req *r, int status);

/* Responds with the problem for a shard result, including extension fields such as the current
 * devices. */
void http_problem_result(struct http_req *r, const struct fsm_result *res);

/* Like http_problem_status(), for a problem whose extension fields the caller has written since
 * http_begin_json(). */
void http_problem_extended(struct http_req *r, int status);
/* The same for a problem that has no shard status code. Only its `detail` may be client input. */
void http_reply_problem(struct http_req *r, struct wire_problem problem);

/* Offers a limit for the RateLimit headers, which report the one that has the fewest tokens left.
 * Borrows only limit->name. */
void http_report_limit(struct http_req *r, const struct rate_limit *limit,
		       const struct rate_status *status);

/* Responds with 429 for the named limit. `ms` is the time until a retry can succeed. */
void http_rate_limited(struct http_req *r, const char *bucket, uint64_t ms);

/* Responds to a failed shard call: 500 for ERR_FORMAT, or else 503 with a field that states
 * whether the command may have been applied. */
void http_problem_call(struct http_req *r, int err);

/* Returns a query parameter, or NULL if it is absent. */
const char *http_query_param(struct http_req *r, const char *name);

/* Parses a decimal query parameter of at most `max`. Returns false and leaves *v unchanged if
 * the parameter is absent or invalid. In the latter case it also sets *invalid, which the
 * caller initializes to false. */
bool http_query_u64(struct http_req *r, const char *name, uint64_t max, uint64_t *v, bool *invalid);

/* Returns a request header, or NULL if it is absent. */
const char *http_header(struct http_req *r, const char *name);

/* True if `list` is "*" or contains `etag`, with or without the W/ prefix (RFC 9110 section
 * 13.1). */
bool http_etag_matches(const char *list, const char *etag);

/* Verifies the access token and fills r->claims, for routes on which the token is optional.
 * Returns false after responding with an error. */
bool http_authenticate(struct http_req *r);
/* Responds to invalid credentials: 401, or 429 if the address has failed too often. */
void http_auth_failed(struct http_req *r, const char *title, const char *detail);
/* Returns the client's key in the scheduler (gateway/limits/scheduler.h), which identifies its
 * account or, without authentication, its address. */
uint64_t http_client(const struct http_req *r);

/* Reserves r->length bytes for a body that is kept in memory. Call at most once, and only for
 * HTTP_BODY_STREAM routes; the server reserves all other bodies. Returns false after responding
 * with 429. */
bool http_reserve_body(struct http_req *r);
/* Takes one of the gateway's slots for media uploads and downloads until the request ends.
 * Returns false after responding with 429. Call at most once per request. */
bool http_admit_transfer(struct http_req *r);
/* Reports the current size of the request's buffers to the scheduler. */
void http_report_buffers(struct http_req *r);

/* Frees r->body before the request ends. Handlers must not resize or free it themselves. */
void http_release_body(struct http_req *r);

/* Accepts the body of an HTTP_BODY_STREAM route, whose handler runs as soon as the header arrives.
 * If the handler responds instead, a connection with a pending body is closed.
 *
 * on_data() returns how many of the n bytes it consumed. If that is fewer than n, delivery
 * pauses until http_stream_resume(). on_end() runs after the last byte and must lead to a
 * response. After an earlier response, the rest of a small body is discarded, and a large body
 * causes the connection to close without the response.
 *
 * A client that stalls for IO_BODY_TIMEOUT_MS or stays below HTTP_RATE_MIN is disconnected, and
 * the cleanup functions run. */
void http_stream_body(struct http_req *r,
		      size_t (*on_data)(struct http_req *r, const void *p, size_t n),
		      void (*on_end)(struct http_req *r));

/* Enables direct I/O for a streamed body. If at least HTTP_DIRECT_MIN bytes remain after an
 * on_data() call, transfer() takes over. It reads up to `remaining` bytes from http_socket(),
 * on any thread, and then calls http_transferred() on the event loop. This repeats until
 * on_end() runs or the client disconnects. The connection closes after the response. */
void http_enable_direct_body(struct http_req *r,
			     void (*transfer)(struct http_req *r, uint64_t remaining));

/* Returns the request's socket. A thread that may outlive the request must use a duplicate. */
int http_socket(const struct http_req *r);

/* Reports that transfer() has moved n bytes, and whether it encountered EOF or an error. */
void http_transferred(struct http_req *r, uint64_t n, bool disconnected);

/* Responds with a streamed body of `len` bytes. fill() writes up to n bytes from `offset` on
 * and returns their number. It returns 0 to pause until http_stream_resume(), or -1 to close
 * the connection. */
void http_reply_stream(struct http_req *r, unsigned status, const char *type, uint64_t len,
		       ssize_t (*fill)(struct http_req *r, uint64_t offset, void *to, size_t n));

/* Resumes a paused request or response body. */
void http_stream_resume(struct http_req *r);

/* Responds to a suspended request with `len` bytes through direct I/O. transfer() writes up to
 * `remaining` bytes to http_socket() and calls http_transferred(). The connection closes
 * afterwards. */
void http_reply_direct(struct http_req *r, unsigned status, const char *type, uint64_t len,
		       void (*transfer)(struct http_req *r, uint64_t remaining));

/* Writes the key under which per-address limits count the client, resolved through any
 * trusted proxies. Clients that a proxy fails to identify share a key. Returns false if
 * the client is exempt: it is on loopback and the gateway is not behind a proxy. */
bool http_address(const struct http_req *r, uint8_t out[8]);

/* True if the client is on loopback or on a private network, and no HTTP proxy has forwarded the
 * request. */
bool http_client_is_private(struct http_req *r);
/* True if the request came from loopback with a loopback Host header, which rules out DNS
 * rebinding, and shows no sign of a proxy or of another site. A proxy can hide itself, so this
 * does not replace authentication. */
bool http_client_is_local(struct http_req *r);

/* Calls on_timer() after `ms`, or as soon as the gateway starts draining. A request has one
 * timer. */
void http_set_timer(struct http_req *r, uint64_t ms, void (*on_timer)(struct http_req *r));

/* Returns true if a handler may keep polling: the monotonic time deadline_ms has not been reached,
 * and the gateway is not draining. */
static inline bool http_may_wait(const struct http_req *r, uint64_t deadline_ms)
{
	return http_now_ms(r) < deadline_ms && !r->env->io->draining;
}

/* True if the client has closed its side. libmicrohttpd does not detect this for a
 * suspended request. */
bool http_client_disconnected(const struct http_req *r);

/* Responds with 101 and the given Sec-WebSocket-Accept and Sec-WebSocket-Protocol values. The
 * socket then passes to the route's upgrade callback. */
void http_upgrade(struct http_req *r, const char *accept, const char *protocol);

#endif
