/* A pool of threads that make blocking REST requests. It runs multi-step flows, such as
 * registration, for many accounts concurrently. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_WORKER_POOL_H
#define QUIPU_TOOLS_QUIPU_BENCH_WORKER_POOL_H

#include "base/buf.h"
#include "client/http/http.h"

#include <jansson.h>

#define WORKER_POOL_SIZE 64

struct rest_worker {
	void *arg;			      /* as passed to worker_pool_open() */
	unsigned index;			      /* from 0 to WORKER_POOL_SIZE - 1 */
	struct err err;			      /* set by a step that fails */
	const struct device_identity *signer; /* signs worker_request_json(); may be NULL */
	/* The last response. After a transport error, `status` is 0 and `body` describes the
	 * error. */
	unsigned status;
	uint64_t retry_s; /* from Retry-After */
	struct buf body;
};

struct worker_pool;

/* Creates a pool. `gateways` is a comma-separated list of host:port. Returns 0 or an ERR_*
 * code. Call worker_pool_close() in either case. */
int worker_pool_open(struct worker_pool **out, const char *gateways, void *arg, struct err *e);
void worker_pool_close(struct worker_pool *pool);

/* Runs step() on the workers for each i from 0 to n - 1, and stores the elapsed time in
 * *seconds. Stops at the first failure and returns its error. The calling thread blocks and
 * periodically calls `on_progress`, which may be NULL. */
int worker_pool_run(struct worker_pool *pool, size_t n,
		    int (*step)(struct rest_worker *worker, size_t i),
		    void (*on_progress)(void *arg, size_t done), double *seconds, struct err *e);

/* Performs one request and stores the response in `worker`. */
void worker_request(struct rest_worker *worker, const struct client_request *r);

/* Sends `body`, taking ownership of it, and retries transient failures. Returns the response,
 * which the caller owns, or NULL with worker->err set. */
json_t *worker_request_json(struct rest_worker *worker, const char *method, const char *path,
			    const char *token, json_t *body);

/* Returns a new JSON string with the `n` bytes at `p` in base64url. */
json_t *json_bytes(const void *p, size_t n);
/* Returns a string field of `o`, or "" if it is absent. */
const char *json_text(const json_t *o, const char *name);

#endif
