/* Parses and formats the durations of the command-line tools, such as "30s" and "2w". */
#include "tools/lib/duration.h"
#include "tools/lib/cli.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static const struct {
	char letter;
	const char *name;
	uint64_t seconds;
} units[] = {
	{ 'w', "week", 7 * 86400 }, { 'd', "day", 86400 }, { 'h', "hour", 3600 },
	{ 'm', "minute", 60 },	    { 's', "second", 1 },
};
#define N_UNITS (sizeof units / sizeof units[0])

bool duration_parse(const char *text, uint64_t *seconds)
{
	uint64_t n = 0;
	size_t i;

	for (; *text >= '0' && *text <= '9' && n <= DURATION_MAX_S; text++)
		n = 10 * n + (uint64_t)(*text - '0');
	if (strcmp(text, "min") == 0) /* as in the server's settings */
		text = "m";
	for (i = 0; i < N_UNITS; i++)
		if (*text == units[i].letter && !text[1])
			break;
	if (i == N_UNITS || n == 0 || n > DURATION_MAX_S / units[i].seconds)
		return false;
	*seconds = n * units[i].seconds;
	return true;
}

int duration_parse_argument(const char *text, uint32_t *seconds)
{
	uint64_t n = 0;

	if (strcmp(text, "off") != 0 && strcmp(text, "0") != 0 && !duration_parse(text, &n))
		return cli_usage_error(
			"invalid duration \"%s\": expected a value such as 5m, 8h, 1d "
			"or 1w, or off",
			text);
	*seconds = (uint32_t)n;
	return 0;
}

const char *duration_format(uint64_t seconds)
{
	static char text[32];
	size_t i = 0;

	while (seconds % units[i].seconds)
		i++;
	seconds /= units[i].seconds;
	snprintf(text, sizeof text, "%" PRIu64 " %s%s", seconds, units[i].name,
		 seconds == 1 ? "" : "s");
	return text;
}

const char *duration_describe_timer(uint32_t seconds)
{
	static char text[80];

	if (!seconds)
		return "disappearing messages are off";
	snprintf(text, sizeof text, "messages disappear %s after they are read",
		 duration_format(seconds));
	return text;
}
