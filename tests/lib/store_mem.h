/* An in-memory device store for the simulator, tests and benchmarks. It can simulate a crash
 * that loses unsynced writes. Received records are not retained; use the `durable` callback to
 * observe them. */
#ifndef QUIPU_TESTS_LIB_STORE_MEM_H
#define QUIPU_TESTS_LIB_STORE_MEM_H

#include "base/list.h"
#include "client/store/key_rows.h"
#include "client/store/store.h"

/* A write to the store, with its argument. */
struct store_op {
	enum {
		STORE_PUT = 1,
		STORE_SETTLE,
		STORE_RECORD,
		STORE_META,
		STORE_ENVELOPE,
		STORE_ROW
	} kind;
	union {
		struct client_entry put;
		struct client_settled settle;
		struct client_record record;
		struct client_meta meta;
		struct stored_envelope envelope;
		struct client_row row;
	};
};

/* The state that results from applying operations in order. */
struct store_state {
	struct client_meta meta;
	struct map entries; /* the outbox, by sequence number */
	struct list order;  /* the same entries in order of insertion */
	struct key_rows rows;
};

struct store_mem {
	struct client_store store; /* must be first */
	struct store_state state;  /* state as of the last sync */
	/* Unsynced operations, each after its u32 length. A length of 0 ends a transaction. */
	struct buf pending;
	size_t n_pending;    /* complete transactions; an operation outside one counts as one */
	bool in_transaction; /* between begin() and commit() */
	size_t begin_offset; /* start of the open transaction in `pending` */
	uint64_t syncs;	     /* number of successful sync() calls */
	int fail_sync;	     /* if nonzero, sync() fails with this error code */
	/* Called for each op when it becomes durable; may be NULL. */
	void (*durable)(void *arg, const struct store_op *op);
	void *arg;
};

void store_mem_init(struct store_mem *s);
void store_mem_release(struct store_mem *s);
/* Returns a durable entry, or NULL. */
const struct client_entry *store_mem_entry(const struct store_mem *s, uint64_t id);

/* Simulates a power failure that only the first `survive` unsynced transactions survive. Free the
 * engine that used the store before loading it again. */
void store_mem_crash(struct store_mem *s, size_t survive);

#endif
