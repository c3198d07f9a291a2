/* Simulated push provider: implements struct push_sender (push/consumer.h) for all nodes. Each
 * request completes exactly once unless it is cancelled. A delivered notification may be
 * reported as PUSH_RETRY, which simulates a lost response. */
#ifndef QUIPU_TESTS_LIB_PUSH_SIM_H
#define QUIPU_TESTS_LIB_PUSH_SIM_H

#include "base/rand.h"
#include "push/consumer.h"
#include "tests/lib/sim.h"

#define PUSH_SIM_NODES 10 /* node IDs start at 1 */

struct push_sim;
struct push_sim_endpoint {
	struct push_sender sender; /* must be first */
	struct push_sim *provider;
	unsigned node;
};

struct push_sim {
	struct sim *sim;
	struct rand rand;
	struct push_sim_endpoint endpoints[PUSH_SIM_NODES];
	uint64_t delay_max_us;
	/* Fault rates. All other requests are delivered and reported as PUSH_SENT. */
	unsigned retry_permille, lost_response_permille, rejected_permille, gone_permille;
	bool down; /* every request results in PUSH_RETRY */
	/* Optional observer of each request. `j` is borrowed. */
	void (*on_request)(void *arg, unsigned node, const struct push_notification *j);
	/* Optional observer of the true outcome, which may differ from the reported one.
	 * PUSH_SENT means that the device received the notification. */
	void (*outcome)(void *arg, const struct push_notification *j, enum push_outcome o);
	void *arg;
	uint64_t n_requests;
};

void push_sim_init(struct push_sim *c, struct sim *sim, uint64_t seed);
struct push_sender *push_sim_sender(struct push_sim *c, unsigned node);

#endif
