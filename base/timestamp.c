/* Parses and formats RFC 3339 times, and formats HTTP dates. */
#include "base/timestamp.h"

#include <ctype.h>
#include <stdio.h>
#include <time.h>

bool timestamp_parse(const char *text, uint64_t *unix_ms)
{
	struct tm tm = { 0 };
	const char *p = strptime(text, "%Y-%m-%d", &tm);
	int64_t ms = 0;
	long zone_s;
	int day = tm.tm_mday;

	if (p && (*p == 'T' || *p == ' '))
		p = strptime(p + 1, "%H:%M", &tm);
	if (p && *p == ':')
		p = strptime(p + 1, "%S", &tm);
	if (p && *p == '.')
		for (int scale = 100; isdigit((unsigned char)*++p); scale /= 10)
			ms += (int64_t)(*p - '0') * scale;
	if (p && *p)
		p = strptime(p, "%z", &tm);
	zone_s = tm.tm_gmtoff;
	ms += ((int64_t)timegm(&tm) - zone_s) * 1000;
	*unix_ms = ms > 0 ? (uint64_t)ms : 1;
	return p && !*p && tm.tm_mday == day; /* timegm() turns February 30 into March 2 */
}

char *timestamp_format(char out[TIMESTAMP_SIZE], uint64_t unix_ms)
{
	time_t seconds = (time_t)(unix_ms / 1000);
	struct tm tm;

	if (!gmtime_r(&seconds, &tm) || !strftime(out, TIMESTAMP_SIZE, "%Y-%m-%dT%H:%M:%SZ", &tm))
		snprintf(out, TIMESTAMP_SIZE, "?");
	return out;
}

char *timestamp_format_http(char out[TIMESTAMP_SIZE], uint64_t unix_ms)
{
	time_t seconds = (time_t)(unix_ms / 1000);
	struct tm tm;

	if (!gmtime_r(&seconds, &tm) ||
	    !strftime(out, TIMESTAMP_SIZE, "%a, %d %b %Y %H:%M:%S GMT", &tm))
		snprintf(out, TIMESTAMP_SIZE, "?");
	return out;
}
