/* Verification and pinning of the device lists that the server returns. */
#ifndef QUIPU_CLIENT_SESSIONS_DRIVER_DEVICE_LISTS_H
#define QUIPU_CLIENT_SESSIONS_DRIVER_DEVICE_LISTS_H

#include "client/sessions/peers.h"

/* Verifies a device list from the server and pins it if it is newer. Returns 0, ERR_SIGNATURE,
 * or ERR_NOT_FOUND if this account's list lacks this device. */
int device_lists_accept(struct session_manager *m, struct sessions_peer *peer, const void *bytes,
			size_t n);
/* Returns true if `l` precedes the pinned list, or is of an identity that was replaced. */
bool device_lists_is_older(const struct session_manager *m, const struct sessions_peer *peer,
			   const struct devlist *l);

#endif
