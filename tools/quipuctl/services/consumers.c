/* The quipuctl commands that list, seek, pause, resume and delete the consumers of the log. */
#include "base/minmax.h"
#include "base/timestamp.h"
#include "consensus/fsm/cmd.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/common/fields.h"
#include "tools/quipuctl/common/module.h"

#include <stdio.h>
#include <string.h>

static struct options {
	const char *shard;
} opt;

static json_t *consumer_request(const struct ctl *c, const char *command)
{
	json_t *request = ctl_request(command);

	json_object_set_new(request, "consumer", json_string(c->args[0]));
	return request;
}

static void add_time_cell(struct table *t, uint64_t unix_ms)
{
	char text[TIMESTAMP_SIZE] = "-";

	if (unix_ms)
		timestamp_format(text, unix_ms);
	table_cell(t, "%s", text);
}

static void warn_unavailable(const json_t *o)
{
	json_t *shard;
	size_t i;

	json_array_foreach(json_object_get(o, "unavailable"), i, shard)
		fprintf(stderr, "warning: shard %d did not respond, and is not included\n",
			(int)json_integer_value(shard));
}

static const char *state_of(const json_t *consumer)
{
	if (json_is_true(json_object_get(consumer, "paused")))
		return "paused";
	if (json_is_true(json_object_get(consumer, "built_in")))
		return "running";
	return ctl_uint(consumer, "members") ? "active" : "inactive";
}

static void show_consumers(const json_t *o)
{
	json_t *consumer, *shard;
	struct table t;
	size_t i, k;

	table_init(&t, "consumer kind state members lag last_commit");
	json_array_foreach(json_object_get(o, "consumers"), i, consumer) {
		bool built_in = json_is_true(json_object_get(consumer, "built_in"));
		uint64_t commit_ms = 0;

		json_array_foreach(json_object_get(consumer, "shards"), k, shard)
			commit_ms = max_u64(commit_ms, ctl_uint(shard, "commit_ms"));
		table_cell(&t, "%s", ctl_string(consumer, "consumer"));
		table_cell(&t, "%s", built_in ? "built-in" : "group");
		table_cell(&t, "%s", state_of(consumer));
		ctl_add_number_cell(&t, built_in ? NULL : consumer, "members");
		ctl_add_number_cell(&t, consumer, "lag");
		add_time_cell(&t, commit_ms);
	}
	table_print(&t, stdout);
	warn_unavailable(o);
}

static int ctl_consumers(struct ctl *c)
{
	return ctl_show(c, ctl_request("consumers"), show_consumers);
}

static void show_shards(const json_t *o)
{
	const json_t *consumer = json_array_get(json_object_get(o, "consumers"), 0);
	struct table t;
	json_t *shard;
	size_t i;

	table_init(&t, "shard offset end lag paused last_commit");
	json_array_foreach(json_object_get(consumer, "shards"), i, shard) {
		ctl_add_number_cell(&t, shard, "shard");
		ctl_add_number_cell(&t, shard, "offset");
		ctl_add_number_cell(&t, shard, "end");
		ctl_add_number_cell(&t, shard, "lag");
		table_cell(&t, "%s", json_is_true(json_object_get(shard, "paused")) ? "yes" : "no");
		add_time_cell(&t, ctl_uint(shard, "commit_ms"));
	}
	table_print(&t, stdout);
	warn_unavailable(o);
}

static int ctl_consumers_show(struct ctl *c)
{
	return ctl_show(c, consumer_request(c, "consumers"), show_shards);
}

static void show_new_offsets(const json_t *o)
{
	struct table t;
	json_t *shard;
	size_t i;

	table_init(&t, "shard new_offset");
	json_array_foreach(json_object_get(o, "shards"), i, shard) {
		ctl_add_number_cell(&t, shard, "shard");
		ctl_add_number_cell(&t, shard, "offset");
	}
	table_print(&t, stdout);
}

static int ctl_consumers_seek(struct ctl *c)
{
	const char *position = c->args[1], *field = NULL;
	uint64_t shard = 0, value = 0;
	json_t *request;

	if (opt.shard && !ctl_parse_number("shard", opt.shard, 0, SHARDS_MAX - 1, &shard))
		return CTL_USAGE;
	if (!position[strspn(position, "0123456789")]) {
		if (!opt.shard)
			return cli_usage_error("each shard has its own offsets, so an offset needs "
					       "--shard");
		if (!ctl_parse_number("offset", position, 0, U53_MAX, &value))
			return CTL_USAGE;
		field = "offset";
	} else if (timestamp_parse(position, &value)) {
		field = "time_ms";
	} else if (strcmp(position, "earliest") != 0 && strcmp(position, "latest") != 0) {
		return cli_usage_error("invalid position \"%s\": expected earliest, latest, an "
				       "offset, or a time such as 2026-03-01T12:00:00Z",
				       position);
	}
	request = consumer_request(c, "consumer-seek");
	json_object_set_new(request, field ? field : "to",
			    field ? json_integer((json_int_t)value) : json_string(position));
	if (opt.shard)
		json_object_set_new(request, "shard", json_integer((json_int_t)shard));
	return ctl_show(c, request, show_new_offsets);
}

static int ctl_consumers_pause(struct ctl *c)
{
	return ctl_execute(c, consumer_request(c, "consumer-pause"),
			   "paused the consumer until \"quipuctl consumers resume\"");
}

static int ctl_consumers_resume(struct ctl *c)
{
	return ctl_execute(c, consumer_request(c, "consumer-resume"), "resumed the consumer");
}

static int ctl_consumers_delete(struct ctl *c)
{
	return ctl_execute(c, consumer_request(c, "consumer-delete"),
			   "deleted the group and its offsets");
}

static const struct cli_option option_table[] = {
	{ "shard", 0, "N", "Seek only in this shard (default: in all shards).",
	  CLI_STRING(struct options, shard), .id = "seek-shard" },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "consumers", "", "List the consumers of the message log and their lag",
	  RUN(ctl_consumers),
	  .description = "A consumer is an auditor's group, named AUDITOR/GROUP, or one of the "
			 "built-in consumers fanout, push and origin. Its lag is the number of "
			 "records that it has yet to process.",
	  .example = "quipuctl consumers" },
	{ "consumers show", "CONSUMER", "Show a consumer's offset and lag in each shard",
	  RUN(ctl_consumers_show), .example = "quipuctl consumers show acme/archive" },
	{ "consumers seek", "CONSUMER POSITION", "Move a consumer to another offset",
	  RUN(ctl_consumers_seek), .options = "seek-shard",
	  .description = "POSITION is earliest, latest, a time such as 2026-03-01T12:00:00Z, or "
			 "an offset, which needs --shard. The members of an active group rejoin "
			 "and continue from there. Of the built-in consumers, only push can be "
			 "moved: forward, and while it is paused.",
	  .example = "quipuctl consumers seek acme/archive earliest" },
	{ "consumers pause", "CONSUMER", "Stop a consumer until it is resumed",
	  RUN(ctl_consumers_pause),
	  .description = "The members of a group lose their partitions. While fanout is paused, "
			 "group messages are accepted but not delivered.",
	  .example = "quipuctl consumers pause push" },
	{ "consumers resume", "CONSUMER", "Let a paused consumer continue",
	  RUN(ctl_consumers_resume), .example = "quipuctl consumers resume push" },
	{ "consumers delete", "AUDITOR/GROUP", "Delete a group that has no members",
	  RUN(ctl_consumers_delete),
	  .description = "Its offsets then no longer hold retention back.",
	  .example = "quipuctl consumers delete acme/archive" },
	{ 0 },
};

const struct ctl_module ctl_consumers_module = { command_table, option_table, &opt };
