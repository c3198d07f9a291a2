/* Parses and formats RFC 3339 times. */
#include "tools/lib/timestamp.h"

#include <ctype.h>
#include <stdio.h>
#include <time.h>

/* Parses the part that follows the date. Returns the end of it, or NULL. */
static const char *parse_time_of_day(const char *p, struct tm *tm, int64_t *adjust_ms)
{
	struct tm zone = { 0 };
	int64_t weight = 100;

	p = strptime(p, "T%H:%M:%S", tm);
	if (!p)
		return NULL;
	if (*p == '.')
		for (p++; isdigit((unsigned char)*p); p++, weight /= 10)
			*adjust_ms += (*p - '0') * weight;
	p = strptime(p, "%z", &zone);
	*adjust_ms -= (int64_t)zone.tm_gmtoff * 1000;
	return p;
}

bool timestamp_parse(const char *text, uint64_t *unix_ms)
{
	struct tm tm = { 0 };
	const char *p = strptime(text, "%Y-%m-%d", &tm);
	int day = tm.tm_mday;
	int64_t ms = 0;

	if (p && *p)
		p = parse_time_of_day(p, &tm, &ms);
	if (!p || *p)
		return false;
	ms += (int64_t)timegm(&tm) * 1000;
	*unix_ms = (uint64_t)ms;
	/* timegm() moves a day that the month does not have into the next month. */
	return ms >= 0 && tm.tm_mday == day;
}

void timestamp_format(char out[TIMESTAMP_SIZE], uint64_t unix_ms)
{
	time_t seconds = (time_t)(unix_ms / 1000);
	struct tm tm;

	if (!gmtime_r(&seconds, &tm) || !strftime(out, TIMESTAMP_SIZE, "%Y-%m-%dT%H:%M:%SZ", &tm))
		snprintf(out, TIMESTAMP_SIZE, "?");
}
