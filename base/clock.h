/* Time.  The core asks a clock that it was given: the real one, or the
 * simulator's. */
#ifndef QUIPU_BASE_CLOCK_H
#define QUIPU_BASE_CLOCK_H

#include <stdint.h>

#define CLOCK_STEP_MS 60000	       /* a larger change of a wall clock is a step, not drift */
#define CLOCK_UNIX_MAX_MS (1ull << 48) /* later Unix times (after 10889) are invalid */

struct clock {
	uint64_t (*mono_us)(struct clock *c);	/* never goes back */
	uint64_t (*wall_ms)(struct clock *c);	/* Unix time, may jump */
	uint64_t (*expiry_ms)(struct clock *c); /* optional, see clock_expiry_ms() */
};

static inline uint64_t clock_us(struct clock *c)
{
	return c->mono_us(c);
}
static inline uint64_t clock_ms(struct clock *c)
{
	return c->mono_us(c) / 1000;
}
static inline uint64_t clock_wall_ms(struct clock *c)
{
	return c->wall_ms(c);
}

/* Returns a Unix time that is known to have passed, or 0 if there is none. Use it instead of
 * clock_wall_ms() to decide on anything irreversible, such as deleting expired data. */
static inline uint64_t clock_expiry_ms(struct clock *c)
{
	return c->expiry_ms ? c->expiry_ms(c) : c->wall_ms(c);
}

extern struct clock clock_real;

#endif
