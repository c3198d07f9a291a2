/* Claims prekey bundles from a pool of threads and starts a session with each bundle. */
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

struct claim_run {
	const struct registered_device *devices;
	size_t n;
	/* An arbitrary initiator identity per worker. */
	struct device_identity self[WORKER_POOL_SIZE];
	atomic_uint_fast64_t session_ns, without_one_time_key;
};

struct claim {
	struct rest_worker *worker;
	const struct registered_device *owner;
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
	struct claim *claim = arg;
	struct claim_run *run = claim->worker->arg;
	struct prekey_bundle b;
	struct session_set s;
	struct remote_device peer = { .account = claim->owner->account,
				      .device = claim->owner->device,
				      .suites = SUITES_ALL };
	uint64_t t0 = thread_ns();

	claim->rv = prekey_bundle_decode(&b, p, n, &claim->worker->err);
	if (claim->rv)
		return;
	/* A real client takes this key from the account's signed device list. */
	memcpy(peer.ik, b.identity, sizeof peer.ik);
	session_set_init(&s);
	claim->rv = session_set_initiate(&s, &run->self[claim->worker->index], &peer, &b,
					 clock_wall_ms(&clock_real), &rand_real,
					 &claim->worker->err);
	session_set_release(&s);
	atomic_fetch_add(&run->session_ns, thread_ns() - t0);
	atomic_fetch_add(&run->without_one_time_key, !b.has_one_time);
	claim->n++;
}

static int claim_one(struct rest_worker *worker, size_t i)
{
	struct claim_run *run = worker->arg;
	const struct registered_device *claimant = &run->devices[i % run->n];
	const struct registered_device *owner = &run->devices[(i + 1 + i / run->n) % run->n];
	struct claim claim = { .worker = worker, .owner = owner };
	struct client_request r = { .method = "POST", .token = claimant->token };
	struct buf body = BUF_INIT;
	char path[64];

	directory_encode_claim(&body, &owner->device, 1);
	snprintf(path, sizeof path, "/v1/keys/%016" PRIx64 "/take", owner->account);
	r.path = path;
	r.body = body.data;
	r.body_len = body.len;
	worker_request(worker, &r);
	buf_release(&body);
	if (worker->status == 200)
		directory_parse_bundles((const char *)worker->body.data, worker->body.len,
					on_bundle, &claim);
	if (claim.rv || claim.n == 1)
		return claim.rv;
	return err_set(&worker->err, ERR_INVALID,
		       "cannot claim prekeys at %s: status %u, %u bundles", path, worker->status,
		       claim.n);
}

int prekey_claims_run(const char *gateways, const struct registered_device *devices, size_t n,
		      size_t per_account, struct claim_stats *stats, struct err *e)
{
	struct claim_run *run = xcalloc(1, sizeof *run);
	struct worker_pool *pool;
	unsigned i;
	int rv;

	run->devices = devices;
	run->n = n;
	for (i = 0; i < WORKER_POOL_SIZE; i++)
		identity_generate(&run->self[i], SUITES_ALL, &rand_real);
	rv = worker_pool_open(&pool, gateways, run, e);
	if (!rv)
		rv = worker_pool_run(pool, n * per_account, claim_one, NULL, &stats->seconds, e);
	stats->claims = n * per_account;
	stats->without_one_time_key = atomic_load(&run->without_one_time_key);
	stats->session_ns = atomic_load(&run->session_ns);
	worker_pool_close(pool);
	for (i = 0; i < WORKER_POOL_SIZE; i++)
		identity_release(&run->self[i]);
	free(run);
	return rv;
}
