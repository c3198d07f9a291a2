/* A simulated bucket for tiered storage (log/tier/bucket.h), which all nodes share. A job runs at a
 * random time, and completes at a later one. */
#ifndef QUIPU_TESTS_LIB_BUCKET_SIM_H
#define QUIPU_TESTS_LIB_BUCKET_SIM_H

#include "consensus/runtime/config.h"
#include "log/store/tier.h"
#include "tests/lib/sim.h"

enum bucket_fault {
	BUCKET_HEALTHY,
	BUCKET_DOWN,
	BUCKET_SLOW,
	BUCKET_FLAKY,	    /* Some requests fail, before or after they take effect. */
	BUCKET_WRONG_READS, /* Some reads return altered or too few bytes. */
	BUCKET_LOST_WRITES, /* Some uploads succeed, but store altered bytes or nothing. */
	BUCKET_FAULTS
};

struct bucket_sim_object {
	char name[TIER_NAME_SIZE];
	struct buf content;
	uint64_t stored_us;
};

struct bucket_sim_connection {
	struct bucket bucket; /* must be first */
	struct bucket_sim *sim;
	int node;		    /* 0 for the checker, which has neither delays nor faults */
	const unsigned *generation; /* changes when the node goes down, which cancels its jobs */
};

/* The connections of one node. */
struct bucket_sim_node {
	struct bucket_sim_connection connections[TIER_BUCKETS];
	struct bucket *buckets[TIER_BUCKETS]; /* for struct node_env */
};

struct bucket_sim {
	struct sim *sim;
	struct rand rand;
	enum bucket_fault fault;
	uint64_t refuses_deletes_until_us; /* whatever the fault */
	struct bucket_sim_object *objects;
	size_t n, cap;
	uint64_t n_puts, n_gets, n_removed, n_faults;
};

void bucket_sim_init(struct bucket_sim *b, struct sim *sim, uint64_t seed);
void bucket_sim_release(struct bucket_sim *b);
void bucket_sim_connect(struct bucket_sim *b, struct bucket_sim_node *out, int node,
			const unsigned *generation);

/* Calls read(), with access to the remote data of `store`, for as long as it returns ERR_AGAIN.
 * Returns its result, or the error of an object that cannot be read. Takes no simulated time. */
int bucket_sim_read(struct bucket_sim *b, struct store *store,
		    int (*read)(void *arg, struct err *e), void *arg, struct err *e);

/* Like store_read() for all retained records, including remote ones. */
int bucket_sim_read_log(struct bucket_sim *b, struct store *store,
			bool (*cb)(void *arg, const struct record *r), void *arg, struct err *e);

#endif
