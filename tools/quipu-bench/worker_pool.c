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
#define TRIES_MAX 60 /* of a call that is refused for now */

struct worker {
	struct hand hand; /* first */
	struct crew *crew;
	pthread_t thread;
	uv_loop_t loop;
	struct client_rest *rest;
	bool answered;
};

struct crew {
	struct worker workers[CREW_HANDS];
	char *gateways[GATEWAYS_MAX];
	unsigned n_gateways;
	void *arg;
	size_t n;
	int (*step)(struct hand *h, size_t i);
	atomic_size_t next, done;
	atomic_bool stop;
	pthread_mutex_t lock;
	struct err err; /* the first one */
};

/* ---- calls ---------------------------------------------------------------- */

static void on_answer(void *arg, const struct answer *a, const char *why)
{
	struct worker *w = arg;

	w->answered = true;
	w->hand.status = a ? a->status : 0;
	w->hand.retry_s = a ? a->retry_s : 0;
	buf_clear(&w->hand.body);
	if (a)
		buf_put(&w->hand.body, answer_body(a), a->length);
	else
		buf_puts(&w->hand.body, why);
}

void hand_call(struct hand *h, const struct request *r)
{
	struct worker *w = (struct worker *)h;

	w->answered = false;
	AN(client_rest_call(w->rest, r, on_answer, w));
	while (!w->answered)
		uv_run(&w->loop, UV_RUN_ONCE);
}

json_t *hand_ask(struct hand *h, const char *method, const char *path, const char *token,
		 json_t *body)
{
	char *text = body ? json_dumps(body, JSON_COMPACT) : NULL;
	const struct request r = { .method = method,
				   .path = path,
				   .token = token,
				   .signer = h->signer,
				   .body = text,
				   .body_len = text ? strlen(text) : 0 };
	json_t *o = NULL;
	unsigned i;

	for (i = 0; i < TRIES_MAX; i++) {
		hand_call(h, &r);
		if (h->status && h->status < 500 && h->status != 429)
			break;
		usleep(50000);
	}
	if (h->status >= 200 && h->status < 300)
		o = h->body.len ? json_loadb((const char *)h->body.data, h->body.len, 0, NULL) :
				  json_object();
	if (!o)
		err_set(&h->err, ERR_INVALID, "%s %s: status %u: %.*s", method, path, h->status,
			(int)(h->body.len < 200 ? h->body.len : 200),
			h->body.data ? (const char *)h->body.data : "");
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

/* ---- threads -------------------------------------------------------------- */

static void *work(void *arg)
{
	struct worker *w = arg;
	struct crew *c = w->crew;
	size_t i;

	while (!atomic_load(&c->stop) && (i = atomic_fetch_add(&c->next, 1)) < c->n) {
		if (c->step(&w->hand, i)) {
			pthread_mutex_lock(&c->lock);
			if (!atomic_exchange(&c->stop, true))
				c->err = w->hand.err;
			pthread_mutex_unlock(&c->lock);
		}
		atomic_fetch_add(&c->done, 1);
	}
	return NULL;
}

int crew_run(struct crew *c, size_t n, int (*step)(struct hand *h, size_t i),
	     void (*turn)(void *arg, size_t done), double *seconds, struct err *e)
{
	uint64_t t0 = clock_us(&clock_real);
	unsigned i;

	c->n = n;
	c->step = step;
	atomic_store(&c->next, 0);
	atomic_store(&c->done, 0);
	for (i = 0; i < CREW_HANDS; i++)
		AZ(pthread_create(&c->workers[i].thread, NULL, work, &c->workers[i]));
	while (atomic_load(&c->done) < n && !atomic_load(&c->stop)) {
		usleep(5000);
		if (turn)
			turn(c->arg, atomic_load(&c->done));
	}
	for (i = 0; i < CREW_HANDS; i++)
		pthread_join(c->workers[i].thread, NULL);
	*seconds = (double)(clock_us(&clock_real) - t0) / 1e6;
	if (!atomic_load(&c->stop))
		return 0;
	*e = c->err;
	return e->code ? e->code : ERR_INVALID;
}

int crew_open(struct crew **out, const char *gateways, void *arg, struct err *e)
{
	struct crew *c = xcalloc(1, sizeof *c);
	char *copy = xstrdup(gateways), *save, *t;
	unsigned i;
	int rv = 0;

	for (t = strtok_r(copy, ",", &save); t && c->n_gateways < GATEWAYS_MAX;
	     t = strtok_r(NULL, ",", &save))
		c->gateways[c->n_gateways++] = xasprintf("%s%s",
							 strncmp(t, "ws://", 5) ? "ws://" : "", t);
	free(copy);
	c->arg = arg;
	pthread_mutex_init(&c->lock, NULL);
	for (i = 0; i < CREW_HANDS && !rv; i++) {
		struct worker *w = &c->workers[i];

		w->crew = c;
		w->hand.arg = arg;
		w->hand.number = i;
		AZ(uv_loop_init(&w->loop));
		rv = client_rest_open(&w->rest, &w->loop, (const char *const *)c->gateways,
				      c->n_gateways, NULL, e);
	}
	*out = c;
	return rv;
}

void crew_close(struct crew *c)
{
	unsigned i;

	for (i = 0; c && i < CREW_HANDS; i++) {
		struct worker *w = &c->workers[i];

		if (!w->crew)
			continue;
		if (w->rest)
			client_rest_close(w->rest, NULL, NULL);
		uv_run(&w->loop, UV_RUN_DEFAULT);
		AZ(uv_loop_close(&w->loop));
		buf_release(&w->hand.body);
	}
	for (i = 0; c && i < c->n_gateways; i++)
		free(c->gateways[i]);
	free(c);
}
