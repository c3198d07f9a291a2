/* Commands about devices that are woken. */
#include "tools/lib/table.h"
#include "tools/quipuctl/commands.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

static void show_status(const json_t *o)
{
	struct table t;
	uint64_t late = 0, dead = 0;
	json_t *s, *carriers = json_object_get(o, "carriers");
	size_t i;

	fputs("carriers:", stdout);
	json_array_foreach(carriers, i, s)
		printf(" %s", json_string_value(s));
	puts(json_array_size(carriers) ? "" : " none ([push]): nobody is woken by this node");
	printf("this node's leaders: %" PRIu64 " devices may have to be woken, %" PRIu64
	       " with carriers, %" PRIu64 " ms behind\n",
	       ctl_u(o, "waiting"), ctl_u(o, "flying"), ctl_u(o, "lag_ms"));
	table_init(&t, "shard records late dead");
	json_array_foreach(json_object_get(o, "shards"), i, s) {
		late += ctl_u(s, "late");
		dead += ctl_u(s, "dead");
		if (ctl_u(s, "mark") == ctl_u(s, "end") && !ctl_u(s, "late") && !ctl_u(s, "dead"))
			continue;
		table_cell(&t, "%" PRIu64, ctl_u(s, "shard"));
		table_cell(&t, "%" PRIu64, ctl_u(s, "end") - ctl_u(s, "mark"));
		table_cell(&t, "%" PRIu64, ctl_u(s, "late"));
		table_cell(&t, "%" PRIu64, ctl_u(s, "dead"));
	}
	table_print(&t, stdout);
	printf("%" PRIu64 " devices late, %" PRIu64 " given up\n", late, dead);
}

static void when_cell(struct table *t, uint64_t ms)
{
	time_t s = (time_t)(ms / 1000);
	struct tm tm;
	char text[32];

	gmtime_r(&s, &tm);
	strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%SZ", &tm);
	table_cell(t, "%s", text);
}

static void show_dead(const json_t *o)
{
	struct table t;
	json_t *s;
	size_t i;

	table_init(&t, "account device given_up tries why");
	json_array_foreach(json_object_get(o, "dead"), i, s) {
		table_cell(&t, "%s", ctl_s(s, "account"));
		table_cell(&t, "%" PRIu64, ctl_u(s, "device"));
		when_cell(&t, ctl_u(s, "at_ms"));
		table_cell(&t, "%" PRIu64, ctl_u(s, "tries"));
		table_cell(&t, "%s", ctl_s(s, "why"));
	}
	table_print(&t, stdout);
}

static void show_retried(const json_t *o)
{
	printf("%" PRIu64 " devices are tried again\n", ctl_u(o, "retried"));
}

static void show_tried(const json_t *o)
{
	printf("%s after %" PRIu64 " ms%s%s\n", ctl_s(o, "outcome"), ctl_u(o, "ms"),
	       *ctl_s(o, "why") ? ": " : "", ctl_s(o, "why"));
}

int ctl_push_status(struct ctl *c)
{
	return ctl_show(c, ctl_request("push-status"), show_status);
}

int ctl_push_abandoned(struct ctl *c)
{
	return ctl_show(c, ctl_request("push-dead"), show_dead);
}

int ctl_push_retry(struct ctl *c)
{
	uint64_t account = 0;
	json_t *o;

	if (c->n_args && !ctl_account(c->args[0], &account))
		return CTL_USAGE;
	o = ctl_request("push-retry");
	if (c->n_args)
		json_object_set_new(o, "account", ctl_id(account));
	return ctl_show(c, o, show_retried);
}

int ctl_push_test(struct ctl *c)
{
	uint64_t account, device;
	json_t *o;

	if (!ctl_account(c->args[0], &account) ||
	    !ctl_number("DEVICE", c->args[1], 1, UINT32_MAX, &device))
		return CTL_USAGE;
	o = ctl_request("push-test");
	json_object_set_new(o, "account", ctl_id(account));
	json_object_set_new(o, "device", json_integer((json_int_t)device));
	return ctl_show(c, o, show_tried);
}
