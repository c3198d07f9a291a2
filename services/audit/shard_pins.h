/* Collects the signer sets of added shards, which the next signer set of shard 0 then pins
 * (base/proto/msglog.h). Every replica of shard 0 collects them for itself, so that the leader of
 * shard 0 cannot choose the pins alone. Call the functions from the node's event loop. */
#ifndef QUIPU_SERVICES_AUDIT_SHARD_PINS_H
#define QUIPU_SERVICES_AUDIT_SHARD_PINS_H

#include "base/proto/msglog.h"
#include "services/client.h"

struct node;

/* The owner zeroes the struct, sets the first two fields, and keeps it until the node closes. */
struct shard_pins {
	struct node *node;
	/* Returns true if the set is of the current log and each key belongs to its node. */
	bool (*is_genuine)(struct shard_pins *pins, const struct msglog_signers *set);

	/* Private. */
	uint32_t first;	  /* the first shard that shard 0 has not pinned */
	unsigned n, next; /* collected pins, and the one that is being read again or added */
	struct msglog_pin pins[MSGLOG_PINS_MAX];
	struct service_call call;
	bool querying;
	uint64_t retry_ms;
};

/* Reads the sets that are missing. Call it periodically, with the monotonic time. */
void shard_pins_tick(struct shard_pins *pins, uint64_t now_ms);

/* Adds the pin of the next shard to `set`. Returns false if there is none or the set is full. */
bool shard_pins_append(const struct shard_pins *pins, struct msglog_signers *set);

#endif
