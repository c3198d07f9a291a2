/* Storage of every version of the key transparency log's map. Version n is the map after the log's
 * first n entries. */
#ifndef QUIPU_SERVICES_KEYS_KEYMAP_H
#define QUIPU_SERVICES_KEYS_KEYMAP_H

#include "base/proto/keymap.h"
#include "services/service.h"

/* Creates the next version by inserting or replacing one leaf, and computes its root. */
void keymap_store_set(struct fsm *m, uint64_t version, const struct keymap_leaf *leaf,
		      tlog_hash root);

/* Builds a proof of presence or absence in an existing version. Version 0 is empty. */
void keymap_store_prove(struct fsm *m, const uint8_t path[SHA256_LEN], uint64_t version,
			struct keymap_proof *p);

#endif
