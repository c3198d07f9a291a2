/* quipuctl retention: shows the retained data and sets the retention policies. */
#include "tools/lib/duration.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/common/module.h"

#include <inttypes.h>
#include <stdio.h>

static void add_mib_cell(struct table *t, uint64_t n)
{
	table_cell(t, "%.1f", (double)n / (1 << 20));
}

static int ctl_retention_status(struct ctl *c)
{
	struct table t;
	json_t *o, *s;
	size_t i;
	int rv = ctl_call(c, ctl_request("retention"), &o);

	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	if (!json_is_true(json_object_get(o, "enabled")))
		puts("retain.enabled is off, so this node does not initiate deletions");
	table_init(&t, "shard leads oldest records segments MiB remote_MiB live_% held_MiB waiting "
		       "pending_delete freed_MiB ttl_s minimum_s consumer_hold_s");
	json_array_foreach(json_object_get(o, "shards"), i, s) {
		uint64_t content = ctl_uint(s, "content");

		table_cell(&t, "%" PRIu64, ctl_uint(s, "shard"));
		table_cell(&t, "%s", json_is_true(json_object_get(s, "leader")) ? "yes" : "no");
		table_cell(&t, "%" PRIu64, ctl_uint(s, "oldest"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "records"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "segments"));
		add_mib_cell(&t, ctl_uint(s, "bytes"));
		add_mib_cell(&t, ctl_uint(s, "remote_bytes"));
		if (content)
			table_cell(&t, "%" PRIu64, ctl_uint(s, "live") * 100 / content);
		else
			table_cell(&t, "-");
		add_mib_cell(&t, ctl_uint(s, "held"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "waiting"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "pending_delete"));
		add_mib_cell(&t, ctl_uint(s, "freed"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "ttl_s"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "minimum_s"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "consumer_hold_s"));
	}
	table_print(&t, stdout);
	json_decref(o);
	return CTL_OK;
}

static int ctl_retention_ttl(struct ctl *c)
{
	uint64_t s;

	if (!duration_parse(c->args[0], &s) || s > 30 * 86400)
		return cli_usage_error("invalid duration \"%s\": expected 1s to 30d", c->args[0]);
	return ctl_execute(
		c, json_pack("{s:s,s:I}", "command", "retention-ttl", "seconds", (json_int_t)s),
		"set the default TTL on all shards");
}

static int set_duration(struct ctl *c, const char *command, const char *text)
{
	uint32_t seconds;
	int rv = duration_parse_argument(c->args[0], &seconds);

	if (rv)
		return rv;
	return ctl_execute(
		c, json_pack("{s:s,s:I}", "command", command, "seconds", (json_int_t)seconds),
		text);
}

static int ctl_retention_minimum(struct ctl *c)
{
	return set_duration(c, "retention-minimum", "set the minimum retention on all shards");
}

static int ctl_retention_consumer_hold(struct ctl *c)
{
	return set_duration(c, "retention-consumer-hold",
			    "set the limit of consumer holds on all shards");
}

#define ABOUT_DURATION "DURATION is 0, or a number followed by s, m, h, d or w, up to ten years."

static const struct cli_command command_table[] = {
	{ "retention", "", "Inspect and configure message retention", .handler = NULL },
	{ "retention status", "", "Show the retained and freed data of each shard",
	  RUN(ctl_retention_status),
	  .description = "\"oldest\" is the offset of the first record that is still stored. "
			 "\"remote_MiB\" is the part of the log that is only in tier.location. "
			 "\"live_%\" is the share of the content that must still be kept, and "
			 "\"held_MiB\" is content under a legal hold. \"waiting\" counts the "
			 "segment files that await compaction, and \"pending_delete\" the "
			 "files that await deletion.",
	  .example = "quipuctl retention status" },
	{ "retention ttl", "DURATION", "Set the default time to live (TTL) of stored messages",
	  RUN(ctl_retention_ttl),
	  .description = "Applies to all shards, and to the messages and other records that "
			 "have no TTL of their own. A record becomes eligible for deletion "
			 "when its TTL expires. DURATION is from 1s to 30d.",
	  .example = "quipuctl retention ttl 7d" },
	{ "retention minimum", "DURATION", "Keep every record for auditors for a minimum time",
	  RUN(ctl_retention_minimum),
	  .description = "No record is deleted before it has reached this age, even if it has been "
			 "delivered or has expired. Erasing an account still deletes its "
			 "payloads. Devices cannot read messages for any longer than "
			 "before. The default is 0.\n" ABOUT_DURATION,
	  .example = "quipuctl retention minimum 90d" },
	{ "retention consumer-hold", "DURATION", "Limit how long consumers can delay deletion",
	  RUN(ctl_retention_consumer_hold),
	  .description = "A record that a registered consumer has not read yet is kept until it "
			 "reaches this age. The default is 7d, and 0 disables the "
			 "hold.\n" ABOUT_DURATION,
	  .example = "quipuctl retention consumer-hold 3d" },
	{ 0 },
};

const struct ctl_module ctl_retention_module = { .commands = command_table };
