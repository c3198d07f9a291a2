/* What end-to-end encryption costs between two devices; apart from tools/quipu-bench/bench.h, whose peers
 * are others than those of client/e2ee/. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_COMMANDS_E2EE_H
#define QUIPU_TOOLS_QUIPU_BENCH_COMMANDS_E2EE_H

#include <stddef.h>
#include <stdint.h>

/* CPU time, with the rows read and written again as a client with a store does. */
struct letters_cost {
	uint64_t seal_ns, open_ns, n;
};
struct letters_figures {
	struct letters_cost first; /* with the handshake: bundle checked, session begun */
	struct letters_cost same;  /* one more in a chain */
	struct letters_cost turn;  /* the first after the direction has changed */
};
/* Letters of `len` bytes in a suite, for some CPU time. */
void letters_measure(struct letters_figures *f, int suite, const void *text, size_t len,
		     uint64_t cpu_ns);

#endif
