/* This device's sender key for one group, and the accounts to which it was distributed.
 *
 * A member that loses the key or links a new device receives it again from the same iteration
 * as the first time, and so can read exactly the same messages. For this purpose the chain key
 * is saved in a checkpoint whenever a recipient is added. The checkpoints expose only this
 * device's own messages, which the same store already contains.
 *
 * Stored format:
 *   length-prefixed sender key (sender_key.h)
 *   count u8,     then per checkpoint: iteration u32, chain key (32 bytes)
 *   count varint, then per recipient: account u64, device list epoch u32, checkpoint u8 */
#ifndef QUIPU_CLIENT_E2EE_KEY_DISTRIBUTION_H
#define QUIPU_CLIENT_E2EE_KEY_DISTRIBUTION_H

#include "client/e2ee/sender_key.h"

enum {
	HANDOUT_MARKS_MAX = 16, /* beyond this the key must be rotated */
	HANDOUT_ACCOUNTS_MAX = 4096
};

struct handout {
	struct senderkey key;
	unsigned n_marks;
	struct {
		uint32_t iteration;
		uint8_t chain[PRIM_KEY];
	} mark[HANDOUT_MARKS_MAX];
	size_t n, cap;
	struct handout_given {
		uint64_t account;
		uint32_t list; /* epoch of the device list used for sending */
		uint8_t mark;
	} *given; /* sorted by account */
};

void handout_make(struct handout *dist, uint64_t now_ms, struct rand *r);
void handout_release(struct handout *dist); /* wipes the keys; `h` may be zeroed */
/* Returns true if a new sender key must be generated before the next message. */
bool handout_due(const struct handout *dist, uint64_t now_ms);

/* Returns the entry of `account`, or NULL if the account has not been sent the key. */
struct handout_given *handout_find(const struct handout *dist, uint64_t account);

/* Records `account` as a recipient and appends its sender key distribution message to `out`. An
 * existing recipient keeps its checkpoint. Returns false if a limit is reached, in which case
 * the key must be rotated. */
bool handout_give(struct handout *dist, uint64_t account, uint32_t list_epoch, uint64_t group,
		  struct buf *out);

/* Removes a recipient whose distribution message could not be sent. */
void handout_take_back(struct handout *dist, uint64_t account);

void handout_put(const struct handout *dist, struct buf *out);

/* Decodes the stored format. On ERR_FORMAT, `h` is left empty. */
int handout_get(struct handout *dist, const void *p, size_t n);

#endif
