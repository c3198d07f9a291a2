/* quipuctl clock: shows a node's view of the time, and resumes expiry after a clock step. */
#include "tools/quipuctl/commands.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

static void print_time(const char *label, uint64_t unix_ms)
{
	time_t seconds = (time_t)(unix_ms / 1000);
	char text[48];
	struct tm tm;
	bool known = unix_ms && gmtime_r(&seconds, &tm) &&
		     strftime(text, sizeof text, "%Y-%m-%d %H:%M:%S UTC", &tm);

	printf("%-14s%s\n", label, known ? text : "unknown");
}

static void show_clock(const json_t *o)
{
	print_time("system clock", ctl_uint(o, "system_ms"));
	print_time("cluster time", ctl_uint(o, "cluster_ms"));
	print_time("expiry time", ctl_uint(o, "expiry_ms"));
	printf("%-14s%+.3f s\n", "skew", json_number_value(json_object_get(o, "skew_ms")) / 1000);
	printf("%-14s%s\n", "source", ctl_string(o, "source"));
	if (json_is_true(json_object_get(o, "suspended")))
		printf("Expiry is suspended: %s.\nCorrect the system clock or, if it is right, "
		       "run `quipuctl clock accept`.\n",
		       ctl_string(o, "reason"));
}

int ctl_clock_status(struct ctl *c)
{
	return ctl_show(c, ctl_request("clock"), show_clock);
}

int ctl_clock_accept(struct ctl *c)
{
	return ctl_show(c, ctl_request("clock-accept"), show_clock);
}
