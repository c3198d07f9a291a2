/* quipuctl clock: shows a node's view of the time, and resumes expiry after a clock step. */
#include "tools/quipuctl/common/module.h"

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

static int ctl_clock_status(struct ctl *c)
{
	return ctl_show(c, ctl_request("clock"), show_clock);
}

static int ctl_clock_accept(struct ctl *c)
{
	return ctl_show(c, ctl_request("clock-accept"), show_clock);
}

static const struct cli_command command_table[] = {
	{ "clock", "", "Inspect clock skew and resume the expiry of data",
	  .description = "A node suspends the deletion of expired data when it cannot verify "
			 "the time, so that a wrong clock does not delete data early." },
	{ "clock status", "", "Show the system clock, the cluster time and their skew",
	  RUN_ON(CTL_EACH_NODE, ctl_clock_status),
	  .description = "The cluster time is the time on which a majority of the nodes' "
			 "clocks agrees. The expiry time is the time by which this node "
			 "decides whether stored data has expired.",
	  .example = "quipuctl clock status" },
	{ "clock accept", "", "Trust this node's clock and resume the expiry of data",
	  RUN_ON(CTL_ONE_NODE, ctl_clock_accept),
	  .description = "A node suspends the expiry of stored data when it cannot verify the "
			 "time, for example after a long downtime. Check that the system clock "
			 "is correct before you run this command.",
	  .example = "quipuctl clock accept" },
	{ 0 },
};

const struct ctl_module ctl_clock_module = { .commands = command_table };
