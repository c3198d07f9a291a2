/* Prints quipuctl's replica placement plans and the progress bar shown while a plan is executed. */
#include "base/clock.h"
#include "base/minmax.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/cluster/plan.h"
#include "tools/quipuctl/common/ctl.h"

#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

#define BAR_WIDTH 30
#define LINE_INTERVAL_MS 10000	  /* between progress lines, without a terminal */
#define RESUBMIT_INTERVAL_MS 5000 /* a new controller has lost a request to balance the leaders */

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

static uint64_t next_line_ms; /* relative to the start of the current progress bar */

void ctl_progress(const char *unit, uint64_t done, uint64_t total, uint64_t initial, uint64_t ms)
{
	double rate = ms && done > initial ? (double)(done - initial) * 1000 / (double)ms : 0;
	bool tty = isatty(2);
	unsigned filled, i;

	if (!tty && ms < next_line_ms)
		return;
	next_line_ms = ms + LINE_INTERVAL_MS;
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
	next_line_ms = 0;
	if (isatty(2))
		fputc('\n', stderr);
}

/* ---- Waiting for a plan ------------------------------------------------------------------ */

struct plan_progress {
	uint64_t started_ms, total;
	unsigned missing;    /* the expected node that is being awaited, or 0 */
	uint64_t missing_ms; /* the start of that wait */
	unsigned idle_polls;
};

int ctl_add_up_nodes(struct ctl *c, struct node_set *nodes)
{
	json_t *list, *node;
	size_t i;
	int rv = ctl_call(c, ctl_request("node-list"), &list);

	if (rv)
		return rv;
	json_array_foreach(json_object_get(list, "nodes"), i, node) {
		uint64_t id = ctl_uint(node, "id");

		if (id && id <= NODE_ID_MAX && json_is_true(json_object_get(node, "up")))
			node_set_add(nodes, id);
	}
	json_decref(list);
	return CTL_OK;
}

/* Returns an expected node that is down, preferably `previous`, or 0. */
static unsigned find_missing_node(const struct plan_wait *wait, const json_t *plan,
				  unsigned previous)
{
	unsigned missing = 0;
	const json_t *down;
	size_t i;

	json_array_foreach(json_object_get(plan, "down"), i, down) {
		unsigned id = (unsigned)json_integer_value(down);

		if (node_set_has(&wait->expected, id) && (!missing || id == previous))
			missing = id;
	}
	return missing;
}

static int update_progress(struct ctl *c, struct plan_progress *progress, const json_t *plan,
			   unsigned missing)
{
	uint64_t now_ms = clock_ms(&clock_real), left = ctl_uint(plan, "total");
	bool unknown = ctl_uint(plan, "unknown");
	struct err e;

	progress->idle_polls = left || unknown || missing ? 0 : progress->idle_polls + 1;
	progress->total = max_u64(progress->total, left);
	if (!missing) {
		progress->missing = 0;
		if (!c->json)
			ctl_progress(unknown ? "steps (some shards have no leader)" : "steps",
				     progress->total - left, progress->total, 0,
				     now_ms - progress->started_ms);
	} else if (missing != progress->missing) {
		progress->missing = missing;
		progress->missing_ms = now_ms;
		if (!c->json) {
			ctl_progress_end();
			fprintf(stderr, "waiting for node %u to reconnect\n", missing);
		}
	} else if (now_ms - progress->missing_ms >= CTL_WAIT_RETRY_MS) {
		err_set(&e, ERR_UNAVAILABLE,
			"cannot complete the placement: node %u is unreachable", missing);
		return ctl_fail_locally(c, "unavailable", &e);
	}
	return CTL_OK;
}

static int print_outcome(const struct ctl *c, json_t *plan, const char *success)
{
	bool stuck = ctl_uint(plan, "stuck");

	if (c->json) {
		ctl_print_json(json_incref(plan));
	} else {
		ctl_progress_end();
		if (stuck)
			ctl_print_plan(plan);
		else
			puts(success);
	}
	return stuck ? CTL_FAILED : CTL_OK;
}

int ctl_wait_for_plan(struct ctl *c, const struct plan_wait *wait)
{
	struct plan_progress progress = { .started_ms = clock_ms(&clock_real) };
	uint64_t submitted_ms = progress.started_ms;
	int rv = CTL_OK;

	while (!rv && progress.idle_polls < 2) {
		json_t *plan;

		rv = ctl_call_retrying(c, CTL_WAIT_RETRY_MS, json_incref(wait->query), &plan);
		if (rv)
			break;
		rv = update_progress(c, &progress, plan,
				     find_missing_node(wait, plan, progress.missing));
		if (progress.idle_polls == 2) {
			rv = print_outcome(c, plan, wait->success);
		} else if (!rv && wait->resubmit && ctl_uint(plan, "total") &&
			   clock_ms(&clock_real) - submitted_ms >= RESUBMIT_INTERVAL_MS) {
			rv = ctl_call_retrying(c, CTL_WAIT_RETRY_MS, ctl_request(wait->resubmit),
					       NULL);
			submitted_ms = clock_ms(&clock_real);
		} else {
			ctl_poll_delay();
		}
		json_decref(plan);
	}
	json_decref(wait->query);
	return rv;
}
