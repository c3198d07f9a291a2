/* The devices that a peer has removed, as far as this device has seen a signed list without them.
 *
 * Such a device can neither read nor write one-to-one messages. Its earlier group messages may
 * still be in the inbox, and look the same as backdated ones. They count until a cutoff: two
 * minutes after this device has learned of the removal, once it has caught up with its inbox. The
 * cutoff belongs to the peer, so nothing that happens in a group postpones it. */
#ifndef QUIPU_CLIENT_SESSIONS_REMOVALS_H
#define QUIPU_CLIENT_SESSIONS_REMOVALS_H

#include "client/sessions/peers.h"

#define REMOVAL_IN_FLIGHT_MS 120000 /* a request that a gateway has accepted commits within it */

/* Returns a wait that begins now. */
struct cutoff_wait cutoff_wait_begin(const struct session_manager *m);
/* Returns true if `ms` have passed as for groups_has_elapsed(), and REMOVAL_IN_FLIGHT_MS on the
 * monotonic clock unless the wait was loaded from storage. */
bool cutoff_wait_is_over(const struct session_manager *m, const struct cutoff_wait *wait,
			 uint64_t ms);

/* Records the pinned devices that a verified, newer list lacks, or all if it has another identity
 * key. Retires the sender keys that they may have. The caller stores the peer. */
void removals_on_list(struct session_manager *m, struct sessions_peer *peer,
		      const struct devlist *l);
/* Likewise for a verified list that the key log has not proven, and that is therefore not pinned.
 * It is kept until it has been, because the server may first return a list in between. Returns
 * false if it is not the newest known list of the pinned identity. */
bool removals_on_unproven_list(struct session_manager *m, struct sessions_peer *peer,
			       const struct devlist *l);
/* Loads that list. Returns false if none is kept. */
bool removals_unpinned_list(const struct session_manager *m, const struct sessions_peer *peer,
			    struct devlist *l);
/* Call it after a list has been pinned. The caller stores the peer. */
void removals_on_pinned(struct session_manager *m, struct sessions_peer *peer);
/* Returns the removal of a device of the identity with this fingerprint, or NULL. Only the latest
 * are kept: a device that has none and is not listed is past its cutoff. */
const struct device_removal *removals_find(const struct sessions_peer *peer,
					   const uint8_t *fingerprint, uint32_t device);
/* Returns the entry in the pinned list, or NULL if there is none or the device is removed. */
const struct devlist_device *removals_current_device(const struct sessions_peer *peer,
						     uint32_t device);
/* Call it when a group message of the account arrives. */
void removals_on_message(struct session_manager *m, uint64_t account);
/* Returns true if the message that is being decrypted has arrived before the cutoff. */
bool removals_before_cutoff(const struct session_manager *m, const struct device_removal *r);
/* Returns true if it has arrived too late to have been sent before its account's erasure. No list
 * will ever remove that account's devices, one of which may be stolen. */
bool removals_after_erasure(const struct session_manager *m, const struct sessions_peer *peer);
void removals_poll(struct session_manager *m);

#endif
