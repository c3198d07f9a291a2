/* Sending a message to an account implicitly accepts it as a contact, so that its reply is not
 * treated as a message request. The gateway proposes this update to the sender's shard in
 * parallel with the send.
 *
 * Recently accepted (sender, recipient) pairs are cached to avoid one update per message. An
 * eviction only causes a redundant update. The event loops of a process share the cache, so that
 * an invalidation by a REST request reaches every session before the response does. */
#ifndef QUIPU_GATEWAY_MESSAGING_AUTO_ACCEPT_H
#define QUIPU_GATEWAY_MESSAGING_AUTO_ACCEPT_H

#include "gateway/routing/router.h"

#define AUTO_ACCEPT_ENTRIES_MIN 16384
#define AUTO_ACCEPT_TTL_MS 600000 /* lifetime of a cache entry */

struct auto_accept;

/* Returns an empty cache of at least `entries` pairs, which the caller frees with free(). `seed`
 * must be unpredictable. */
struct auto_accept *auto_accept_new(uint64_t entries, uint64_t seed);

/* Accepts `to` as a contact of `account`, unless the pair is cached. Call it for each send
 * for which send_accepts_recipient() is true. `epoch` is the sending device's epoch. */
void auto_accept_recipient(struct auto_accept *cache, struct router *r, uint64_t account,
			   uint32_t device, uint32_t epoch, uint64_t to);

/* Updates the last-seen time of the caller's account on a best-effort basis. Does nothing
 * if the account is known to have no contact settings. */
void auto_accept_mark_seen(struct auto_accept *cache, struct router *r, struct caller caller);

/* Invalidates the cache after the account has changed the contact `to`. Pass 0 as `to` after a
 * change of the account's settings. */
void auto_accept_invalidate(struct auto_accept *cache, uint64_t account, uint64_t to);

#endif
