/* Measures devices that claim each other's prekeys and start sessions with them. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_PREKEY_CLAIMS_H
#define QUIPU_TOOLS_QUIPU_BENCH_PREKEY_CLAIMS_H

#include "tools/quipu-bench/registration.h"

struct claim_stats {
	double seconds;
	uint64_t claims, without_one_time_key;
	uint64_t session_ns; /* total CPU time to verify bundles and start sessions */
};

/* Makes each of `n` single-device accounts claim the prekeys of `per_account` others. Blocks
 * until done. Returns 0 or an ERR_* code. */
int prekey_claims_run(const char *gateways, const struct registered_device *devices, size_t n,
		      size_t per_account, struct claim_stats *stats, struct err *e);

#endif
