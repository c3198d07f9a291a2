/* quipuctl scrub: checks a node's files against their checksums. */
#include "base/timestamp.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/common/module.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define POLL_DELAY_US 200000
#define REPAIR_POLLS_MAX 50 /* a corrupt journal file can stay in use for a long time */

static struct options {
	bool wait;
} opt;

static void add_scrub_row(struct table *t, const json_t *s)
{
	bool running = json_is_true(json_object_get(s, "running"));
	uint64_t ms = ctl_uint(s, "ms"), total = ctl_uint(s, "total_records"),
		 checked = ctl_uint(s, "records");
	uint64_t ended = ctl_uint(s, "ended_s");
	char end_time[TIMESTAMP_SIZE] = "never";

	if (ended)
		timestamp_format(end_time, ended * 1000);
	if (json_object_get(s, "shard"))
		table_cell(t, "%" PRIu64, ctl_uint(s, "shard"));
	else
		table_cell(t, "node");
	table_cell(t, "%s",
		   running				       ? "running" :
		   json_is_true(json_object_get(s, "pending")) ? "pending" :
								 "-");
	table_cell(t, "%.1f", (double)ctl_uint(s, "bytes") / (1 << 20));
	if (running && ms)
		table_cell(t, "%.1f", (double)ctl_uint(s, "bytes") / 1048.576 / (double)ms);
	else
		table_cell(t, "-");
	if (running && total && checked)
		table_cell(t, "%.0f",
			   (double)ms / 1000 * (double)(total - checked) / (double)checked);
	else
		table_cell(t, "-");
	table_cell(t, "%s", end_time);
	table_cell(t, "%s", json_is_true(json_object_get(s, "corrupt")) ? "yes" : "no");
}

static int print_scrub_status(struct ctl *c, json_t *o)
{
	json_t *node = json_object_get(o, "node"), *s;
	struct table t;
	size_t i;

	if (c->json)
		return ctl_print_json(o);
	table_init(&t, "shard state MiB MiB/s left_s ended corrupt");
	json_array_foreach(json_object_get(o, "shards"), i, s)
		add_scrub_row(&t, s);
	if (node)
		add_scrub_row(&t, node);
	table_print(&t, stdout);
	if (node && *ctl_string(node, "reason"))
		printf("node: %s: %s\n", ctl_string(node, "reason"),
		       json_is_true(json_object_get(node, "repairing")) ?
			       "do not stop this node until the file is repaired" :
			       "the file has been repaired");
	json_decref(o);
	return CTL_OK;
}

/* Starts a scrub of `target` unless `status_only` is set, and prints the scrub status. */
static int run_scrub(struct ctl *c, const char *target, bool status_only)
{
	bool node_files = !strcmp(target, "node");
	bool all = node_files || !strcmp(target, "all"), in_progress, corrupt;
	json_t *request, *o, *s, *node;
	unsigned attempts = 0;
	uint64_t shard = 0;
	size_t i;
	int rv;

	if (!all && !ctl_parse_number("SHARD", target, 0, 65535, &shard))
		return CTL_USAGE;
	for (;;) {
		request = json_pack("{s:s,s:b,s:b}", "command", "scrub", "status", status_only,
				    "node", node_files);
		if (!all)
			json_object_set_new(request, "shard", json_integer((json_int_t)shard));
		rv = ctl_call(c, request, &o);
		if (rv)
			return rv;
		node = json_object_get(o, "node"); /* NULL for a single shard */
		in_progress = json_is_true(json_object_get(node, "pending")) ||
			      (json_is_true(json_object_get(node, "repairing")) &&
			       attempts++ < REPAIR_POLLS_MAX);
		corrupt = json_is_true(json_object_get(node, "corrupt"));
		json_array_foreach(json_object_get(o, "shards"), i, s) {
			in_progress |= json_is_true(json_object_get(s, "pending"));
			corrupt |= json_is_true(json_object_get(s, "corrupt"));
		}
		status_only = true;
		if (!opt.wait || !in_progress)
			break;
		json_decref(o);
		usleep(POLL_DELAY_US);
	}
	rv = print_scrub_status(c, o);
	return rv ? rv : opt.wait && corrupt ? CTL_ERRORS : CTL_OK;
}

static int ctl_scrub(struct ctl *c)
{
	return run_scrub(c, c->args[0], false);
}

static int ctl_scrub_status(struct ctl *c)
{
	return run_scrub(c, "all", true);
}

static const struct cli_option option_table[] = {
	{ "wait", 0, NULL,
	  "Wait until the scrub has finished. Exit with status 5 if it found corruption.",
	  CLI_FLAG(struct options, wait), .id = "scrub-wait" },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "scrub", "SHARD|node|all", "Check a node's files for corruption",
	  RUN_ON(CTL_EACH_NODE, ctl_scrub), .options = "scrub-wait",
	  .description = "Reads the files and verifies their checksums. A shard number selects "
			 "this node's replica of that shard, \"node\" selects the journal (the "
			 "write-ahead log) and the metadata files, and \"all\" selects "
			 "everything.",
	  .example = "quipuctl scrub all --wait" },
	{ "scrub status", "", "Show the progress and results of corruption checks",
	  RUN_ON(CTL_EACH_NODE, ctl_scrub_status), .options = "scrub-wait",
	  .description = "Prints one row per replica on this node, and a row \"node\" for the "
			 "journal and the metadata files. \"quipuctl scrub\" starts a check.",
	  .example = "quipuctl scrub status" },
	{ 0 },
};

const struct ctl_module ctl_scrub_module = { command_table, option_table, &opt };
