/* Storage of the key transparency log and of its map, which holds each account's latest entry.
 * Neither is ever trimmed, so each device list change takes about 600 bytes permanently.
 *
 * A log row has 16 slots. At level 0 they hold entries; at level n they hold the hashes of full
 * rows of level n - 1. Intermediate hashes are computed on demand.
 *
 * A map row covers four levels of the sparse Merkle tree and holds 16 subtrees. Each is empty,
 * a single account's leaf, or another row. */
#ifndef QUIPU_SERVICES_KEYS_KEYLOG_IMPL_H
#define QUIPU_SERVICES_KEYS_KEYLOG_IMPL_H

#include "base/proto/keylog.h"
#include "services/service.h"

#define KEYLOG_FANOUT 16u /* 1 << KEYLOG_BITS */
#define KEYLOG_BITS 4u

enum keymap_row {
	KM_HASH = 0,   /* 32 bytes */
	KM_ENTRY = 32, /* u64, for a leaf the index of its log entry + 1; otherwise 0 */
	KEYMAP_SLOT = 40,
	KEYMAP_ROW = KEYLOG_FANOUT * KEYMAP_SLOT,
};

/* Logs the hash of an account's new device list and updates the map. A NULL `list` logs the
 * erasure of the account. */
void keylog_store_add(struct fsm *m, uint64_t account, uint32_t epoch,
		      const uint8_t list[SHA256_LEN]);

/* Returns the number of entries. */
uint64_t keylog_store_size(struct fsm *m);

/* Reads an entry. `index` must be less than the log's size. */
void keylog_store_entry(struct fsm *m, uint64_t index, struct keylog_entry *e);

/* The hash reader for base/crypto/tlog.h. `arg` is the state machine. */
void keylog_store_read(void *arg, unsigned level, uint64_t i, tlog_hash out);

/* Inserts or replaces a leaf and computes the new root. The leaf's log entry need not exist
 * yet. Returns the index of the account's previous entry + 1, or 0. */
uint64_t keymap_store_set(struct fsm *m, const struct keymap_leaf *l, tlog_hash root);

/* Reads the latest entry of an account. Returns false if there is none. */
bool keymap_store_find(struct fsm *m, const uint8_t path[SHA256_LEN], struct keylog_entry *e);

/* Builds a proof of presence or absence. `siblings` must hold KEYMAP_DEPTH_MAX hashes. */
void keymap_store_prove(struct fsm *m, const uint8_t path[SHA256_LEN], tlog_hash *siblings,
			struct keymap_proof *p);

/* Returns the epoch of the account's latest entry in this shard: 0 if there is none, and
 * KEYS_EPOCH_ERASED if it is an erasure. */
uint32_t keylog_epoch(struct fsm *m, uint64_t account);

/* Logs the hash of a list that this shard has accepted, or queues the account for the relay.
 * An erasure has the epoch KEYS_EPOCH_ERASED and no `list`. */
void keylog_publish(struct fsm *m, uint64_t account, uint32_t epoch, const uint8_t *list);

/* Makes the relay bring the account's log up to `epoch`, which is not 0. */
void keylog_enqueue(struct fsm *m, uint64_t account, uint32_t epoch);
uint64_t keylog_queue_length(struct fsm *m);

#endif
