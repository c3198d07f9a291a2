/* The own sender key of a group, and who was given it from which message on.
 *
 * Whoever lost it, or has a new device, is given it from that same message on: all that
 * they could have read they can read, and no more.  For that the chain is kept as it was
 * whenever somebody new was given it.  What a thief of this row can open are this
 * device's own words, which lie beside it.
 *
 * The row: lv sender key (sender_key.h), marks u8 { iteration u32, chain 32 }, n varint
 * { account u64, list u32, mark u8 } ascending. */
#ifndef QUIPU_CLIENT_E2EE_KEY_DISTRIBUTION_H
#define QUIPU_CLIENT_E2EE_KEY_DISTRIBUTION_H

#include "client/e2ee/sender_key.h"

enum {
	HANDOUT_MARKS_MAX = 16, /* so often somebody joins; then a new key is due */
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
		uint32_t list; /* epoch of the device list that it went by */
		uint8_t mark;
	} *given; /* ascending */
};

void handout_make(struct handout *h, uint64_t now_ms, struct rand *r);
void handout_release(struct handout *h); /* wipes; `h` may be all zeros */
/* The next message needs a new key. */
bool handout_due(const struct handout *h, uint64_t now_ms);
/* NULL: it was never given to this account. */
struct handout_given *handout_find(const struct handout *h, uint64_t account);
/* Note that it is given now, by a list; again: from where it was.  Appends what goes to
 * the account (senderkey_offer).  False: a new key is due. */
bool handout_give(struct handout *h, uint64_t account, uint32_t list, uint64_t group,
		  struct buf *out);

/* It did not leave. */
void handout_take_back(struct handout *h, uint64_t account);

void handout_put(const struct handout *h, struct buf *out);
/* ERR_FORMAT; then it is empty. */
int handout_get(struct handout *h, const void *p, size_t n);

#endif
