/* The REST client of libquipu's native host, on a libuv loop. It runs one request at a time, and
 * fails over to the next gateway if there is no response. The caller interprets status codes and
 * retries. All clients on a loop share their connections and proxy settings
 * (client/uv/http_pool.h).
 *
 * A GET follows one redirect, typically to a CDN (docs/internals/media.md), without the access
 * token. If that fails, it is repeated at the gateway with ?direct=1, which disables the
 * redirect. */
#ifndef QUIPU_CLIENT_UV_REST_H
#define QUIPU_CLIENT_UV_REST_H

#include "client/http/http.h"

#include <uv.h>

#define REST_CALL_MS 10000	       /* timeout of a request, per gateway */
#define REST_IDLE_MS 30000	       /* idle timeout of a streaming request */
#define REST_STREAM_CHUNK (128u << 10) /* bytes of a streamed body buffered at a time */

struct client_rest;

/* Creates a client. The arguments are copied. `ca` is a PEM file, or NULL for the system's trust
 * store. Returns 0, or ERR_CONFIG for a malformed URL. */
int client_rest_open(struct client_rest **out, uv_loop_t *loop, const char *const *gateways,
		     unsigned n_gateways, const char *ca, struct err *e);

/* Creates another client for the same gateways. Both learn which gateway responds. */
struct client_rest *client_rest_share(const struct client_rest *r);

/* Copies and starts a request, or returns false if one is in progress. `done` runs once, in a
 * later loop iteration. If no gateway responded, `response` is NULL and `error` gives the
 * cause. */
bool client_rest_call(struct client_rest *r, const struct client_request *request,
		      void (*done)(void *arg, const struct client_response *response,
				   const char *error),
		      void *arg);

/* Callbacks for bodies that are too large to buffer or to transfer within REST_CALL_MS. */
struct client_stream {
	/* Optional. Fills p with the next n bytes of the request body, whose total size is
	 * body_len. Returning false fails the request. */
	bool (*read_body)(void *arg, void *p, size_t n);
	/* Optional. Receives the response body in parts. Returning false aborts the request. */
	bool (*on_body)(void *arg, const struct client_response *response, const void *p, size_t n);
	void *arg;
};
/* Like client_rest_call(), but streams the bodies and tries only one gateway. After a failure,
 * the next request uses the next gateway. */
bool client_rest_stream(struct client_rest *r, const struct client_request *request,
			const struct client_stream *stream,
			void (*done)(void *arg, const struct client_response *response,
				     const char *error),
			void *arg);

/* Keeps the later requests of this client, and of those that share its state, off the connections
 * that exist now. */
void client_rest_discard_connections(struct client_rest *r);

/* Frees the client. A request in progress is canceled without calling its `done`. `closed`
 * runs after the memory is freed, possibly before this function returns. Run the loop afterwards
 * to let handles close. */
void client_rest_close(struct client_rest *r, void (*closed)(void *arg), void *arg);

#endif
