/* The times at which a shard's leader scans each of its segments again. */
#ifndef QUIPU_CONSENSUS_RETENTION_SCHEDULE_H
#define QUIPU_CONSENSUS_RETENTION_SCHEDULE_H

#include "consensus/retention/retention_impl.h"

/* The scan schedule of one segment. */
struct scan_schedule {
	uint64_t base, next_ms;
	uint32_t backoff; /* in scan periods */
	bool dead;	  /* the last scan found no live record */
	bool kept;	  /* it found records that must be kept for readers of the log */
};

/* Returns the schedule of a segment, which is due at once if it is new. The pointer is valid until
 * the next call. */
struct scan_schedule *scan_schedule_get(struct retention_shard *rs, uint64_t base);

/* Drop the schedules of the segments before offset `trimmed`, or all. */
void scan_schedules_trim(struct retention_shard *rs, uint64_t trimmed);
void scan_schedules_clear(struct retention_shard *rs);

#endif
