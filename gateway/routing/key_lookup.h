/* Looks up a label in the key transparency log, together with the device lists that it proves. */
#ifndef QUIPU_GATEWAY_ROUTING_KEY_LOOKUP_H
#define QUIPU_GATEWAY_ROUTING_KEY_LOOKUP_H

#include "gateway/routing/router.h"
#include "services/keys/keys.h"

/* Starts the lookup, in place of router_start(). It uses call->priv, and borrows `req` until the
 * call ends. `oprf_key` is the gateway's public VOPRF key, or NULL if it has none.
 *
 * A lookup of the latest version reflects every change that was acknowledged before it started. The
 * call fails with ERR_UNAVAILABLE if the log does not catch up in time. The status is
 * ST_WRONG_STATE if it has, but its witnesses have not within three seconds. */
void key_lookup_start(struct router_call *call, const struct keys_log_prove_request *req,
		      const uint8_t oprf_key[32],
		      void (*cb)(void *arg, const struct keys_log_prove_response *res));

#endif
