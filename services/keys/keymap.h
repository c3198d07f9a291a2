/* Storage of the map of the key transparency log.
 *
 * A map row covers four levels of the sparse Merkle tree and holds 16 subtrees. Each is empty,
 * a single account's leaf, or another row. */
#ifndef QUIPU_SERVICES_KEYS_KEYMAP_H
#define QUIPU_SERVICES_KEYS_KEYMAP_H

#include "services/keys/keylog.h"

enum keymap_row {
	KM_HASH = 0,   /* 32 bytes */
	KM_ENTRY = 32, /* u64, for a leaf the index of its log entry + 1; otherwise 0 */
	KEYMAP_SLOT = 40,
	KEYMAP_ROW = KEYLOG_FANOUT * KEYMAP_SLOT,
};

/* Inserts or replaces a leaf and computes the new root. The leaf's log entry need not exist
 * yet. Returns the index of the account's previous entry + 1, or 0. */
uint64_t keymap_store_set(struct fsm *m, const struct keymap_leaf *l, tlog_hash root);

/* Reads the latest entry of an account. Returns false if there is none. */
bool keymap_store_find(struct fsm *m, const uint8_t path[SHA256_LEN], struct keylog_entry *e);

/* Builds a proof of presence or absence. `siblings` must hold KEYMAP_DEPTH_MAX hashes. */
void keymap_store_prove(struct fsm *m, const uint8_t path[SHA256_LEN], tlog_hash *siblings,
			struct keymap_proof *p);

#endif
