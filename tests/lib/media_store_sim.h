/* A store of media (media/store/store.h) in simulated time, the same one for all nodes.  It knows
 * of an object its length and digest, and no bytes.  It may fail, answer late, do what it is
 * asked and lose the answer; what was given up may be done all the same. */
#ifndef QUIPU_TESTS_LIB_MEDIA_STORE_SIM_H
#define QUIPU_TESTS_LIB_MEDIA_STORE_SIM_H

#include "base/rand.h"
#include "media/store/store.h"
#include "tests/lib/sim.h"

#define STORE_SIM_NODES 10 /* from 1 */

struct store_sim;
struct store_sim_door {
	struct media_store store; /* first */
	struct store_sim *sim;
	unsigned node;
};

struct store_sim_object {
	char name[MEDIA_NAME_SIZE];
	uint64_t size;
	uint8_t digest[32];
};

struct store_sim {
	struct sim *sim;
	struct rand rand;
	struct store_sim_door door[STORE_SIM_NODES];
	struct store_sim_object *all; /* by name */
	size_t n, cap;
	uint64_t delay_max_us;
	unsigned fails, lost; /* of a thousand calls */
	unsigned poison;      /* of 16 objects, never taken while this is set */
	bool down;	      /* nothing gets through */
	uint64_t puts, again; /* that were done; of what was there */
};

void store_sim_init(struct store_sim *s, struct sim *sim, uint64_t seed);
void store_sim_release(struct store_sim *s);
/* The way to it from a node. */
struct media_store *store_sim_of(struct store_sim *s, unsigned node);
const struct store_sim_object *store_sim_find(const struct store_sim *s, const char *name);
/* At once, and for sure. */
void store_sim_put(struct store_sim *s, const char *name, uint64_t size, const uint8_t digest[32]);

#endif
