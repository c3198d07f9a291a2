/* Devices that fetch each other's prekeys and begin sessions with them; apart from bench.h,
 * whose peers are others than those of client/e2ee/. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_PREKEY_CLAIMS_H
#define QUIPU_TOOLS_QUIPU_BENCH_PREKEY_CLAIMS_H

#include "tools/quipu-bench/registration.h"

struct takes_figures {
	double seconds;
	uint64_t takes, without_one; /* without: the server had no one-time key to give */
	uint64_t session_ns;	     /* CPU time of all sessions, the bundle's checks too */
};

/* Each of n homes, an account each, takes the keys of `each` others. */
int takes_run(const char *gateways, const struct home *homes, size_t n, size_t each,
	      struct takes_figures *f, struct err *e);

#endif
