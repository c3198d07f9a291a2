/* Plans, and how far what takes long has got. */
#include "tools/lib/table.h"
#include "tools/quipuctl/ctl.h"

#include <inttypes.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>

#define POLL_MS 500
#define BAR 30

void ctl_nap(void)
{
	struct timespec ts = { POLL_MS / 1000, POLL_MS % 1000 * 1000000 };

	nanosleep(&ts, NULL);
}

void ctl_print_plan(const json_t *o)
{
	struct table t;
	json_t *s;
	size_t i;

	table_init(&t, "step op shard node why");
	json_array_foreach(json_object_get(o, "steps"), i, s) {
		table_cell(&t, "%zu", i + 1);
		table_cell(&t, "%s", ctl_s(s, "op"));
		table_cell(&t, "%" PRIu64, ctl_u(s, "shard"));
		table_cell(&t, "%" PRIu64, ctl_u(s, "node"));
		table_cell(&t, "%s", ctl_s(s, "why"));
	}
	if (i)
		table_print(&t, stdout);
	printf("%" PRIu64 " steps\n", ctl_u(o, "total"));
	if (ctl_u(o, "unknown"))
		printf("%" PRIu64 " shards have no leader that answers, and are not in "
		       "this\n",
		       ctl_u(o, "unknown"));
	json_array_foreach(json_object_get(o, "why"), i, s)
		printf("cannot be done: shard %" PRIu64 ": %s\n", ctl_u(s, "shard"),
		       ctl_s(s, "why"));
}

int ctl_dry_run(struct ctl *c, json_t *request)
{
	return ctl_show(c, request, ctl_print_plan);
}

void ctl_bar(const char *unit, uint64_t done, uint64_t all, uint64_t from, uint64_t ms)
{
	double rate = ms && done > from ? (double)(done - from) * 1000 / (double)ms : 0;
	bool tty = isatty(2);
	unsigned full, i;

	if (done > all)
		done = all;
	full = all ? (unsigned)(BAR * done / all) : BAR;
	fprintf(stderr, tty ? "\r[" : "[");
	for (i = 0; i < BAR; i++)
		fputc(i < full ? '#' : '.', stderr);
	fprintf(stderr, "] %" PRIu64 " of %" PRIu64 " %s, %.1f/s", done, all, unit, rate);
	if (rate > 0)
		fprintf(stderr, ", %.0f s left", (double)(all - done) / rate);
	fprintf(stderr, tty ? "   " : "\n");
}

void ctl_bar_end(void)
{
	if (isatty(2))
		fputc('\n', stderr);
}
