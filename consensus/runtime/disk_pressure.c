/* Computes the disk pressure level, which restricts writes as the disk fills up. At `ok` and
 * `warn`, all writes are accepted. At `refuse`, commands that add data are rejected, and at
 * `readonly`, no new commands are written to the log. */
#include "base/assert.h"
#include "consensus/runtime/disk_pressure.h"

static const char *const names[] = { "ok", "warn", "refuse", "readonly" };

const char *disk_pressure_name(enum disk_pressure level)
{
	return (unsigned)level <= PRESSURE_READONLY ? names[level] : "?";
}

static uint64_t percent(uint64_t total, unsigned points)
{
	return total / 100 * points + total % 100 * points / 100;
}

uint64_t disk_pressure_reserve(const struct disk_pressure_config *c, uint64_t total)
{
	return c->reserve < total / PRESSURE_RESERVE_DIVISOR ? c->reserve :
							       total / PRESSURE_RESERVE_DIVISOR;
}

uint64_t disk_pressure_threshold(const struct disk_pressure_config *c, enum disk_pressure level,
				 uint64_t total)
{
	const unsigned used[] = { 0, c->warn, c->refuse, c->readonly };
	uint64_t reserve = disk_pressure_reserve(c, total), threshold = 0;

	AN(level > PRESSURE_OK && level <= PRESSURE_READONLY);
	if (level == PRESSURE_WARN)
		reserve *= 2;
	else if (level == PRESSURE_READONLY)
		reserve /= 2;
	if (used[level] && used[level] < 100)
		threshold = percent(total, 100 - used[level]);
	return threshold > reserve ? threshold : reserve;
}

enum disk_pressure disk_pressure_compute(const struct disk_pressure_config *c,
					 enum disk_pressure previous, uint64_t free_bytes,
					 uint64_t total)
{
	enum disk_pressure level;

	for (level = PRESSURE_READONLY; level > PRESSURE_OK; level--) {
		uint64_t threshold = disk_pressure_threshold(c, level, total);

		/* Hysteresis applies only to enabled levels that the disk has already reached. */
		if (threshold && level <= previous)
			threshold += percent(total, PRESSURE_HYSTERESIS_PERCENT);
		if (free_bytes < threshold)
			return level;
	}
	return PRESSURE_OK;
}

enum disk_pressure disk_pressure_median(enum disk_pressure *levels, unsigned n)
{
	unsigned i, k;

	AN(n);
	for (i = 1; i < n; i++) {
		enum disk_pressure x = levels[i];

		for (k = i; k && levels[k - 1] > x; k--)
			levels[k] = levels[k - 1];
		levels[k] = x;
	}
	return levels[n / 2];
}
