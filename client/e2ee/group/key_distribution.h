/* This device's sender key for one group, and the accounts to which it was distributed.
 *
 * Only the current chain key is kept, so a recipient never gets the key of an earlier message.
 *
 * Stored format:
 *   length-prefixed sender key (sender_key.h)
 *   count varint, then per recipient: account u64, device list epoch u32 */
#ifndef QUIPU_CLIENT_E2EE_GROUP_KEY_DISTRIBUTION_H
#define QUIPU_CLIENT_E2EE_GROUP_KEY_DISTRIBUTION_H

#include "client/e2ee/group/sender_key.h"

enum { KEY_DIST_RECIPIENTS_MAX = 4096 };

struct key_dist {
	struct sender_key key;
	size_t n, cap; /* length and capacity of `recipients` */
	struct key_dist_recipient {
		uint64_t account;
		uint32_t list_epoch; /* epoch of the device list used for sending */
	} *recipients;		     /* sorted by account */
};

void key_dist_generate(struct key_dist *dist, uint64_t now_ms, struct rand *r);
void key_dist_release(struct key_dist *dist); /* wipes the keys; accepts a zeroed struct */
/* Returns true if a new sender key must be generated before the next message. */
bool key_dist_needs_rotation(const struct key_dist *dist, uint64_t now_ms);

/* Returns the entry of `account`, or NULL if the account has not been sent the key. */
struct key_dist_recipient *key_dist_find(const struct key_dist *dist, uint64_t account);

/* Records `account` as a recipient and appends a distribution message for the current iteration to
 * `out`. Returns false if there are too many recipients, in which case the key must be rotated. */
bool key_dist_add_recipient(struct key_dist *dist, uint64_t account, uint32_t list_epoch,
			    uint64_t group, struct buf *out);

/* Removes a recipient whose distribution message could not be sent. */
void key_dist_remove_recipient(struct key_dist *dist, uint64_t account);

void key_dist_encode(const struct key_dist *dist, struct buf *out);

/* Decodes the stored format. On ERR_FORMAT, `dist` is left empty. */
int key_dist_decode(struct key_dist *dist, const void *p, size_t n);

#endif
