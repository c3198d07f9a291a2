/* `quipu-harness open`: does what an application does when it starts, and reports the time and
 * the peak memory. `quipu-harness client` runs it as a child process. */
#include "client/quipu.h"
#include "client/quipu_conversations.h"
#include "tests/harness/common/commands.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"

#include <inttypes.h>

/* ru_maxrss would include the memory of the parent process before execve(). */
static uint64_t peak_rss_bytes(void)
{
	FILE *f = fopen("/proc/self/status", "re");
	uint64_t kib = 0;
	char line[256];

	while (f && fgets(line, sizeof line, f) && sscanf(line, "VmHWM: %" SCNu64, &kib) != 1)
		;
	if (f)
		fclose(f);
	return kib * 1024;
}

static int read_last_messages(struct quipu *q, struct report *r, struct quipu_error *error)
{
	struct quipu_query query = { .limit = 50 };
	struct quipu_conversations *list;
	struct quipu_page *page;
	uint64_t stored = 0;
	size_t i;
	int rv = quipu_get_conversations(q, &list, error);

	if (rv)
		return rv;
	for (i = 0; i < list->n; i++)
		stored += list->items[i].n_received + list->items[i].n_sent;
	query.conversation = list->n ? list->items[0].id : 0;
	quipu_free(list);
	rv = quipu_get_messages(q, &query, &page, error);
	if (rv)
		return rv;
	report_u64(r, "stored", stored);
	report_u64(r, "shown", page->n);
	quipu_free(page);
	return QUIPU_OK;
}

int bench_open(const struct harness_options *o)
{
	uint64_t begin_us = bench_now_us();
	struct quipu_error error;
	struct quipu *q = NULL;
	struct report r;

	report_init(&r, &o->common, "open");
	if (quipu_open(&q, &(struct quipu_options){ .directory = o->common.file }, &error) ||
	    read_last_messages(q, &r, &error))
		report_fail(&r, "%s", error.message);
	report_real(&r, "milliseconds", seconds_since(begin_us) * 1000);
	quipu_close(q);
	report_u64(&r, "peak_rss_bytes", peak_rss_bytes());
	return report_end(&r);
}
