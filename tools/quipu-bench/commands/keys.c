/* `quipu-bench keys`: measures registration and session setup. Each account registers a phone
 * number and publishes its keys, then claims prekeys from 50 other accounts and starts a
 * session with each. */
#include "base/alloc.h"
#include "client/e2ee/vault.h"
#include "tools/quipu-bench/bench.h"
#include "tools/quipu-bench/prekey_claims.h"

#include <stdlib.h>
#include <string.h>

#define ACCOUNTS 200
#define CLAIMS_PER_ACCOUNT 50 /* below the server's burst limit of 60 */

struct keys_run {
	struct report report;
	struct servers servers;
	struct registered_device *registered;
	size_t n;
};

static int run(struct keys_run *k, const struct options *o, struct vault *vault, struct err *e)
{
	uint8_t *devices = xmalloc(k->n);
	const struct registration_config cfg = { .gateways = o->gateways,
						 .admins = o->admins,
						 .vault = vault,
						 .devices = devices,
						 .accounts = k->n };
	struct registration_stats registration;
	struct claim_stats stats;
	size_t per_account = k->n > CLAIMS_PER_ACCOUNT ? CLAIMS_PER_ACCOUNT : k->n - 1;
	uint64_t cpu;
	int rv;

	memset(devices, 1, k->n);
	rv = register_accounts(&cfg, k->registered, &registration, e);
	free(devices);
	if (rv)
		return rv;
	report_u64(&k->report, "accounts", k->n);
	report_real(&k->report, "registered_per_s", (double)k->n / registration.register_s);
	report_real(&k->report, "published_per_s", (double)k->n / registration.devices_s);
	servers_reset_counters(&k->servers);
	rv = prekey_claims_run(o->gateways, k->registered, k->n, per_account, &stats, e);
	servers_sample(&k->servers);
	if (rv)
		return rv;
	cpu = servers_cpu_us(&k->servers);
	report_u64(&k->report, "prekeys_claimed", stats.claims);
	report_u64(&k->report, "without_one_time_key", stats.without_one_time_key);
	report_real(&k->report, "prekeys_claimed_per_s", (double)stats.claims / stats.seconds);
	report_real(&k->report, "server_cpu_us_per_claim", (double)cpu / (double)stats.claims);
	report_real(&k->report, "session_cpu_us",
		    (double)stats.session_ns / 1e3 / (double)stats.claims);
	report_real(&k->report, "sessions_per_cpu_s",
		    1e9 * (double)stats.claims / (double)stats.session_ns);
	report_environment(&k->report, &k->servers, 0);
	return 0;
}

int bench_keys(const struct options *o)
{
	struct keys_run k = { .n = o->connections > 1 ? o->connections : ACCOUNTS };
	struct vault *vault;
	struct err e = { 0 };
	size_t i;

	/* The run does not use TLS, so avoid loading the system's CA certificates in every
	 * thread. */
	setenv("SSL_CERT_FILE", "/dev/null", 1);
	report_init(&k.report, o, "keys");
	k.registered = xcalloc(k.n, sizeof *k.registered);
	vault = vault_new(&rand_real);
	if (servers_open(&k.servers, o, &e) || run(&k, o, vault, &e))
		report_fail(&k.report, "%s", e.msg);
	for (i = 0; i < k.n; i++)
		registered_device_release(&k.registered[i]);
	free(k.registered);
	vault_free(vault);
	servers_close(&k.servers);
	return report_end(&k.report);
}
