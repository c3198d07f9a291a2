/* Sending a message to an account implicitly accepts it as a contact, so that its reply is not
 * treated as a message request. The gateway proposes this update to the sender's shard in
 * parallel with the send.
 *
 * Recently accepted (sender, recipient) pairs are cached to avoid one update per message. An
 * eviction only causes a redundant update. The owner zeroes the cache and sets a random seed. */
#ifndef QUIPU_GATEWAY_AUTO_ACCEPT_H
#define QUIPU_GATEWAY_AUTO_ACCEPT_H

#include "gateway/router.h"

#define MET_PAIRS 16384
#define MET_MS 600000 /* lifetime of a cache entry */

struct met {
	uint64_t seed;
	struct met_pair {
		uint64_t key, until_ms;
	} at[MET_PAIRS];
};

struct contact;

/* Accepts `to` as a contact of `account`, unless the pair is cached. Call it for each
 * user-visible message. */
void met_send(struct met *m, struct route *r, uint64_t account, uint32_t device, uint32_t epoch,
	      uint64_t to);

/* Proposes a contact update (services/account/contact.h) on a best-effort basis. Does nothing
 * if the account is known to have no contact settings. */
void met_tell(struct met *m, struct route *r, uint64_t account, uint32_t device,
	      const struct contact *update);

/* Invalidates the cache after the account has changed the contact `to`, or its settings (`to` =
 * 0). */
void met_forget(struct met *m, uint64_t account, uint64_t to);

#endif
