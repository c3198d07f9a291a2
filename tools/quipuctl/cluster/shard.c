/* quipuctl shard list, replicas and verify: where the replicas are, and whether they agree. */
#include "tools/lib/table.h"
#include "tools/quipuctl/common/fields.h"
#include "tools/quipuctl/common/module.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define VERIFY_ATTEMPTS 20 /* while the shard is busy or has no leader */
#define RETRY_DELAY_US 200000

static void add_leader_cells(struct table *t, const json_t *s)
{
	table_cell(t, "%" PRIu64, ctl_uint(s, "shard"));
	if (ctl_uint(s, "leader"))
		table_cell(t, "%" PRIu64, ctl_uint(s, "leader"));
	else
		table_cell(t, "unknown");
}

static void add_replicas_cell(struct table *t, const json_t *s)
{
	char text[128] = "";
	const json_t *m;
	size_t i, n = 0;

	json_array_foreach(json_object_get(s, "members"), i, m)
		if (n < sizeof text - 8)
			n += (size_t)snprintf(text + n, sizeof text - n, "%s%" PRIu64 "%s",
					      i ? "," : "", ctl_uint(m, "id"),
					      json_is_true(json_object_get(m, "voter")) ? "" : "+");
	table_cell(t, "%s", n ? text : "-");
}

static int ctl_shard_list(struct ctl *c)
{
	struct table t;
	json_t *o, *s;
	size_t i;
	int rv = ctl_call(c, ctl_request("placement"), &o);

	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	table_init(&t, "shard leader replicas busy");
	json_array_foreach(json_object_get(o, "shards"), i, s) {
		add_leader_cells(&t, s);
		add_replicas_cell(&t, s);
		ctl_add_value_cell(&t, json_object_get(s, "busy"));
	}
	table_print(&t, stdout);
	puts("(+ marks a standby, which replicates the log but does not vote)");
	json_decref(o);
	return CTL_OK;
}

static int ctl_shard_replicas(struct ctl *c)
{
	uint64_t shard;
	json_t *o, *request, *m;
	const json_t *s;
	struct table t;
	size_t i;
	int rv;

	if (!ctl_parse_number("SHARD", c->args[0], 0, 65535, &shard))
		return CTL_USAGE;
	request = ctl_request("placement");
	json_object_set_new(request, "shard", json_integer((json_int_t)shard));
	rv = ctl_call(c, request, &o);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	s = json_array_get(json_object_get(o, "shards"), 0);
	table_init(&t, "node role caught_up match");
	json_array_foreach(json_object_get(s, "members"), i, m) {
		table_cell(&t, "%" PRIu64, ctl_uint(m, "id"));
		table_cell(&t, "%s",
			   ctl_uint(m, "id") == ctl_uint(s, "leader") ? "leader" :
			   json_is_true(json_object_get(m, "voter"))  ? "voter" :
									"standby");
		ctl_add_value_cell(&t, json_object_get(m, "ready"));
		table_cell(&t, "%" PRIu64, ctl_uint(m, "match"));
	}
	if (i)
		table_print(&t, stdout);
	else
		puts("the shard has no reachable leader");
	table_drop(&t);
	json_decref(o);
	return CTL_OK;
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
		usleep(RETRY_DELAY_US);
	}
	return ctl_fail(c, rv, name, &e);
}

static int ctl_shard_verify(struct ctl *c)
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

static const struct cli_command command_table[] = {
	{ "shard", "", "List, verify, move and split shards",
	  .description = "A shard is a partition of the accounts and groups. Its replicas are "
			 "on different nodes and form a Raft group." },
	{ "shard list", "", "List every shard's leader and replicas", RUN(ctl_shard_list),
	  .description = "A \"+\" after a node ID marks a standby, which receives the log but "
			 "does not vote. \"busy\" means that a membership change or a "
			 "leadership transfer is running.",
	  .example = "quipuctl shard list" },
	{ "shard replicas", "SHARD", "Show the role and progress of a shard's replicas",
	  RUN(ctl_shard_replicas),
	  .description = "A replica is the leader, a voter or a standby, which receives the "
			 "log but does not vote. \"match\" is the last Raft index that the "
			 "replica is known to have.",
	  .example = "quipuctl shard replicas 3" },
	{ "shard verify", "SHARD|all", "Check that a shard's replicas are identical",
	  RUN(ctl_shard_verify),
	  .description = "Compares the digests of the replicas at the same Raft index, for one "
			 "shard or for \"all\" shards. Exits with status 4 if a replica did "
			 "not respond, or 5 if the replicas differ.",
	  .example = "quipuctl shard verify all" },
	{ 0 },
};

const struct ctl_module ctl_shard_module = { .commands = command_table };
