/* The libcurl state that all clients on one libuv loop share, above all the idle connections, and
 * the settings that REST requests and stream connections have in common.
 *
 * Proxies and trusted certificates come from the environment (base/os/curl_env.h). */
#ifndef QUIPU_CLIENT_UV_HTTP_POOL_H
#define QUIPU_CLIENT_UV_HTTP_POOL_H

#include "base/list.h"
#include "base/os/curl_loop.h"
#include "client/delivery/upgrade.h"

#define HTTP_ERROR_MAX 300
#define HTTP_CONNECTION_LIFETIME_S 120L /* an older connection is not reused */

struct http_pool;

/* Returns a reference to the loop's pool. The first call in a process initializes libcurl. After
 * the last release, run the loop to let the pool's handles close. */
struct http_pool *http_pool_acquire(uv_loop_t *loop);
void http_pool_release(struct http_pool *pool);

struct http_transfer;

/* These run outside libcurl's callbacks, as must http_transfer_start() and _end(). */
struct http_transfer_events {
	void (*scheduled)(struct http_transfer *t); /* see http_transfer_schedule() */
	void (*completed)(struct http_transfer *t, bool ok);
};

/* A slot for one libcurl transfer at a time. */
struct http_transfer {
	CURL *easy; /* between http_transfer_prepare() and http_transfer_end() */
	/* "HOST:PORT: cause" after a failure. The first cause is kept. */
	char error[HTTP_ERROR_MAX];
	/* Private. */
	struct http_pool *pool;
	const struct http_transfer_events *on;
	struct list link;
	char authority[81], curl_error[CURL_ERROR_SIZE];
};

/* The pool must outlive the transfer. */
void http_transfer_init(struct http_transfer *t, struct http_pool *pool,
			const struct http_transfer_events *on);

/* Makes the loop call scheduled() once. May be called from anywhere on the loop's thread. */
void http_transfer_schedule(struct http_transfer *t);

/* Creates t->easy for `path` under `url`. If `ca` is not NULL, the server's certificate must be
 * issued by a CA in that PEM file or, with `also_system`, by one of the system's. */
void http_transfer_prepare(struct http_transfer *t, const struct gateway_url *url, const char *path,
			   const char *ca, bool also_system);
void http_transfer_start(struct http_transfer *t);
/* Aborts and frees t->easy, if any, and cancels a scheduled call. */
void http_transfer_end(struct http_transfer *t);

/* Set t->error, unless it is set, from a text or from a result of libcurl. */
void http_transfer_set_error(struct http_transfer *t, const char *cause);
void http_transfer_set_result(struct http_transfer *t, CURLcode result);

/* Returns 0 if `ca` is NULL or looks like a PEM file of certificates, or else ERR_TLS. Does not
 * initialize libcurl or TLS. */
int http_check_ca(const char *ca, struct err *e);

#endif
