/* Requests, as the rest_*.c files see them: the HTTP library has parsed the head,
 * our own check has passed, the body is here whole, or comes in parts. */
#ifndef QUIPU_GATEWAY_HTTP_HTTP_H
#define QUIPU_GATEWAY_HTTP_HTTP_H

#include "base/proto/wire.h"
#include "gateway/http/server.h"

#include <sys/types.h>

/* Body size limits for http_route.body, in bytes. */
#define HTTP_BODY_SMALL (8u << 10)     /* the default */
#define HTTP_BODY_KEYS (96u << 10)     /* batches of keys, and small encrypted objects */
#define HTTP_BODY_MESSAGE (192u << 10) /* a message and its keys in base64url */
#define HTTP_PARAM_MAX 64
#define HTTP_RATE_MIN 2048	 /* bytes per second that a streamed body must sustain */
#define HTTP_SAY_MAX 512	 /* value of a field of the answer */
#define HTTP_STREAM UINT32_MAX	 /* http_route.body: see http_body() */
#define HTTP_BLOCK (128u << 10)	 /* of an answer that comes in parts */
#define HTTP_PAST_MIN (8u << 20) /* still to come of a body, or in an answer: direct_io.c */

struct MHD_Connection;
struct http_req;

/* http_route.bearer: the request also needs a fresh signature by the device's auth key.
 * Cannot be combined with HTTP_STREAM, because the signature covers the body. */
#define HTTP_SIGNED 2

struct http_route {
	const char *method;
	const char *path; /* one "{}" matches one segment */
	/* Answers with http_reply() or http_problem(), now or later. */
	void (*handle)(struct http_req *r);
	uint8_t bearer; /* true or HTTP_SIGNED: needs an access token, r->claims */
	uint32_t body;	/* needs a JSON body, of so many bytes at most; true:
				    HTTP_BODY_SMALL; HTTP_STREAM: any body, in parts */
};

#define HTTP_REQ_MAGIC 0x68747270u

struct http_req {
	uint32_t magic;
	struct list link; /* all requests of the gateway */
	struct http *server;
	const struct http_env *env;
	void *state;		   /* registered with the route: see http_add_routes() */
	http_upgrade_cb *upgraded; /* NULL unless the route upgrades the connection */
	struct MHD_Connection *mc;
	const struct http_route *route;
	char *target; /* raw */
	size_t target_len;
	struct buf body, reply;
	struct buf keep;       /* a handler's, for what it waits for */
	struct buf fields;     /* http_say() */
	uint64_t length;       /* of the body, as the head has it */
	unsigned status;       /* 0: not answered yet */
	const char *type;      /* of the reply */
	unsigned retry_s;      /* Retry-After, 0: none */
	char etag[24];	       /* ETag; empty: none */
	struct limit limit_of; /* RateLimit: the one with the fewest permits left; no
				    name: none was asked */
	struct limit_left limit_left;
	bool checked, delayed, begun, close, suspended, queued, upgrade, v10;
	bool head;			    /* HEAD: a GET whose content stays here */
	const char *url, *method, *version; /* borrowed from the library */
	/* budget.c */
	struct http_usage *usage;     /* of the authenticated device, or NULL */
	struct http_usage *transfers; /* of the client, if this is a media transfer */
	uint64_t reserved;	      /* bytes reserved for the body */
	/* stream.c */
	uint8_t stream;
	bool broken;	  /* its answer must not look like a whole one */
	uint64_t left_ms; /* of its time, while it waits */
	uint64_t got;	  /* of the body, by part() */
	size_t (*part)(struct http_req *r, const void *p, size_t n);
	void (*end)(struct http_req *r);
	ssize_t (*fill)(struct http_req *r, uint64_t at, void *to, size_t n);
	uint64_t fill_len;
	/* direct_io.c */
	void (*pass)(struct http_req *r);
	uint64_t left; /* bytes that are still to pass */
	void *poll;    /* uv_poll_t */
	bool past;
	char param[HTTP_PARAM_MAX];
	char id[17]; /* request id: instance of problems */
	struct token_claims claims;
	uint64_t start_us;
	/* What a handler waits for; cancelled with the request. */
	struct route_call *call;
	bool write_admitted; /* passed the byte rate check in rest_submit() */
	void *aside;	     /* of a handler, gone with the request by `drop` */
	void (*drop)(struct http_req *r);
	struct result ack;
	uint64_t account, from, to;
	uint32_t n_devices, limit;
	bool back;
	uint64_t until_ms; /* long poll: answer by then */
	uint64_t later_ms; /* call `later` then; 0: not */
	void (*later)(struct http_req *r);
};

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

/* r->reply is the content. */
void http_reply(struct http_req *r, unsigned status, const char *type);
/* A field of the answer, at most HTTP_SAY_MAX bytes of our own making. */
void http_say(struct http_req *r, const char *name, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));
/* The same of any length. */
void http_say_text(struct http_req *r, const char *name, const char *value);
/* problem+json; detail may be NULL and say anything */
void http_problem(struct http_req *r, unsigned status, const char *name, const char *title,
		  const char *detail);
/* The same for an outcome of a shard (status.tbl). */
void http_problem_status(struct http_req *r, int status);
/* And with what the shard said of how to mend it. */
void http_problem_result(struct http_req *r, const struct result *res);
/* The problem of a status with more members: `more` is their JSON, "\"tries\":3". */
void http_problem_extended(struct http_req *r, int status, const char *more, ...)
	__attribute__((format(printf, 3, 4)));
/* 429 with the bucket's name; there is a permit in `ms`. */
void http_rate_limited(struct http_req *r, const char *bucket, uint64_t ms);
/* A call that did not come through: 503 with the outcome. */
void http_problem_route(struct http_req *r, int err);
/* Query parameter; NULL when absent. */
const char *http_arg(struct http_req *r, const char *name);
/* Whole decimal number <= max; false: absent (then *v is untouched) or bad
 * (*bad is set). */
bool http_arg_u64(struct http_req *r, const char *name, uint64_t max, uint64_t *v, bool *bad);
const char *http_field(struct http_req *r, const char *name);
/* For a route that takes other permission too: r->claims of its token; false: answered. */
bool http_bearer(struct http_req *r);
/* Responds to invalid credentials: 401, or 429 if the address has failed too often. */
void http_auth_failed(struct http_req *r, const char *detail);
/* Returns the scheduler's key of the account or address that is charged for the request. */
uint64_t http_client(const struct http_req *r);
/* Reserves r->length bytes for a body that is kept in memory. Call at most once, and only
 * for HTTP_STREAM routes; for the others it has been done. false: 429 was sent. */
bool http_reserve_body(struct http_req *r);
/* Takes one of the gateway's slots for media uploads and downloads until the request ends.
 * Returns false after responding with 429. Call at most once per request. */
bool http_admit_transfer(struct http_req *r);
/* Reports the current size of the request's buffers to the scheduler. */
void http_report_buffers(struct http_req *r);

/* Frees r->body before the request ends. Handlers must not resize or free it themselves. */
void http_release_body(struct http_req *r);

/* The handler of an HTTP_STREAM route is called with the head.  It answers, which ends the
 * connection where a body would follow, or says now or later who takes the body:
 *	part()  says how many of the n bytes it took; fewer: no more until http_more()
 *	end()   all of it has come; answers, now or later
 * An answer out of part() or between two: the rest is thrown away, or, where it is long,
 * the connection ends without one.  Who sends nothing for IO_BODY_TIMEOUT_MS, or less than
 * HTTP_RATE_MIN bytes a second for longer, is cut off; r->drop hears of it. */
void http_body(struct http_req *r, size_t (*part)(struct http_req *r, const void *p, size_t n),
	       void (*end)(struct http_req *r));
/* The same for who can read a socket: of a body that is HTTP_PAST_MIN longer than its first
 * part the rest comes by pass(), which has up to r->left bytes read from http_socket(), on
 * whatever thread, and has http_passed() called on the loop: n bytes have come; `gone`: and
 * no more will.  Then comes pass() again when there are some, or end(), or the connection's
 * end.  The answer ends it too.  The descriptor is the library's: a copy outlives it. */
void http_body_past(struct http_req *r, void (*pass)(struct http_req *r));
int http_socket(const struct http_req *r);
void http_passed(struct http_req *r, uint64_t n, bool gone);
/* An answer of `len` bytes by parts: fill() puts the next ones, those from `at` on, and
 * says how many; 0: there are none until http_more(); -1: it cannot go on, which ends the
 * connection. */
void http_reply_parts(struct http_req *r, unsigned status, const char *type, uint64_t len,
		      ssize_t (*fill)(struct http_req *r, uint64_t at, void *to, size_t n));
void http_more(struct http_req *r);
/* The same for who can write to a socket, for answers of HTTP_PAST_MIN and more: pass() has
 * up to r->left bytes written to http_socket(), and as above http_passed() called.  The
 * connection ends with it. */
void http_reply_past(struct http_req *r, unsigned status, const char *type, uint64_t len,
		     void (*pass)(struct http_req *r));

/* Writes the key under which per-address limits count the client, resolved through any
 * trusted proxies. Clients that a proxy fails to identify share a key. Returns false if
 * the client is exempt: it is on loopback and the gateway is not behind a proxy. */
bool http_address(const struct http_req *r, uint8_t out[8]);
/* True if the client is known to be on this machine or on a private network. */
bool http_client_is_private(struct http_req *r);

/* Have `later` called after `ms`, when the gateway drains at once. */
void http_later(struct http_req *r, uint64_t ms, void (*later)(struct http_req *r));

/* The client has left, or at least ended its side: the library does not look while
 * a request waits. */
bool http_gone(const struct http_req *r);

/* http.c, for gateway/ws/handshake.c: answer with 101 and hand the socket to conn_open(). */
void http_upgrade(struct http_req *r, const char *accept, const char *protocol);

#endif
