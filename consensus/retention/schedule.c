/* Keeps the scan schedules of a shard in a sorted array. See schedule.h. */
#include "consensus/retention/schedule.h"
#include "base/alloc.h"

#include <stdlib.h>
#include <string.h>

struct scan_schedule *scan_schedule_get(struct retention_shard *rs, uint64_t base)
{
	uint32_t lo = 0, hi = rs->n_schedules;

	while (lo < hi) {
		uint32_t mid = (lo + hi) / 2;

		if (rs->schedules[mid].base < base)
			lo = mid + 1;
		else
			hi = mid;
	}
	if (lo < rs->n_schedules && rs->schedules[lo].base == base)
		return &rs->schedules[lo];
	rs->schedules = xrealloc(rs->schedules, (rs->n_schedules + 1) * sizeof *rs->schedules);
	memmove(rs->schedules + lo + 1, rs->schedules + lo,
		(rs->n_schedules++ - lo) * sizeof *rs->schedules);
	rs->schedules[lo] = (struct scan_schedule){ .base = base };
	return &rs->schedules[lo];
}

void scan_schedules_trim(struct retention_shard *rs, uint64_t trimmed)
{
	uint32_t n = 0;

	while (n < rs->n_schedules && rs->schedules[n].base < trimmed)
		n++;
	if (!n)
		return;
	memmove(rs->schedules, rs->schedules + n, (rs->n_schedules - n) * sizeof *rs->schedules);
	rs->n_schedules -= n;
}

void scan_schedules_clear(struct retention_shard *rs)
{
	free(rs->schedules);
	rs->schedules = NULL;
	rs->n_schedules = 0;
}
