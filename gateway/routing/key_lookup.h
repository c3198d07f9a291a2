/* Looks up an account's latest device list together with its key transparency proof, also if the
 * account has moved away from the shard of its key log. */
#ifndef QUIPU_GATEWAY_ROUTING_KEY_LOOKUP_H
#define QUIPU_GATEWAY_ROUTING_KEY_LOOKUP_H

#include "gateway/routing/router.h"
#include "services/keys/keys.h"

/* Starts the lookup, in place of router_start(). It uses call->priv.
 *
 * The response has the shard of the log, the proof, and always the list if there is one.
 * It reflects every list that was acknowledged before the lookup started. The call fails with
 * ERR_UNAVAILABLE if the log does not catch up in time. */
void key_lookup_start(struct router_call *call, const struct keys_log_prove_request *req,
		      void (*cb)(void *arg, const struct keys_log_prove_response *res));

#endif
