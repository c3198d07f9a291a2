/* Storage of the key transparency log (base/proto/keylog.h) in shard 0. It is never trimmed, and
 * each entry takes about 1.2 KB. */
#ifndef QUIPU_SERVICES_KEYS_KEYLOG_H
#define QUIPU_SERVICES_KEYS_KEYLOG_H

#include "base/proto/keylog_proof.h"
#include "services/service.h"

/* Appends an entry that adds a version to the label with this path. */
void keylog_store_add(struct fsm *m, const uint8_t path[SHA256_LEN],
		      const uint8_t value[SHA256_LEN]);

/* Returns the number of entries. */
uint64_t keylog_store_size(struct fsm *m);

/* Returns a label's number of versions among the first `size` entries, and copies the last value
 * or else zeros. */
uint32_t keylog_store_latest(struct fsm *m, const uint8_t path[SHA256_LEN], uint64_t size,
			     uint8_t value[SHA256_LEN]);

/* A reader of the log, and of the history with this path. */
struct keylog_reader {
	struct fsm *m;
	uint8_t path[SHA256_LEN];
};
/* The result borrows `reader`. */
struct keylog_source keylog_store_source(struct keylog_reader *reader);

#endif
