/* keys: what it takes to get to know each other.  -c people register a number and publish
 * their keys, then each takes the prekeys of 50 others and begins a session with them. */
#include "base/alloc.h"
#include "client/e2ee/vault.h"
#include "tools/quipu-bench/bench.h"
#include "tools/quipu-bench/prekey_claims.h"

#include <stdlib.h>
#include <string.h>

#define PEOPLE 200
#define EACH 50 /* an account may take 60 at once */

struct keys {
	struct report r;
	struct servers v;
	struct home *homes;
	size_t n;
};

static int run(struct keys *k, const struct options *o, struct vault *vault, struct err *e)
{
	uint8_t *devices = xmalloc(k->n);
	const struct join_config cfg = { .gateways = o->gateways,
					 .admins = o->admins,
					 .vault = vault,
					 .devices = devices,
					 .accounts = k->n };
	struct join_figures j;
	struct takes_figures f;
	size_t each = k->n > EACH ? EACH : k->n - 1;
	uint64_t cpu;
	int rv;

	memset(devices, 1, k->n);
	rv = join_people(&cfg, k->homes, &j, e);
	free(devices);
	if (rv)
		return rv;
	report_u64(&k->r, "people", k->n);
	report_real(&k->r, "registered_per_s", (double)k->n / j.register_s);
	report_real(&k->r, "published_per_s", (double)k->n / j.devices_s);
	servers_mark(&k->v);
	rv = takes_run(o->gateways, k->homes, k->n, each, &f, e);
	servers_sample(&k->v);
	if (rv)
		return rv;
	cpu = servers_cpu_us(&k->v);
	report_u64(&k->r, "prekeys_taken", f.takes);
	report_u64(&k->r, "without_one_time_key", f.without_one);
	report_real(&k->r, "prekeys_taken_per_s", (double)f.takes / f.seconds);
	report_real(&k->r, "server_cpu_us_per_take", (double)cpu / (double)f.takes);
	report_real(&k->r, "session_cpu_us", (double)f.session_ns / 1e3 / (double)f.takes);
	report_real(&k->r, "sessions_per_s_and_core", 1e9 * (double)f.takes / (double)f.session_ns);
	report_ground(&k->r, &k->v, 0);
	return 0;
}

int bench_keys(const struct options *o)
{
	struct keys k = { .n = o->connections > 1 ? o->connections : PEOPLE };
	struct vault *vault;
	struct err e = { 0 };
	size_t i;

	/* No TLS on loopback; each thread would read the system's authorities. */
	setenv("SSL_CERT_FILE", "/dev/null", 1);
	report_init(&k.r, o, "keys");
	k.homes = xcalloc(k.n, sizeof *k.homes);
	vault = vault_new(&rand_real);
	if (servers_open(&k.v, o, &e) || run(&k, o, vault, &e))
		report_fail(&k.r, "%s", e.msg);
	for (i = 0; i < k.n; i++)
		home_release(&k.homes[i]);
	free(k.homes);
	vault_free(vault);
	servers_close(&k.v);
	return report_end(&k.r);
}
