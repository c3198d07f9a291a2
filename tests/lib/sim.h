/* Deterministic discrete-event simulation on a single thread. All activity runs from one event
 * queue and all randomness derives from one seed, so a seed reproduces a run exactly. Comparing
 * trace hashes verifies this. */
#ifndef QUIPU_TESTS_LIB_SIM_H
#define QUIPU_TESTS_LIB_SIM_H

#include "base/clock.h"
#include "base/rand.h"

#include <stddef.h>
#include <stdint.h>

/* Interface through which simulated components schedule callbacks. */
struct sim_sched {
	void (*after)(struct sim_sched *s, uint64_t delay_us, void (*fn)(void *arg), void *arg);
};

#define SIM_OWNERS 16 /* only these nodes can be paused */

struct sim_event {
	uint64_t at_us, order;
	void (*fn)(void *arg);
	void *arg;
	int owner; /* node that the event affects, or -1 */
};

struct sim {
	struct clock clock; /* must be first */
	uint64_t now_us;
	uint64_t wall_base_ms;
	struct rand rand; /* for the environment; each node has its own generator */
	struct sim_event *heap;
	size_t n, cap;
	uint64_t order, events;
	uint64_t trace_hash;
	uint64_t paused_until_us[SIM_OWNERS];
	bool verbose;
};

/* A scheduler whose events belong to one node. */
struct sim_owner {
	struct sim_sched sched;
	struct sim *sim;
	int node;
};

void sim_init(struct sim *s, uint64_t seed);
void sim_release(struct sim *s);
void sim_owner_init(struct sim_owner *o, struct sim *s, int node);

/* Schedules fn(arg) to run after delay_us on behalf of node `owner` (-1 for none). */
void sim_after(struct sim *s, int owner, uint64_t delay_us, void (*fn)(void *), void *arg);

/* Advances time to the next event, runs it and sets *owner. Returns false if the queue is
 * empty. */
bool sim_step(struct sim *s, int *owner);

/* Postpones the events of node `owner` for `us` from now, as if its process got no CPU. */
void sim_pause(struct sim *s, int owner, uint64_t us);

/* Advances time without running any event, as if every machine had been suspended. */
void sim_skip(struct sim *s, uint64_t us);

/* Adds a line to the trace hash, and prints it in verbose mode. */
void sim_trace(struct sim *s, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

/* Discards log output unless the environment variable VERBOSE is set. */
void sim_quiet(void);

#endif
