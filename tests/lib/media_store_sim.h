/* Simulated media store (media/store/store.h), shared by all nodes. It records the size and
 * digest of each object, and with `keeps_contents` its bytes. A request may fail, be delayed, or
 * take effect and lose its response. A cancelled request may still take effect. */
#ifndef QUIPU_TESTS_LIB_MEDIA_STORE_SIM_H
#define QUIPU_TESTS_LIB_MEDIA_STORE_SIM_H

#include "base/rand.h"
#include "media/store/store.h"
#include "tests/lib/sim.h"

#define STORE_SIM_NODES 10 /* node IDs start at 1 */

struct store_sim;
struct store_sim_handle {
	struct media_store store; /* must be first */
	struct store_sim *sim;
	unsigned node;
};

struct store_sim_object {
	char name[MEDIA_NAME_SIZE];
	uint64_t size;
	uint8_t digest[32];
	uint8_t *contents; /* NULL unless the store keeps them */
};

struct store_sim {
	struct sim *sim;
	struct rand rand;
	struct store_sim_handle handles[STORE_SIM_NODES];
	struct store_sim_object *all; /* sorted by name */
	size_t n, cap;
	bool keeps_contents; /* required for get() */
	uint64_t delay_max_us;
	unsigned fail_permille, lost_permille; /* failed requests and lost responses */
	unsigned failing_sixteenths;   /* puts always fail for this many sixteenths of all names */
	bool down;		       /* every request fails */
	uint64_t puts, duplicate_puts; /* executed puts, and those whose object already existed */
};

void store_sim_init(struct store_sim *s, struct sim *sim, uint64_t seed);
void store_sim_release(struct store_sim *s);

/* Returns the interface through which `node` accesses the store. */
struct media_store *store_sim_for_node(struct store_sim *s, unsigned node);
const struct store_sim_object *store_sim_find(const struct store_sim *s, const char *name);

/* Stores an object immediately, bypassing fault injection. */
void store_sim_put(struct store_sim *s, const char *name, uint64_t size, const uint8_t digest[32]);

#endif
