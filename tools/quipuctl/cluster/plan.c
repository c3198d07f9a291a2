/* Prints quipuctl's replica placement plans and the progress bar shown while a plan is executed. */
#include "tools/lib/table.h"
#include "tools/quipuctl/cluster/plan.h"
#include "tools/quipuctl/common/ctl.h"

#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

#define BAR_WIDTH 30

void ctl_print_plan(const json_t *o)
{
	struct table t;
	json_t *s;
	size_t i;

	table_init(&t, "step op shard node reason");
	json_array_foreach(json_object_get(o, "steps"), i, s) {
		table_cell(&t, "%zu", i + 1);
		table_cell(&t, "%s", ctl_string(s, "op"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "shard"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "node"));
		table_cell(&t, "%s", ctl_string(s, "reason"));
	}
	if (i)
		table_print(&t, stdout);
	else
		table_drop(&t);
	printf("%" PRIu64 " steps\n", ctl_uint(o, "total"));
	if (ctl_uint(o, "unknown"))
		printf("the plan omits %" PRIu64 " shards that have no reachable leader\n",
		       ctl_uint(o, "unknown"));
	json_array_foreach(json_object_get(o, "blocked"), i, s)
		printf("blocked: shard %" PRIu64 ": %s\n", ctl_uint(s, "shard"),
		       ctl_string(s, "reason"));
}

int ctl_dry_run(struct ctl *c, json_t *request)
{
	return ctl_show(c, request, ctl_print_plan);
}

void ctl_progress(const char *unit, uint64_t done, uint64_t total, uint64_t initial, uint64_t ms)
{
	double rate = ms && done > initial ? (double)(done - initial) * 1000 / (double)ms : 0;
	bool tty = isatty(2);
	unsigned filled, i;

	if (done > total)
		done = total;
	filled = total ? (unsigned)(BAR_WIDTH * done / total) : BAR_WIDTH;
	fprintf(stderr, tty ? "\r[" : "[");
	for (i = 0; i < BAR_WIDTH; i++)
		fputc(i < filled ? '#' : '.', stderr);
	fprintf(stderr, "] %" PRIu64 " of %" PRIu64 " %s, %.1f/s", done, total, unit, rate);
	if (rate > 0)
		fprintf(stderr, ", %.0f s left", (double)(total - done) / rate);
	fprintf(stderr, tty ? "   " : "\n");
}

void ctl_progress_end(void)
{
	if (isatty(2))
		fputc('\n', stderr);
}
