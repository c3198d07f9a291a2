/* A timing wheel (Varghese and Lauck, "Hashed and Hierarchical Timing Wheels", 1987), which arms
 * and cancels timers in constant time.
 *
 * The wheel is a ring of slots, each of which holds the timers of one interval of slot_ms.
 *
 * A timer never expires early, and expires less than one slot late if the owner advances the wheel
 * at timer_wheel_deadline_ms(). A timer that is more than one revolution away waits in the last
 * slot and is reinserted from there. Times are monotonic milliseconds. Not thread-safe. */
#ifndef QUIPU_BASE_TIMER_WHEEL_H
#define QUIPU_BASE_TIMER_WHEEL_H

#include "base/list.h"

#include <stdint.h>

#define TIMER_WHEEL_SLOTS 1024

/* Embedded in the object that waits. Initialize `link` with list_init(), and cancel the timer with
 * list_remove(). While the timer is not armed, the owner may use `link` for its own lists. */
struct wheel_timer {
	struct list link;
	uint64_t due_ms;
};

struct timer_wheel {
	struct list slots[TIMER_WHEEL_SLOTS];
	uint64_t slot_ms;
	uint64_t next_slot; /* absolute number of the first slot that has not expired */
	uint64_t deadline_ms;
};

/* Initializes an empty wheel with a resolution of slot_ms, which must be positive. */
void timer_wheel_init(struct timer_wheel *wheel, uint64_t slot_ms, uint64_t now_ms);

/* Arms `timer` for due_ms, first removing it from any slot or list that it is in. */
void timer_wheel_arm(struct timer_wheel *wheel, struct wheel_timer *timer, uint64_t due_ms);

/* Moves the timers that have expired by now_ms to the end of `expired`. */
void timer_wheel_advance(struct timer_wheel *wheel, uint64_t now_ms, struct list *expired);

/* Returns when to call timer_wheel_advance() next, or UINT64_MAX. Cancelling a timer does not
 * postpone the deadline. */
static inline uint64_t timer_wheel_deadline_ms(const struct timer_wheel *wheel)
{
	return wheel->deadline_ms;
}

#endif
