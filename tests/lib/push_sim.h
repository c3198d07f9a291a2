/* Who carries wake-ups to devices, in simulated time: the ways out of all nodes
 * (push/consumer.h) end here.  It answers each one once, or never hears that nobody waits
 * any more; what it delivered may be told as "later", for its answer was lost. */
#ifndef QUIPU_TESTS_LIB_PUSH_SIM_H
#define QUIPU_TESTS_LIB_PUSH_SIM_H

#include "base/rand.h"
#include "push/consumer.h"
#include "tests/lib/sim.h"

#define CARRIER_NODES 10 /* from 1 */

struct carrier;
struct carrier_door {
	struct push_sender out; /* first */
	struct carrier *carrier;
	unsigned node;
};

struct carrier {
	struct sim *sim;
	struct rand rand;
	struct carrier_door door[CARRIER_NODES];
	uint64_t delay_max_us;
	/* Of a thousand; the rest is delivered and said to be. */
	unsigned later, lost, refused, gone;
	bool down; /* all later */
	/* For who looks on; NULL: nobody.  `j` is borrowed. */
	void (*asked)(void *arg, unsigned node, const struct push_notification *j);
	/* What became of it, whatever is answered: PUSH_SENT: the device has it. */
	void (*outcome)(void *arg, const struct push_notification *j, enum push_outcome o);
	void *arg;
	uint64_t n_asked;
};

void carrier_init(struct carrier *c, struct sim *sim, uint64_t seed);
struct push_sender *carrier_out(struct carrier *c, unsigned node);

#endif
