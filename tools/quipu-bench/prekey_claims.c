#include "tools/quipu-bench/prekey_claims.h"
#include "base/alloc.h"
#include "base/clock.h"
#include "client/messenger/directory.h"
#include "client/e2ee/session_set.h"
#include "tools/quipu-bench/worker_pool.h"

#include <inttypes.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

struct all {
	const struct home *homes;
	size_t n;
	struct identity self[CREW_HANDS]; /* who takes: any device will do */
	atomic_uint_fast64_t ns, without_one;
};

struct taken {
	struct hand *h;
	const struct home *from;
	unsigned n;
	int rv;
};

static uint64_t thread_ns(void)
{
	struct timespec t;

	clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
	return (uint64_t)t.tv_sec * 1000000000 + (uint64_t)t.tv_nsec;
}

static void on_bundle(void *arg, const void *p, size_t n)
{
	struct taken *k = arg;
	struct all *a = k->h->arg;
	struct prekey_bundle b;
	struct sessions s;
	struct peer peer = { .account = k->from->account,
			     .device = k->from->device,
			     .suites = SUITES_ALL };
	uint64_t t0 = thread_ns();

	k->rv = prekey_bundle_decode(&b, p, n, &k->h->err);
	if (k->rv)
		return;
	/* A client has it from the account's signed list. */
	memcpy(peer.ik, b.identity, sizeof peer.ik);
	sessions_init(&s);
	k->rv = sessions_begin(&s, &a->self[k->h->number], &peer, &b, clock_wall_ms(&clock_real),
			       &rand_real, &k->h->err);
	sessions_release(&s);
	atomic_fetch_add(&a->ns, thread_ns() - t0);
	atomic_fetch_add(&a->without_one, !b.has_one);
	k->n++;
}

static int take_one(struct hand *h, size_t i)
{
	struct all *a = h->arg;
	const struct home *by = &a->homes[i % a->n];
	const struct home *from = &a->homes[(i + 1 + i / a->n) % a->n];
	struct taken k = { .h = h, .from = from };
	struct request r = { .method = "POST", .token = by->token };
	struct buf body = BUF_INIT;
	char path[64];

	directory_take(&body, &from->device, 1);
	snprintf(path, sizeof path, "/v1/keys/%016" PRIx64 "/take", from->account);
	r.path = path;
	r.body = body.data;
	r.body_len = body.len;
	hand_call(h, &r);
	buf_release(&body);
	if (h->status == 200)
		directory_bundles((const char *)h->body.data, h->body.len, on_bundle, &k);
	if (k.rv || k.n == 1)
		return k.rv;
	return err_set(&h->err, ERR_INVALID, "%s: status %u, %u bundles", path, h->status, k.n);
}

int takes_run(const char *gateways, const struct home *homes, size_t n, size_t each,
	      struct takes_figures *f, struct err *e)
{
	struct all *a = xcalloc(1, sizeof *a);
	struct crew *crew;
	unsigned i;
	int rv;

	a->homes = homes;
	a->n = n;
	for (i = 0; i < CREW_HANDS; i++)
		identity_make(&a->self[i], SUITES_ALL, &rand_real);
	rv = crew_open(&crew, gateways, a, e);
	if (!rv)
		rv = crew_run(crew, n * each, take_one, NULL, &f->seconds, e);
	f->takes = n * each;
	f->without_one = atomic_load(&a->without_one);
	f->session_ns = atomic_load(&a->ns);
	crew_close(crew);
	for (i = 0; i < CREW_HANDS; i++)
		identity_release(&a->self[i]);
	free(a);
	return rv;
}
