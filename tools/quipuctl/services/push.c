/* quipuctl push: inspects, retries and tests push notifications. */
#include "base/timestamp.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/common/module.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static void show_status(const json_t *o)
{
	struct table t;
	uint64_t retrying = 0, abandoned = 0;
	json_t *s, *providers = json_object_get(o, "providers");
	size_t i;

	fputs("providers:", stdout);
	json_array_foreach(providers, i, s)
		printf(" %s", json_string_value(s));
	puts(json_array_size(providers) ?
		     "" :
		     " none configured in [push], on this node or on a push worker");
	printf("shards led by this node: %" PRIu64 " devices pending, %" PRIu64
	       " requests in flight, %" PRIu64 " ms behind\n",
	       ctl_uint(o, "waiting"), ctl_uint(o, "in_flight"), ctl_uint(o, "lag_ms"));
	table_init(&t, "shard backlog retrying abandoned");
	json_array_foreach(json_object_get(o, "shards"), i, s) {
		retrying += ctl_uint(s, "retrying");
		abandoned += ctl_uint(s, "abandoned");
		if (ctl_uint(s, "offset") == ctl_uint(s, "end") && !ctl_uint(s, "retrying") &&
		    !ctl_uint(s, "abandoned"))
			continue;
		table_cell(&t, "%" PRIu64, ctl_uint(s, "shard"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "end") - ctl_uint(s, "offset"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "retrying"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "abandoned"));
	}
	table_print(&t, stdout);
	printf("%" PRIu64 " devices retrying, %" PRIu64 " abandoned\n", retrying, abandoned);
}

static void add_time_cell(struct table *t, uint64_t ms)
{
	char text[TIMESTAMP_SIZE];

	table_cell(t, "%s", timestamp_format(text, ms));
}

static void show_abandoned(const json_t *o)
{
	struct table t;
	json_t *s;
	size_t i;

	table_init(&t, "account device abandoned_at attempts reason");
	json_array_foreach(json_object_get(o, "abandoned"), i, s) {
		table_cell(&t, "%s", ctl_string(s, "account"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "device"));
		add_time_cell(&t, ctl_uint(s, "at_ms"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "attempts"));
		table_cell(&t, "%s", ctl_string(s, "reason"));
	}
	table_print(&t, stdout);
}

static void show_retried(const json_t *o)
{
	printf("retrying notifications to %" PRIu64 " devices\n", ctl_uint(o, "retried"));
}

static void show_test_result(const json_t *o)
{
	printf("%s after %" PRIu64 " ms%s%s\n", ctl_string(o, "outcome"), ctl_uint(o, "ms"),
	       *ctl_string(o, "reason") ? ": " : "", ctl_string(o, "reason"));
}

static int ctl_push_status(struct ctl *c)
{
	return ctl_show(c, ctl_request("push-status"), show_status);
}

static int ctl_push_abandoned(struct ctl *c)
{
	return ctl_show(c, ctl_request("push-abandoned"), show_abandoned);
}

static int ctl_push_retry(struct ctl *c)
{
	uint64_t account = 0;
	json_t *o;
	int rv;

	if (c->n_args && (rv = ctl_find_account(c, c->args[0], &account)))
		return rv;
	o = ctl_request("push-retry");
	if (c->n_args)
		json_object_set_new(o, "account", ctl_account_json(account));
	return ctl_show(c, o, show_retried);
}

static int ctl_push_test(struct ctl *c)
{
	uint64_t account, device;
	json_t *o;
	int rv;

	if (!ctl_parse_number("DEVICE", c->args[1], 1, UINT32_MAX, &device))
		return CTL_USAGE;
	if ((rv = ctl_find_account(c, c->args[0], &account)))
		return rv;
	o = ctl_request("push-test");
	json_object_set_new(o, "account", ctl_account_json(account));
	json_object_set_new(o, "device", json_integer((json_int_t)device));
	return ctl_show(c, o, show_test_result);
}

static const struct cli_command command_table[] = {
	{ "push", "", "Inspect, retry and test push notifications", .handler = NULL },
	{ "push status", "", "Show the push providers and the notification backlog",
	  RUN_ON(CTL_EACH_NODE, ctl_push_status),
	  .description = "A provider is an external service that delivers push notifications. "
			 "For each shard, \"backlog\" counts the log records that have not "
			 "been processed yet. \"retrying\" and \"abandoned\" count the devices "
			 "whose notification failed and will or will not be retried.",
	  .example = "quipuctl push status" },
	{ "push abandoned", "", "List notifications that failed and are no longer retried",
	  RUN(ctl_push_abandoned),
	  .description = "After you have fixed the cause, send them again with \"quipuctl push "
			 "retry\".",
	  .example = "quipuctl push abandoned" },
	{ "push retry", "[ACCOUNT]", "Retry abandoned push notifications", RUN(ctl_push_retry),
	  .description =
		  "A notification is abandoned when it has failed and is no longer "
		  "retried automatically. \"quipuctl push abandoned\" lists them. With "
		  "ACCOUNT, retries only the notifications for that account.\n" ABOUT_ACCOUNT,
	  .example = "quipuctl push retry" },
	{ "push test", "ACCOUNT DEVICE", "Send a test push notification to a device",
	  RUN(ctl_push_test), .description = ABOUT_ACCOUNT " " ABOUT_DEVICE,
	  .example = "quipuctl push test 1f0c6a52d93be470 1" },
	{ 0 },
};

const struct ctl_module ctl_push_module = { .commands = command_table };
