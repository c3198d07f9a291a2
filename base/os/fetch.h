/* An asynchronous HTTP client for the tools and for the server's outgoing requests, such as those
 * to SMS and push providers and S3. It runs libcurl on a libuv loop and uses HTTP/2 where
 * available. Call it only from that loop.
 *
 * To prevent server-side request forgery, every URL is treated as untrusted. Redirects are not
 * followed and certificates are verified. Unless a request sets allow_private, it must use
 * HTTPS and a public address. The address is validated when connecting, which defeats DNS
 * rebinding.
 *
 * Requests use the proxy that the environment names (base/os/curl_env.h). The proxy resolves host
 * names that the operator chose. For a request with untrusted_host, the client resolves and
 * validates the name itself, and asks the proxy for a tunnel to that address.
 *
 * A client has two connection pools, one for requests with allow_private and one for all others,
 * so that a connection to an unvalidated address is never reused for an untrusted URL.
 *
 * Large bodies are streamed through the read_body() and on_data() callbacks, either of which
 * can pause the transfer until fetch_resume(). Streaming uses HTTP/1.1, because libcurl buffers
 * the data of a paused HTTP/2 stream. */
#ifndef QUIPU_BASE_OS_FETCH_H
#define QUIPU_BASE_OS_FETCH_H

#include "base/buf.h"
#include "base/err.h"
#include "base/list.h"

#include <stdint.h>
#include <sys/socket.h>

#define FETCH_OPEN_MAX 1000	       /* Maximum requests in flight. */
#define FETCH_QUEUED_MAX 8192	       /* Maximum requests that are waiting to start. */
#define FETCH_RESPONSE_MAX (64u << 10) /* Default limit on a buffered response body, in bytes. */
#define FETCH_HEADERS_MAX 12

struct fetch;

enum fetch_action {
	FETCH_CONTINUE,
	FETCH_PAUSE, /* The chunk was consumed; pause until fetch_resume(). */
	FETCH_STOP,  /* Abort the transfer; done() receives status 0. */
};

struct fetch_req {
	/* Set by the caller. Pointers must stay valid until done() or fetch_cancel(). */
	const char *url;
	const char *headers[FETCH_HEADERS_MAX]; /* "Name: value"; unused entries are NULL. */
	const char *user;   /* "name:password" for Basic authentication, or NULL. */
	const char *method; /* NULL means POST if there is a body, otherwise GET. */
	const char *ca;	    /* PEM file of trusted CA certificates, or NULL for the default. */
	bool ca_only;	    /* With `ca`, do not also trust the system's CA directory. */
	const void *body;
	size_t body_len;
	/* Alternative to `body` that streams body_len bytes. Copies up to n bytes to `to` and
	 * returns the count; returning 0 pauses the upload. */
	size_t (*read_body)(struct fetch_req *r, void *to, size_t n);
	/* If set, receives the body of a 2xx response in chunks. Neither streaming callback may
	 * cancel a request. */
	enum fetch_action (*on_data)(struct fetch_req *r, const void *p, size_t n);
	size_t response_max; /* In bytes; 0 means FETCH_RESPONSE_MAX. */
	uint32_t chunk_max;  /* Buffer for streaming, in bytes; 0 means libcurl's default. */
	/* Total timeout, or inactivity timeout when streaming. 0 means 10 seconds. */
	uint32_t timeout_ms;
	bool allow_private;  /* Allow plain HTTP and private addresses. */
	bool untrusted_host; /* A client chose the host, so a proxy must not resolve it. */
	/* `status` is the HTTP status, or 0 if the transfer failed, in which case `reason`
	 * describes the failure. `response` is valid only during the call. */
	void (*done)(struct fetch_req *r, unsigned status, const struct buf *response,
		     const char *reason);
	void *arg;
	/* Results, valid in done(). */
	uint32_t retry_after_s;	   /* From the Retry-After header, or 0. */
	bool address_rejected;	   /* The address was rejected because it is not public. */
	bool connection_lost;	   /* The connection was lost; a retry may succeed. */
	bool certificate_rejected; /* The server's certificate or `ca` is invalid. */
	/* Private to fetch.c. */
	struct list link;
	struct fetch *fetch;
	void *curl, *header_list, *connect_to;
	enum fetch_route {
		FETCH_DIRECT,
		FETCH_RESOLVE, /* Finding a public address to request from the proxy. */
		FETCH_PROXY,
	} route;
	char address[48]; /* The result of FETCH_RESOLVE, with brackets for IPv6; or empty. */
	struct buf response;
	struct list resume;
	bool held, paused; /* held: the caller requested a pause. paused: libcurl has paused. */
	bool too_large;	   /* The response exceeded response_max. */
	char error[256];
};

/* Creates a client on `loop` (a uv_loop_t). Returns 0, or ERR_IO if libcurl cannot be
 * initialized. */
int fetch_open(struct fetch **out, void *loop, struct err *e);

/* Cancels all requests and frees the client. Its handles close during later loop iterations. */
void fetch_close(struct fetch *f);

/* Queues a request. r->done() is called once, never from inside this call. Returns 0, or
 * ERR_FULL without a callback if FETCH_QUEUED_MAX requests are queued. */
int fetch_send(struct fetch *f, struct fetch_req *r);

/* Aborts a request without calling done(). Does nothing if the request has completed. */
void fetch_cancel(struct fetch_req *r);

/* Resumes a paused transfer in a later loop iteration. Harmless if the request is not paused or
 * has completed. */
void fetch_resume(struct fetch_req *r);

/* Returns the default size of each connection pool: 256, or less if the process may open fewer
 * than 4,096 files. Further requests wait for a connection. */
unsigned fetch_pool_size(void);

/* Sets both the per-host (default 16) and the total connection limit of each pool to n. */
void fetch_set_connection_limit(struct fetch *f, unsigned n);

/* Returns a response header, or NULL if it is absent. Call it only from on_data(), or from
 * done() before `r` is reused. */
const char *fetch_response_header(const struct fetch_req *r, const char *name);

/* Returns true for loopback, private, link-local, multicast and reserved addresses. */
bool fetch_is_private_address(const struct sockaddr *sa);

#endif
