/* Measures the cost of end-to-end encryption between two devices in this process. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_COMMANDS_E2EE_H
#define QUIPU_TOOLS_QUIPU_BENCH_COMMANDS_E2EE_H

#include <stddef.h>
#include <stdint.h>

/* Total CPU time for `n` messages, including decoding and encoding the stored session state. */
struct e2ee_cost {
	uint64_t encrypt_ns, decrypt_ns, n;
};
struct e2ee_results {
	struct e2ee_cost first;	     /* first message, including the handshake */
	struct e2ee_cost same_chain; /* later message in the same ratchet chain */
	struct e2ee_cost new_chain;  /* first message after a change of direction */
};
/* Exchanges the `len` bytes at `text` with the given cipher suite for about `budget_ns` of CPU
 * time. */
void e2ee_measure(struct e2ee_results *results, int suite, const void *text, size_t len,
		  uint64_t budget_ns);

#endif
