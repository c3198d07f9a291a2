/* The retention policy of a cluster: how long records are kept, and which keys are under a hold.
 *
 * The metadata shard owns the policy, and every other shard has a copy. Each change raises the
 * policy's version, and the leader of the metadata shard then sends it to all shards
 * (consensus/retention/distributor.h). See docs/decisions/0110-holds-and-erasure.md.
 *
 * Call these functions from the thread that owns the shard. They invalidate row pointers. */
#ifndef QUIPU_CONSENSUS_FSM_POLICY_H
#define QUIPU_CONSENSUS_FSM_POLICY_H

#include "consensus/fsm/fsm.h"

/* Returns the TTL: the longest time for which a record stays in its inbox. */
uint64_t fsm_ttl_ms(struct fsm *m);
/* Returns the age before which no record is deleted, except that erasure removes payloads. */
uint64_t fsm_minimum_retention_ms(struct fsm *m);
/* Returns the age up to which a consumer can keep a record from being deleted; 0 disables that. */
uint64_t fsm_consumer_hold_ms(struct fsm *m);

/* Returns the keys under a hold, as ascending u64s. They are valid until the next row access. */
struct bytes policy_held_keys(struct fsm *m);
/* Likewise, but appends them to an empty buffer, for use while rows are accessed. */
struct bytes policy_copy_held_keys(struct fsm *m, struct buf *out);
/* Returns true if such a list contains `key`. Accesses no row. */
bool held_keys_contain(struct bytes keys, uint64_t key);

static inline bool policy_holds(struct fsm *m, uint64_t key)
{
	return held_keys_contain(policy_held_keys(m), key);
}

/* Adds a key to the held ones, or removes it. Only for a command of the metadata shard. Returns
 * false, and changes nothing, if HELD_KEYS_MAX would be exceeded. */
bool policy_set_held(struct fsm *m, uint64_t key, bool held);

/* Raises the version, so that the policy is sent to all shards again. For the metadata shard. */
void policy_touch(struct fsm *m);

struct policy_result policy_status(struct fsm *m);

/* Appends a SYSTEM_CMD_POLICY with the shard's policy to `out`. */
void policy_encode_command(struct fsm *m, struct buf *out);

#endif
