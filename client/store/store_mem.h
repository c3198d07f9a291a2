/* An in-memory device store for the simulator, tests and benchmarks. It can simulate a crash
 * that loses unsynced writes. Received records are not retained; use the `durable` callback to
 * observe them. */
#ifndef QUIPU_CLIENT_STORE_STORE_MEM_H
#define QUIPU_CLIENT_STORE_STORE_MEM_H

#include "client/store/store_state.h"

struct store_mem {
	struct client_store store; /* must be first */
	struct store_state state;  /* state as of the last sync */
	struct buf pending;	   /* unsynced operations, each after its u32 length */
	size_t n_pending;	   /* a transaction counts as one */
	bool batch;		   /* a transaction is open */
	size_t batch_offset;	   /* its start in `pending` */
	uint64_t syncs;		   /* number of successful sync() calls */
	int fail_sync;		   /* if nonzero, sync() fails with this error code */
	/* Called for each op when it becomes durable; may be NULL. */
	void (*durable)(void *arg, const struct store_op *op);
	void *arg;
};

void store_mem_init(struct store_mem *s);
void store_mem_release(struct store_mem *s);

/* Simulates a power failure that only the first `survive` unsynced operations survive. Free the
 * engine that used the store before loading it again. */
void store_mem_crash(struct store_mem *s, size_t survive);

#endif
