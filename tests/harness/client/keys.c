/* `quipu-harness keys`: measures registration and session setup. Each account registers a phone
 * number and publishes its keys. It then sends a first message to 50 other accounts, for which
 * it verifies their device lists, claims their prekeys and starts sessions. */
#include "base/minmax.h"
#include "tests/harness/common/commands.h"
#include "tests/harness/common/device_pool.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"

#define ACCOUNTS 200
#define SESSIONS_PER_ACCOUNT 50 /* below the server's burst limit of 60 prekey claims */

/* Fewer than half of the others are addressed, so that no message can use a session that its
 * recipient has started. */
static int start_sessions(struct device_pool *pool, uint64_t *sessions, struct err *e)
{
	size_t per_account = min_u64(SESSIONS_PER_ACCOUNT, (pool->n - 1) / 2), i, k;
	int rv = 0;

	*sessions = 0;
	for (k = 1; k <= max_u64(per_account, 1) && !rv; k++) {
		for (i = 0; i < pool->n && !rv; i++, ++*sessions)
			rv = pool_send(pool, i, pool->devices[(i + k) % pool->n].account, "Hello",
				       5, NULL, e);
		if (!rv)
			rv = pool_wait(pool, &pool->received, *sessions, "first messages", e);
	}
	return rv;
}

static int measure(struct device_pool *pool, struct servers *servers, struct report *r,
		   struct err *e)
{
	uint64_t begin_us = bench_now_us(), cpu_us, sessions;

	if (pool_register(pool, NULL, pool->n, e))
		return e->code;
	report_u64(r, "accounts", pool->n);
	report_real(r, "registered_per_s", (double)pool->n / seconds_since(begin_us));
	servers_reset_counters(servers);
	begin_us = bench_now_us();
	cpu_us = own_cpu_us();
	if (start_sessions(pool, &sessions, e))
		return e->code;
	cpu_us = own_cpu_us() - cpu_us;
	report_u64(r, "sessions", sessions);
	report_real(r, "sessions_per_s", (double)sessions / seconds_since(begin_us));
	report_real(r, "device_cpu_us_per_session", (double)cpu_us / (double)sessions);
	servers_sample(servers);
	report_environment(r, servers, sessions);
	return 0;
}

int bench_keys(const struct harness_options *o)
{
	struct device_pool pool = { .o = &o->common,
				    .n = o->common.connections > 1 ? o->common.connections :
								     ACCOUNTS };
	struct servers servers = { 0 };
	struct err e = { 0 };
	struct report r;

	report_init(&r, &o->common, "keys");
	pool_open(&pool);
	if (servers_open(&servers, &o->common, &e) || measure(&pool, &servers, &r, &e))
		report_fail(&r, "%s", e.msg);
	pool_close(&pool);
	servers_close(&servers);
	return report_end(&r);
}
