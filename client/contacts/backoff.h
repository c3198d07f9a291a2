/* Exponential backoff for the client's background requests for contacts and profiles. */
#ifndef QUIPU_CLIENT_CONTACTS_BACKOFF_H
#define QUIPU_CLIENT_CONTACTS_BACKOFF_H

#include "client/runtime/runtime.h"

/* Zero the struct after a success. */
struct backoff {
	uint64_t until_us;
	unsigned failures;
};

/* Starts a delay that doubles from about 1 second to about 4 minutes. */
static inline void backoff_fail(struct backoff *b, struct quipu *q)
{
	uint64_t us = 1000000ull << (b->failures < 8 ? b->failures : 8);

	b->until_us = clock_us(q->clock) + us / 2 + rand_below(q->rand, us / 2);
	b->failures++;
}

static inline bool backoff_elapsed(const struct backoff *b, struct quipu *q)
{
	return clock_us(q->clock) >= b->until_us;
}

/* Returns the end of the delay, or UINT64_MAX if it has passed. */
static inline uint64_t backoff_deadline_us(const struct backoff *b, struct quipu *q)
{
	return backoff_elapsed(b, q) ? UINT64_MAX : b->until_us;
}

#endif
