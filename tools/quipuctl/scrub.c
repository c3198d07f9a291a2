/* Commands that detect and repair corruption: "verify" compares replicas with each other,
 * "scrub" checks local files against their checksums, and "repair" rebuilds a replica. */
#include "tools/lib/table.h"
#include "tools/quipuctl/commands.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#define VERIFY_ATTEMPTS 20  /* while the shard is busy or has no leader */
#define REPAIR_POLLS_MAX 50 /* a corrupt journal file can stay in use for a long time */

static void pause_ms(unsigned ms)
{
	struct timespec t = { ms / 1000, (long)(ms % 1000) * 1000000 };

	nanosleep(&t, NULL);
}

/* Parses a shard number or "all" into the range [*first, *end). */
static int parse_shard_range(struct ctl *c, const char *text, uint64_t *first, uint64_t *end)
{
	json_t *o;
	int rv;

	if (strcmp(text, "all")) {
		if (!ctl_parse_number("SHARD", text, 0, 65535, first))
			return CTL_USAGE;
		*end = *first + 1;
		return CTL_OK;
	}
	rv = ctl_call(c, ctl_request("status"), &o);
	if (rv)
		return rv;
	*first = 0;
	*end = ctl_uint(o, "shards");
	json_decref(o);
	return CTL_OK;
}

/* ---- verify -------------------------------------------------------------------------- */

static void add_node_ids_cell(struct table *t, const json_t *list)
{
	char text[256] = "-";
	size_t i, at = 0;

	for (i = 0; i < json_array_size(list) && at < sizeof text - 8; i++)
		at += (size_t)snprintf(text + at, sizeof text - at, "%s%" JSON_INTEGER_FORMAT,
				       i ? "," : "", json_integer_value(json_array_get(list, i)));
	table_cell(t, "%s", text);
}

static int verify_shard(struct ctl *c, uint64_t shard, json_t **o)
{
	char name[ADMIN_NAME_MAX];
	struct err e;
	unsigned attempts;
	int rv = 0;

	for (attempts = 0; attempts < VERIFY_ATTEMPTS; attempts++) {
		rv = ctl_try_call(
			c, json_pack("{s:s,s:I}", "command", "verify", "shard", (json_int_t)shard),
			o, name, &e);
		if (!rv)
			return CTL_OK;
		if (strcmp(name, "busy") && strcmp(name, "no-leader"))
			break;
		pause_ms(200);
	}
	return ctl_fail(c, rv, name, &e);
}

int ctl_verify(struct ctl *c)
{
	uint64_t i = 0, end = 0;
	json_t *all = json_array(), *o;
	struct table t;
	bool mismatch = false, incomplete = false;
	int rv;

	rv = parse_shard_range(c, c->args[0], &i, &end);
	if (rv) {
		json_decref(all);
		return rv;
	}
	table_init(&t, "shard index same differ unreachable result");
	for (; i < end; i++) {
		bool diverged, differ;

		rv = verify_shard(c, i, &o);
		if (rv) {
			table_drop(&t);
			json_decref(all);
			return rv;
		}
		diverged = json_is_true(json_object_get(o, "diverged"));
		differ = json_array_size(json_object_get(o, "differ")) > 0;
		mismatch |= diverged || differ;
		incomplete |= json_array_size(json_object_get(o, "unreachable")) > 0;
		table_cell(&t, "%" PRIu64, i);
		table_cell(&t, "%" PRIu64, ctl_uint(o, "index"));
		add_node_ids_cell(&t, json_object_get(o, "same"));
		add_node_ids_cell(&t, json_object_get(o, "differ"));
		add_node_ids_cell(&t, json_object_get(o, "unreachable"));
		table_cell(&t, "%s", diverged ? "no-majority" : differ ? "differs" : "equal");
		json_object_set_new(o, "shard", json_integer((json_int_t)i));
		json_object_del(o, "ok");
		json_array_append_new(all, o);
	}
	if (c->json)
		ctl_print_json(json_pack("{s:b,s:O}", "ok", 1, "shards", all));
	else
		table_print(&t, stdout);
	table_drop(&t);
	json_decref(all);
	return mismatch ? CTL_ERRORS : incomplete ? CTL_WARNINGS : CTL_OK;
}

/* ---- scrub --------------------------------------------------------------------------- */

static void add_scrub_row(struct table *t, const json_t *s)
{
	bool running = json_is_true(json_object_get(s, "running"));
	uint64_t ms = ctl_uint(s, "ms"), total = ctl_uint(s, "total_records"),
		 checked = ctl_uint(s, "records");
	time_t ended = (time_t)ctl_uint(s, "ended_s");
	char end_time[32] = "never";
	struct tm tm;

	if (ended && gmtime_r(&ended, &tm))
		strftime(end_time, sizeof end_time, "%Y-%m-%dT%H:%M:%SZ", &tm);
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
		if (!c->wait || !in_progress)
			break;
		json_decref(o);
		pause_ms(200);
	}
	rv = print_scrub_status(c, o);
	return rv ? rv : c->wait && corrupt ? CTL_ERRORS : CTL_OK;
}

int ctl_scrub(struct ctl *c)
{
	return run_scrub(c, c->args[0], false);
}

int ctl_scrub_status(struct ctl *c)
{
	return run_scrub(c, "all", true);
}

/* ---- repair -------------------------------------------------------------------------- */

int ctl_repair(struct ctl *c)
{
	uint64_t shard;

	if (!ctl_parse_number("SHARD", c->args[0], 0, 65535, &shard))
		return CTL_USAGE;
	return ctl_execute(c,
			   json_pack("{s:s,s:I,s:b}", "command", "repair", "shard",
				     (json_int_t)shard, "force", c->force),
			   c->force ? "declared this replica correct and resumed it" :
				      "rebuilding this replica from another node; run "
				      "`quipuctl shards` to see its progress");
}
