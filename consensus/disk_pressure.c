/* Computes the disk pressure level from the free space. */
#include "consensus/disk_pressure.h"
#include "base/assert.h"

static const char *const names[] = { "ok", "warn", "refuse", "readonly" };

const char *level_name(enum level level)
{
	return (unsigned)level <= LEVEL_READONLY ? names[level] : "?";
}

static uint64_t percent(uint64_t total, unsigned points)
{
	return total / 100 * points + total % 100 * points / 100;
}

uint64_t level_reserve(const struct level_config *c, uint64_t total)
{
	return c->reserve < total / LEVEL_RESERVE_PART ? c->reserve : total / LEVEL_RESERVE_PART;
}

uint64_t level_begin(const struct level_config *c, enum level level, uint64_t total)
{
	const unsigned used[] = { 0, c->warn, c->refuse, c->readonly };
	uint64_t reserve = level_reserve(c, total), threshold = 0;

	AN(level > LEVEL_OK && level <= LEVEL_READONLY);
	if (level == LEVEL_WARN)
		reserve *= 2;
	else if (level == LEVEL_READONLY)
		reserve /= 2;
	if (used[level] && used[level] < 100)
		threshold = percent(total, 100 - used[level]);
	return threshold > reserve ? threshold : reserve;
}

enum level level_of(const struct level_config *c, enum level previous, uint64_t free_bytes,
		    uint64_t total)
{
	enum level level;

	for (level = LEVEL_READONLY; level > LEVEL_OK; level--) {
		uint64_t threshold = level_begin(c, level, total);

		/* Hysteresis applies only to enabled levels that the disk has already reached. */
		if (threshold && level <= previous)
			threshold += percent(total, LEVEL_LEAVE_POINTS);
		if (free_bytes < threshold)
			return level;
	}
	return LEVEL_OK;
}

enum level level_median(enum level *levels, unsigned n)
{
	unsigned i, k;

	AN(n);
	for (i = 1; i < n; i++) {
		enum level x = levels[i];

		for (k = i; k && levels[k - 1] > x; k--)
			levels[k] = levels[k - 1];
		levels[k] = x;
	}
	return levels[n / 2];
}
