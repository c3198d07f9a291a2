/* Signs group changes for accounts that have no client. Each has a fixed device list of device 1,
 * in which all keys are the same. */
#ifndef QUIPU_TESTS_LIB_GROUP_SIGNER_H
#define QUIPU_TESTS_LIB_GROUP_SIGNER_H

#include "base/proto/group_rules.h"

/* The seed is 32 times the number's lowest byte. */
struct sign_key group_signer_key(uint64_t number);
struct devlist group_signer_list(uint64_t account);

/* Returns the ID of the creator's group whose nonce starts with `number`, little-endian. */
uint64_t group_signer_id(uint64_t creator, uint64_t number);

/* Sets the identities of the targets and the actor's list, and calls groupchange_sign(). */
void group_signer_sign(struct groupchange *c, const struct sign_key *invite);

#endif
