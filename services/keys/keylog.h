/* Storage of the key transparency log and of its map, which holds each account's latest entry.
 * Neither is ever trimmed, so each device list change takes about 600 bytes permanently.
 *
 * A log row has 16 slots. At level 0 they hold entries; at level n they hold the hashes of full
 * rows of level n - 1. Intermediate hashes are computed on demand. */
#ifndef QUIPU_SERVICES_KEYS_KEYLOG_H
#define QUIPU_SERVICES_KEYS_KEYLOG_H

#include "base/proto/keylog.h"
#include "services/service.h"

#define KEYLOG_FANOUT 16u /* 1 << KEYLOG_BITS */
#define KEYLOG_BITS 4u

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

#endif
