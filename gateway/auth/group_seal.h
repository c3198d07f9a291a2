/* Seals let members prove after a restore that a group had accepted a change (decision 86). The
 * change's own signature cannot, because the server's changes have none, and a removed device can
 * still sign. */
#ifndef QUIPU_GATEWAY_AUTH_GROUP_SEAL_H
#define QUIPU_GATEWAY_AUTH_GROUP_SEAL_H

#include "base/bytes.h"
#include "base/proto/group_change.h"

/* Computes the seal of an encoded change. The log key outlives a restore. */
void group_seal(uint8_t out[GROUPCHANGE_SEAL_LEN], const struct sign_key *log_key,
		struct bytes change);
bool group_seal_is_valid(struct bytes seal, const struct sign_key *log_key, struct bytes change);

#endif
