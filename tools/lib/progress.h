/* Progress reporting and rate limiting for long file copies. The bar shows throughput and
 * remaining time, and is drawn only if stderr is a terminal. */
#ifndef QUIPU_TOOLS_LIB_PROGRESS_H
#define QUIPU_TOOLS_LIB_PROGRESS_H

#include <stdint.h>

struct progress {
	const char *label;
	const char *unit;	       /* what is counted, such as "records"; NULL for bytes */
	uint64_t total, done;	       /* `total` may be an estimate */
	uint64_t rate;		       /* limit in bytes per second, or 0 for none */
	uint64_t limited;	       /* bytes counted against the limit */
	uint64_t started_us, shown_us; /* monotonic times of the start and the last redraw */
	bool quiet;		       /* never draw the bar */
	bool shown;		       /* the bar has been drawn */
};

/* Resets everything except p->rate, which the caller sets first. `quiet` hides the bar. */
void progress_begin(struct progress *p, const char *label, uint64_t total, bool quiet);

/* Records progress. With `throttle`, sleeps as long as the rate limit requires. */
void progress_add(struct progress *p, uint64_t bytes, bool throttle);

/* Draws the final state and ends the line, if the bar was ever drawn. */
void progress_end(struct progress *p);

#endif
