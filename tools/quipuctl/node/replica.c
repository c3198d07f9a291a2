/* quipuctl replica: shows the Raft state of the replicas on a node, and rebuilds one of them. */
#include "tools/lib/table.h"
#include "tools/quipuctl/common/module.h"

#include <inttypes.h>
#include <stdio.h>

static struct options {
	bool force;
} opt;

static void add_shard_row(struct table *t, const json_t *s)
{
	table_cell(t, "%" PRIu64, ctl_uint(s, "shard"));
	table_cell(t, "%s", ctl_string(s, "role"));
	table_cell(t, "%" PRIu64, ctl_uint(s, "leader"));
	table_cell(t, "%" PRIu64, ctl_uint(s, "term"));
	table_cell(t, "%" PRIu64, ctl_uint(s, "applied"));
	table_cell(t, "%" PRIu64, ctl_uint(s, "commit"));
	table_cell(t, "%" PRIu64, ctl_uint(s, "last"));
	table_cell(t, "%" PRIu64, ctl_uint(s, "durable"));
	table_cell(t, "%" PRIu64, ctl_uint(s, "records"));
	table_cell(t, "%" PRIu64, ctl_uint(s, "subs"));
	table_cell(t, "%s",
		   json_is_true(json_object_get(s, "faulty")) ? ctl_string(s, "reason") : "ok");
}

/* Prints a shard's Merkle root and the match index of each voter. */
static void print_shard_details(const json_t *s)
{
	struct table t;
	json_t *v;
	size_t i;

	printf("\nroot %s\n\n", ctl_string(s, "root"));
	table_init(&t, "voter match");
	json_array_foreach(json_object_get(s, "voters"), i, v) {
		table_cell(&t, "%" PRIu64, ctl_uint(v, "id"));
		table_cell(&t, "%" PRIu64, ctl_uint(v, "match"));
	}
	table_print(&t, stdout);
}

static int ctl_replica_list(struct ctl *c)
{
	json_t *o, *request = ctl_request("shards"), *s;
	struct table t;
	uint64_t shard = 0;
	size_t i;
	int rv;

	if (c->n_args && !ctl_parse_number("SHARD", c->args[0], 0, 65535, &shard)) {
		json_decref(request);
		return CTL_USAGE;
	}
	if (c->n_args)
		json_object_set_new(request, "shard", json_integer((json_int_t)shard));
	rv = ctl_call(c, request, &o);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	table_init(&t, "shard role leader term applied commit last durable records "
		       "subs state");
	json_array_foreach(json_object_get(o, "shards"), i, s)
		add_shard_row(&t, s);
	table_print(&t, stdout);
	if (c->n_args)
		print_shard_details(json_array_get(json_object_get(o, "shards"), 0));
	json_decref(o);
	return CTL_OK;
}

static int ctl_replica_repair(struct ctl *c)
{
	uint64_t shard;

	if (!ctl_parse_number("SHARD", c->args[0], 0, 65535, &shard))
		return CTL_USAGE;
	return ctl_execute(c,
			   json_pack("{s:s,s:I,s:b}", "command", "repair", "shard",
				     (json_int_t)shard, "force", opt.force),
			   opt.force ? "declared this replica correct and resumed it" :
				       "rebuilding this replica from another node; run "
				       "`quipuctl replica list` to see its progress");
}

static const struct cli_option option_table[] = {
	{ "force", 0, NULL,
	  "Keep this node's replica and declare it correct instead of rebuilding it. Use this "
	  "on one node only, when the replicas differ and no majority of them agrees.",
	  CLI_FLAG(struct options, force), .id = "trust-replica" },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "replica", "", "Inspect and repair the replicas on a node", .handler = NULL },
	{ "replica list", "[SHARD]", "Show the Raft state of this node's replicas",
	  RUN_ON(CTL_EACH_NODE, ctl_replica_list),
	  .description = "\"applied\", \"commit\" and \"last\" are Raft log indexes, and "
			 "\"durable\" is the index of the last checkpoint. \"subs\" counts "
			 "subscriptions.\n"
			 "With SHARD, shows only that shard, along with its Merkle root and "
			 "the match index of each voter. For the replicas on all nodes, use "
			 "\"quipuctl shard list\".",
	  .example = "quipuctl replica list 3" },
	{ "replica repair", "SHARD", "Rebuild this node's replica from another node",
	  RUN_ON(CTL_ONE_NODE, ctl_replica_repair), .options = "trust-replica",
	  .description =
		  "Replaces this node's copy of the shard with that of a healthy "
		  "replica, even if no corruption was found. \"quipuctl replica list\" shows "
		  "the progress.",
	  .example = "quipuctl replica repair 3" },
	{ 0 },
};

const struct ctl_module ctl_replica_module = { command_table, option_table, &opt };
