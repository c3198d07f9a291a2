/* Derives cluster time, an estimate of Unix time that one wrong system clock cannot move.
 *
 * The node keeps a reference time that advances on the monotonic clock, and resets it when the
 * system clocks of a majority of the nodes agree. Each such comparison is called a vote, and is
 * unrelated to Raft elections. Times are stored as offsets from monotonic time. The floor is a
 * previously confirmed offset that keeps a majority from moving the time far backward.
 * cluster_time.h lists the times that result in each situation. */
#include "consensus/cluster/cluster_time.h"

#include <stdlib.h>

#define SLEW_DIVISOR 1000 /* twice the 500 ppm that NTP corrects (RFC 5905, MAXFREQ) */
#define FLOOR_DELAY_MS 86400000
#define JITTER_MS 2 /* rounding error of an offset */

int64_t cluster_time_system_offset(const struct cluster_time *t)
{
	return (int64_t)(clock_wall_ms(t->system) - clock_ms(t->system));
}

uint64_t cluster_time_reference_ms(const struct cluster_time *t)
{
	int64_t ms = (int64_t)clock_ms(t->system) + t->reference;

	return ms > 0 ? (uint64_t)ms : 0;
}

int64_t cluster_time_skew_ms(const struct cluster_time *t)
{
	return cluster_time_system_offset(t) - t->reference;
}

static uint64_t read_monotonic(struct clock *c)
{
	return clock_us(((struct cluster_time *)c)->system);
}

static uint64_t read_wall(struct clock *c)
{
	const struct cluster_time *t = (struct cluster_time *)c;
	uint64_t reference_ms = cluster_time_reference_ms(t), system_ms;

	if (t->confirmed)
		return reference_ms;
	system_ms = clock_wall_ms(t->system);
	return system_ms > reference_ms ? system_ms : reference_ms;
}

static uint64_t read_expiry(struct clock *c)
{
	const struct cluster_time *t = (struct cluster_time *)c;
	uint64_t reference_ms = cluster_time_reference_ms(t), system_ms;

	if (t->has_majority)
		return reference_ms;
	if (t->needs_majority && !t->confirmed)
		return 0;
	system_ms = clock_wall_ms(t->system);
	return system_ms < reference_ms ? system_ms : reference_ms;
}

void cluster_time_init(struct cluster_time *t, struct clock *system)
{
	*t = (struct cluster_time){ .clock = { read_monotonic, read_wall, read_expiry },
				    .system = system,
				    .floor_ms = clock_ms(system),
				    .slewed_ms = clock_ms(system) };
	t->reference = cluster_time_system_offset(t);
}

void cluster_time_restore(struct cluster_time *t, uint64_t saved_ms, uint64_t max_downtime_ms)
{
	t->reference = (int64_t)(saved_ms - clock_ms(t->system));
	t->max_downtime_ms = max_downtime_ms;
	cluster_time_update(t);
}

void cluster_time_update(struct cluster_time *t)
{
	uint64_t slew = (clock_ms(t->system) - t->slewed_ms) / SLEW_DIVISOR;
	int64_t skew = cluster_time_skew_ms(t);

	t->slewed_ms += slew * SLEW_DIVISOR;
	if (t->confirmed)
		return;
	if (t->max_downtime_ms && skew >= -CLOCK_STEP_MS && skew <= (int64_t)t->max_downtime_ms) {
		t->reference += skew;
		t->max_downtime_ms = 0;
	} else if (llabs(skew) <= (int64_t)slew) {
		t->reference += skew;
	} else if (llabs(skew) <= CLOCK_STEP_MS) {
		/* Small steps are not adopted at once, or many of them would add up to a
		 * large step that goes unnoticed. */
		t->reference += skew > 0 ? (int64_t)slew : -(int64_t)slew;
	}
}

void cluster_time_confirm(struct cluster_time *t, int64_t offset)
{
	uint64_t now_ms = clock_ms(t->system);

	if (!t->floor || offset <= t->floor + CLOCK_STEP_MS ||
	    now_ms - t->floor_ms >= FLOOR_DELAY_MS) {
		t->floor = offset;
		t->floor_ms = now_ms;
	}
	if (llabs(offset - t->reference) > JITTER_MS)
		t->reference = offset;
	t->max_downtime_ms = 0;
	t->confirmed = true;
}

static int compare_offsets(const void *a, const void *b)
{
	int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;

	return (x > y) - (x < y);
}

void cluster_time_vote(struct cluster_time *t, int64_t *offsets, unsigned count, unsigned quorum)
{
	unsigned first = 0, last, largest = 0, median = 0;

	qsort(offsets, count, sizeof *offsets, compare_offsets);
	for (last = 0; last < count; last++) {
		while (offsets[last] - offsets[first] > TIME_AGREEMENT_MS)
			first++;
		if (last - first + 1 > largest) {
			largest = last - first + 1;
			median = (first + last) / 2;
		}
	}
	t->has_majority = largest >= quorum &&
			  (!t->floor || offsets[median] >= t->floor - CLOCK_STEP_MS);
	if (t->has_majority)
		cluster_time_confirm(t, offsets[median]);
}

const char *cluster_time_suspension(const struct cluster_time *t)
{
	int64_t skew = cluster_time_skew_ms(t);

	if (t->has_majority)
		return NULL;
	if (t->needs_majority && !t->confirmed)
		return "no majority of the nodes has agreed on the time";
	if (skew > CLOCK_STEP_MS)
		return "the system clock stepped forward, or the node was down or asleep";
	return skew < -CLOCK_STEP_MS ? "the system clock stepped backward" : NULL;
}
