/* Steady time (runtime.h) is Unix time plus an offset, which grows when the wall clock goes back.
 *
 * DB_VALUE_STEADY_TIME holds the offset and a recent reading, as two u64, so that a step back is
 * also detected if it happens while no process runs. */
#include "base/bytes.h"
#include "base/minmax.h"
#include "client/runtime/runtime_impl.h"

/* A step between two processes can delay a deadline by this much. */
#define STORE_INTERVAL_MS 600000
/* A clock that makes up most of so large an offset was probably reset, as in a device that boots in
 * 1970. With a smaller one, the device was more likely switched off. */
#define RESET_MIN_MS (60 * 86400000ull)

struct steady_time {
	uint64_t offset_ms;  /* from Unix time */
	uint64_t reading_ms; /* the latest one */
};

struct steady_clock {
	struct steady_time steady, stored_steady;
};

void steady_time_load(struct quipu *q)
{
	struct steady_time *now = &q->runtime->time->steady, stored = { 0 };
	struct buf b = BUF_INIT;

	if (db_value_get(q->db, DB_VALUE_STEADY_TIME, 0, &b) == 0 && b.len == 16)
		stored = (struct steady_time){ get_u64(b.data), get_u64(b.data + 8) };
	buf_release(&b);
	q->runtime->time->stored_steady = stored;
	if (stored.reading_ms >= now->reading_ms)
		*now = stored;
}

void steady_time_open(struct quipu *q)
{
	q->runtime->time = runtime_alloc(q, sizeof *q->runtime->time);
	steady_time_load(q);
}

uint64_t runtime_steady_ms(struct quipu *q)
{
	struct steady_time *now = &q->runtime->time->steady;
	uint64_t wall_ms = clock_wall_ms(q->clock);

	/* An eighth may remain, because the offset includes earlier corrections of a fast clock. */
	if (now->offset_ms >= RESET_MIN_MS && wall_ms + now->offset_ms / 8 >= now->reading_ms)
		now->offset_ms = 0;
	now->reading_ms = max_u64(now->reading_ms, wall_ms + now->offset_ms);
	now->offset_ms = now->reading_ms - wall_ms;
	return now->reading_ms;
}

void steady_time_poll(struct quipu *q)
{
	struct steady_clock *c = q->runtime->time;
	uint8_t value[16];

	if (!q->engine || (runtime_steady_ms(q) < c->stored_steady.reading_ms + STORE_INTERVAL_MS &&
			   c->steady.offset_ms == c->stored_steady.offset_ms))
		return;
	put_u64(value, c->steady.offset_ms);
	put_u64(value + 8, c->steady.reading_ms);
	db_value_put(q->db, DB_VALUE_STEADY_TIME, 0, value, sizeof value);
	c->stored_steady = c->steady;
}
