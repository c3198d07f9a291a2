/* Looks up an account's latest device list together with its key transparency proof, also if the
 * account has moved away from the shard of its key log. */
#ifndef QUIPU_GATEWAY_ROUTING_KEY_LOOKUP_H
#define QUIPU_GATEWAY_ROUTING_KEY_LOOKUP_H

#include "gateway/routing/router.h"

/* Starts the lookup, in place of router_query(). The caller has set call->id to the account, and
 * call->cb and call->arg. The lookup uses call->priv. `from` is the log size that the client knows.
 *
 * The result has the data of KEYS_Q_LOG_ACCOUNT, always with the list, and the shard of the log.
 * It reflects every list that was acknowledged before the lookup started. The call fails with
 * ERR_UNAVAILABLE if the log does not catch up in time. */
void key_lookup_start(struct router_call *call, uint64_t from);

#endif
