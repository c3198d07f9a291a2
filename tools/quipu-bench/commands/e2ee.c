/* `quipu-bench e2ee`: reports the CPU cost of handshakes, encryption and decryption for each
 * cipher suite. e2ee_run.c takes the measurements. */
#include "tools/quipu-bench/commands/e2ee.h"
#include "tools/quipu-bench/bench.h"

#include <sodium.h>
#include <stdlib.h>

static void report_cost(struct report *r, int suite, const char *kind, const struct e2ee_cost *c)
{
	char name[80];

	snprintf(name, sizeof name, "suite%d_%s_encrypt_us", suite, kind);
	report_real(r, name, (double)c->encrypt_ns / 1000 / (double)c->n);
	snprintf(name, sizeof name, "suite%d_%s_decrypt_us", suite, kind);
	report_real(r, name, (double)c->decrypt_ns / 1000 / (double)c->n);
}

int bench_e2ee(const struct options *o)
{
	size_t len = o->bytes ? o->bytes : 256;
	uint8_t *pool = bench_pool(len, o->seed);
	struct e2ee_results results;
	struct report r;
	char name[80];
	int suite;

	if (sodium_init() < 0)
		return 1;
	report_init(&r, o, "e2ee");
	report_u64(&r, "bytes", len);
	for (suite = 2; suite > 0; suite--) {
		e2ee_measure(&results, suite, pool, len, o->seconds * 500000000ull);
		snprintf(name, sizeof name, "suite%d_handshakes_per_s", suite);
		report_real(&r, name,
			    1e9 * (double)results.first.n /
				    (double)(results.first.encrypt_ns + results.first.decrypt_ns));
		report_cost(&r, suite, "first", &results.first);
		report_cost(&r, suite, "same_chain", &results.same_chain);
		report_cost(&r, suite, "new_chain", &results.new_chain);
	}
	free(pool);
	return report_end(&r);
}
