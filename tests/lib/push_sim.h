/* Simulated push provider: implements struct push_sender (push/consumer.h) for all nodes. Each
 * request completes exactly once unless it is cancelled. A delivered notification may be
 * reported as PUSH_RETRY, which simulates a lost response. */
#ifndef QUIPU_TESTS_LIB_PUSH_SIM_H
#define QUIPU_TESTS_LIB_PUSH_SIM_H

#include "base/rand.h"
#include "push/consumer.h"
#include "tests/lib/sim.h"

#define CARRIER_NODES 10 /* node IDs start at 1 */

struct carrier;
struct carrier_door {
	struct push_sender out; /* must be first */
	struct carrier *carrier;
	unsigned node;
};

struct carrier {
	struct sim *sim;
	struct rand rand;
	struct carrier_door door[CARRIER_NODES];
	uint64_t delay_max_us;
	/* Fault rates. All other requests are delivered and reported as PUSH_SENT. */
	unsigned later, lost, refused, gone;
	bool down; /* every request results in PUSH_RETRY */
	/* Optional observer of each request. `j` is borrowed. */
	void (*asked)(void *arg, unsigned node, const struct push_notification *j);
	/* Optional observer of the true outcome, which may differ from the reported one.
	 * PUSH_SENT means that the device received the notification. */
	void (*outcome)(void *arg, const struct push_notification *j, enum push_outcome o);
	void *arg;
	uint64_t n_asked;
};

void carrier_init(struct carrier *c, struct sim *sim, uint64_t seed);
struct push_sender *carrier_out(struct carrier *c, unsigned node);

#endif
