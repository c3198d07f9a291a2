/* A thread pool for blocking REST requests. Each thread has its own event loop and REST client. */
#include "tools/quipu-bench/worker_pool.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/clock.h"
#include "client/uv/rest.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define GATEWAYS_MAX 8
#define ATTEMPTS_MAX 60 /* for a request that fails with a transient error */

struct worker_thread {
	struct rest_worker worker; /* must be first: worker_request() casts from it */
	struct worker_pool *pool;
	pthread_t thread;
	uv_loop_t loop;
	struct client_rest *rest;
	bool responded;
};

struct worker_pool {
	struct worker_thread workers[WORKER_POOL_SIZE];
	char *gateways[GATEWAYS_MAX];
	unsigned n_gateways;
	void *arg;
	size_t n;
	int (*step)(struct rest_worker *worker, size_t i);
	atomic_size_t next, done;
	atomic_bool stop;
	pthread_mutex_t lock;
	struct err err; /* the first failure */
};

/* ---- Requests ---------------------------------------------------------------------------- */

static void on_response(void *arg, const struct client_response *response, const char *error)
{
	struct worker_thread *w = arg;

	w->responded = true;
	w->worker.status = response ? response->status : 0;
	w->worker.retry_s = response ? response->retry_s : 0;
	buf_clear(&w->worker.body);
	if (response)
		buf_put(&w->worker.body, client_response_body(response), response->length);
	else
		buf_puts(&w->worker.body, error);
}

void worker_request(struct rest_worker *worker, const struct client_request *r)
{
	struct worker_thread *w = (struct worker_thread *)worker;

	w->responded = false;
	AN(client_rest_call(w->rest, r, on_response, w));
	while (!w->responded)
		uv_run(&w->loop, UV_RUN_ONCE);
}

json_t *worker_request_json(struct rest_worker *worker, const char *method, const char *path,
			    const char *token, json_t *body)
{
	char *text = body ? json_dumps(body, JSON_COMPACT) : NULL;
	const struct client_request r = { .method = method,
					  .path = path,
					  .token = token,
					  .signer = worker->signer,
					  .body = text,
					  .body_len = text ? strlen(text) : 0 };
	json_t *o = NULL;
	unsigned i;

	for (i = 0; i < ATTEMPTS_MAX; i++) {
		worker_request(worker, &r);
		if (worker->status && worker->status < 500 && worker->status != 429)
			break;
		usleep(50000);
	}
	if (worker->status >= 200 && worker->status < 300)
		o = worker->body.len ?
			    json_loadb((const char *)worker->body.data, worker->body.len, 0, NULL) :
			    json_object();
	if (!o)
		err_set(&worker->err, ERR_INVALID, "%s %s failed with status %u: %.*s", method,
			path, worker->status,
			(int)(worker->body.len < 200 ? worker->body.len : 200),
			worker->body.data ? (const char *)worker->body.data : "");
	json_decref(body);
	free(text);
	return o;
}

json_t *json_bytes(const void *p, size_t n)
{
	struct buf b = BUF_INIT;
	json_t *o;

	base64url_put(&b, p, n);
	o = json_stringn((const char *)b.data, b.len);
	buf_release(&b);
	return o;
}

const char *json_text(const json_t *o, const char *name)
{
	const char *s = json_string_value(json_object_get(o, name));

	return s ? s : "";
}

/* ---- Threads ----------------------------------------------------------------------------- */

static void *run_worker(void *arg)
{
	struct worker_thread *w = arg;
	struct worker_pool *pool = w->pool;
	size_t i;

	while (!atomic_load(&pool->stop) && (i = atomic_fetch_add(&pool->next, 1)) < pool->n) {
		if (pool->step(&w->worker, i)) {
			pthread_mutex_lock(&pool->lock);
			if (!atomic_exchange(&pool->stop, true))
				pool->err = w->worker.err;
			pthread_mutex_unlock(&pool->lock);
		}
		atomic_fetch_add(&pool->done, 1);
	}
	return NULL;
}

int worker_pool_run(struct worker_pool *pool, size_t n,
		    int (*step)(struct rest_worker *worker, size_t i),
		    void (*on_progress)(void *arg, size_t done), double *seconds, struct err *e)
{
	uint64_t t0 = clock_us(&clock_real);
	unsigned i;

	pool->n = n;
	pool->step = step;
	atomic_store(&pool->next, 0);
	atomic_store(&pool->done, 0);
	for (i = 0; i < WORKER_POOL_SIZE; i++)
		AZ(pthread_create(&pool->workers[i].thread, NULL, run_worker, &pool->workers[i]));
	while (atomic_load(&pool->done) < n && !atomic_load(&pool->stop)) {
		usleep(5000);
		if (on_progress)
			on_progress(pool->arg, atomic_load(&pool->done));
	}
	for (i = 0; i < WORKER_POOL_SIZE; i++)
		pthread_join(pool->workers[i].thread, NULL);
	*seconds = (double)(clock_us(&clock_real) - t0) / 1e6;
	if (!atomic_load(&pool->stop))
		return 0;
	*e = pool->err;
	return e->code ? e->code : ERR_INVALID;
}

int worker_pool_open(struct worker_pool **out, const char *gateways, void *arg, struct err *e)
{
	struct worker_pool *pool = xcalloc(1, sizeof *pool);
	char *copy = xstrdup(gateways), *save, *t;
	unsigned i;
	int rv = 0;

	for (t = strtok_r(copy, ",", &save); t && pool->n_gateways < GATEWAYS_MAX;
	     t = strtok_r(NULL, ",", &save))
		pool->gateways[pool->n_gateways++] =
			xasprintf("%s%s", strncmp(t, "ws://", 5) ? "ws://" : "", t);
	free(copy);
	pool->arg = arg;
	pthread_mutex_init(&pool->lock, NULL);
	for (i = 0; i < WORKER_POOL_SIZE && !rv; i++) {
		struct worker_thread *w = &pool->workers[i];

		w->pool = pool;
		w->worker.arg = arg;
		w->worker.index = i;
		AZ(uv_loop_init(&w->loop));
		rv = client_rest_open(&w->rest, &w->loop, (const char *const *)pool->gateways,
				      pool->n_gateways, NULL, e);
	}
	*out = pool;
	return rv;
}

void worker_pool_close(struct worker_pool *pool)
{
	unsigned i;

	for (i = 0; pool && i < WORKER_POOL_SIZE; i++) {
		struct worker_thread *w = &pool->workers[i];

		if (!w->pool)
			continue;
		if (w->rest)
			client_rest_close(w->rest, NULL, NULL);
		uv_run(&w->loop, UV_RUN_DEFAULT);
		AZ(uv_loop_close(&w->loop));
		buf_release(&w->worker.body);
	}
	for (i = 0; pool && i < pool->n_gateways; i++)
		free(pool->gateways[i]);
	free(pool);
}
