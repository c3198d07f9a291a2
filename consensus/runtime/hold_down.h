/* A hold-down timer keeps an intermittent fault in effect until it has been absent for a while.
 * The period doubles when the fault returns soon afterwards, as in route flap damping (RFC 2439).
 * The zero value has no fault. */
#ifndef QUIPU_CONSENSUS_RUNTIME_HOLD_DOWN_H
#define QUIPU_CONSENSUS_RUNTIME_HOLD_DOWN_H

#include "base/minmax.h"

#define HOLD_DOWN_MIN_MS 10000
#define HOLD_DOWN_MAX_MS 320000
#define HOLD_DOWN_RELAPSE_MS 30000 /* a fault within this time after a recovery is a relapse */

struct hold_down {
	bool active;
	uint64_t period_ms, until_ms;
};

/* Reports whether the fault is present at the monotonic time now_ms. Returns true if this has
 * changed h->active. */
static inline bool hold_down_update(struct hold_down *h, bool faulty, uint64_t now_ms)
{
	bool was_active = h->active;

	if (faulty && !was_active)
		h->period_ms = h->period_ms && now_ms < h->until_ms + HOLD_DOWN_RELAPSE_MS ?
				       min_u64(2 * h->period_ms, HOLD_DOWN_MAX_MS) :
				       HOLD_DOWN_MIN_MS;
	if (faulty)
		h->until_ms = now_ms + h->period_ms;
	h->active = now_ms < h->until_ms;
	return h->active != was_active;
}

#endif
