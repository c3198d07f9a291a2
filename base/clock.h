/* The clock interface. Core code reads time only through it, so that tests and the simulator
 * can substitute their own clock for clock_real. */
#ifndef QUIPU_BASE_CLOCK_H
#define QUIPU_BASE_CLOCK_H

#include <stdint.h>

#define CLOCK_STEP_MS 60000	       /* A larger wall-clock change is a step rather than drift. */
#define CLOCK_UNIX_MAX_MS (1ull << 48) /* Unix times beyond this (the year 10889) are invalid. */

struct clock {
	uint64_t (*mono_us)(struct clock *c);	/* Monotonic time. */
	uint64_t (*wall_ms)(struct clock *c);	/* Unix time, which may jump. */
	uint64_t (*expiry_ms)(struct clock *c); /* Optional; see clock_expiry_ms(). */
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
