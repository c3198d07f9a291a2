/* Lifecycle of the HTTP server, and registration of routes. The server has no routes of its own.
 * Request handlers use gateway/http/http.h. */
#ifndef QUIPU_GATEWAY_HTTP_SERVER_H
#define QUIPU_GATEWAY_HTTP_SERVER_H

#include "base/crypto/tls.h"
#include "base/server/conf.h"
#include "gateway/auth/token.h"
#include "gateway/limits/admission.h"
#include "gateway/net/io.h"
#include "gateway/routing/router.h"

struct http;
struct http_req;
struct http_route;
struct sign_key;
struct tls_conn;

/* The dependencies that the server and all handlers share. */
struct http_env {
	struct io_context *io;
	const struct conf *conf;
	struct router *router;
	struct admit *admit; /* trusted proxies and the connection rate limit */
	struct rate_limiter *limits;
	struct auditor_gate *auditors;	/* gateway/auth/auditor.h */
	const struct token_keys *keys;	/* the owner may replace them between callbacks */
	const struct sign_key *log_key; /* transparency.key */
	struct key_check *key_check;	/* gateway/routing/key_check.h */
	const struct witness_config *witnesses;
	/* Runs in place of a route's handler, once the body has arrived. Makes the checks of
	 * http_route.auth that need a shard, and then either calls the handler or responds. */
	void (*authorize)(struct http_req *r);
};

/* Creates a server that borrows `env`. Returns ERR_IO if libmicrohttpd fails to start. */
int http_open(struct http **out, const struct http_env *env, struct err *e);
/* Responds to suspended requests with 503 and closes all connections. Accepts NULL. */
void http_close(struct http *h);

/* Registers a static table of routes that ends with a NULL method. The first match wins.
 * Handlers find `context` in r->context. http_close() calls release(context), unless `release` is
 * NULL, after the last request has ended. */
void http_add_routes(struct http *h, const struct http_route *routes, void *context,
		     void (*release)(void *context));
/* Like http_add_routes(), for paths that are known only at run time. The routes have no path of
 * their own, and match each decoded path for which has_path() returns true. */
void http_add_dynamic_routes(struct http *h, const struct http_route *routes, void *context,
			     void (*release)(void *context),
			     bool (*has_path)(const void *context, const char *path));

/* Receives ownership of a connection after its 101 response. `tls` is NULL for plaintext.
 * `client` is the scheduler's key for the address, and `in` holds the bytes after the request. */
typedef void http_upgrade_cb(struct http_req *r, int fd, struct tls_conn *tls, uint64_t client,
			     const struct buf *in);
/* Registers routes whose handlers either respond or call http_upgrade() before they return. */
void http_add_upgrade_routes(struct http *h, const struct http_route *routes, void *context,
			     http_upgrade_cb *upgraded);

/* Takes ownership of an accepted socket. `tls` is NULL unless gateway.tls_cert is set. */
void http_accept(struct http *h, int fd, const struct sockaddr_in6 *client, struct tls_ctx *tls);

/* Processes new and resumed connections. Call once per loop iteration. */
void http_flush(struct http *h);
/* Call http_tick() at this monotonic time, and at least once per second. */
uint64_t http_deadline_ms(const struct http *h);
void http_tick(struct http *h, uint64_t now_ms);

/* Returns the number of open HTTP connections, excluding upgraded ones. */
uint32_t http_connections(const struct http *h);
/* Returns the number of media uploads and downloads in progress. */
uint32_t http_transfers(const struct http *h);

#endif
