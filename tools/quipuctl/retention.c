/* Commands for message retention: status, policies, audit holds and account erasure. */
#include "tools/lib/duration.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/commands.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static void add_mib_cell(struct table *t, uint64_t n)
{
	table_cell(t, "%.1f", (double)n / (1 << 20));
}

int ctl_retention_status(struct ctl *c)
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
	table_init(&t, "shard leads oldest records segments MiB live_% held_MiB waiting "
		       "pending_delete freed_MiB ttl_s minimum_s consumer_hold_s");
	json_array_foreach(json_object_get(o, "shards"), i, s) {
		uint64_t content = ctl_uint(s, "content");

		table_cell(&t, "%" PRIu64, ctl_uint(s, "shard"));
		table_cell(&t, "%s", json_is_true(json_object_get(s, "leader")) ? "yes" : "no");
		table_cell(&t, "%" PRIu64, ctl_uint(s, "oldest"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "records"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "segments"));
		add_mib_cell(&t, ctl_uint(s, "bytes"));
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

int ctl_retention_ttl(struct ctl *c)
{
	uint64_t s;

	if (!ctl_parse_number("SECONDS", c->args[0], 1, 2592000, &s))
		return CTL_USAGE;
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

int ctl_retention_minimum(struct ctl *c)
{
	return set_duration(c, "retention-minimum", "set the minimum retention on all shards");
}

int ctl_retention_consumer_hold(struct ctl *c)
{
	return set_duration(c, "retention-consumer-hold",
			    "set the limit of consumer holds on all shards");
}

int ctl_account_erase(struct ctl *c)
{
	uint64_t id;

	if (!c->permanent)
		return cli_usage_error(
			"erasing an account cannot be undone: confirm with --permanent");
	if (!ctl_parse_account(c->args[0], &id))
		return CTL_USAGE;
	return ctl_execute(
		c,
		json_pack("{s:s,s:o}", "command", "account-erase", "account", ctl_account_json(id)),
		"erased the account; its records will be deleted in the "
		"background");
}

int ctl_account_hold(struct ctl *c)
{
	uint64_t id;
	bool on;

	if (strcmp(c->args[1], "on") && strcmp(c->args[1], "off"))
		return cli_usage_error("expected \"on\" or \"off\" after the account ID");
	if (!ctl_parse_account(c->args[0], &id))
		return CTL_USAGE;
	on = !strcmp(c->args[1], "on");
	return ctl_execute(c,
			   json_pack("{s:s,s:o,s:b}", "command", "account-hold", "account",
				     ctl_account_json(id), "on", on),
			   on ? "placed the account on hold; its records will not be deleted" :
				"released the hold");
}
