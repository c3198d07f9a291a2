#include "tools/quipu-bench/commands/e2ee.h"
#include "tools/quipu-bench/bench.h"

#include <sodium.h>
#include <stdlib.h>

static void report_cost(struct report *r, int suite, const char *what, const struct letters_cost *c)
{
	char name[80];

	snprintf(name, sizeof name, "suite%d_%s_seal_us", suite, what);
	report_real(r, name, (double)c->seal_ns / 1000 / (double)c->n);
	snprintf(name, sizeof name, "suite%d_%s_open_us", suite, what);
	report_real(r, name, (double)c->open_ns / 1000 / (double)c->n);
}

int bench_letters(const struct options *o)
{
	size_t len = o->bytes ? o->bytes : 256;
	uint8_t *pool = bench_pool(len, o->seed);
	struct letters_figures f;
	struct report r;
	char name[80];
	int suite;

	if (sodium_init() < 0)
		return 1;
	report_init(&r, o, "letters");
	report_u64(&r, "bytes", len);
	for (suite = 2; suite > 0; suite--) {
		letters_measure(&f, suite, pool, len, o->seconds * 500000000ull);
		snprintf(name, sizeof name, "suite%d_handshakes_per_s", suite);
		report_real(&r, name,
			    1e9 * (double)f.first.n / (double)(f.first.seal_ns + f.first.open_ns));
		report_cost(&r, suite, "first", &f.first);
		report_cost(&r, suite, "same_chain", &f.same);
		report_cost(&r, suite, "new_chain", &f.turn);
	}
	free(pool);
	return report_end(&r);
}
