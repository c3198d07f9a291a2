/* Commands that show a node's status, shards and configuration, transfer leadership, and shut
 * the node down. */
#include "base/alloc.h"
#include "base/server/conf.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/commands.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

void ctl_add_number_cell(struct table *t, const json_t *o, const char *name)
{
	if (json_object_get(o, name))
		table_cell(t, "%" PRIu64, ctl_uint(o, name));
	else
		table_cell(t, "-");
}

void ctl_add_leader_cells(struct table *t, const json_t *s)
{
	table_cell(t, "%" PRIu64, ctl_uint(s, "shard"));
	if (ctl_uint(s, "leader"))
		table_cell(t, "%" PRIu64, ctl_uint(s, "leader"));
	else
		table_cell(t, "unknown");
}

/* Appends a JSON scalar to the table in human-readable form. */
static void add_value_cell(struct table *t, const json_t *v)
{
	if (json_is_integer(v))
		table_cell(t, "%" JSON_INTEGER_FORMAT, json_integer_value(v));
	else if (json_is_real(v))
		table_cell(t, "%g", json_real_value(v));
	else if (json_is_boolean(v))
		table_cell(t, "%s", json_is_true(v) ? "yes" : "no");
	else
		table_cell(t, "%s", json_string_value(v) ? json_string_value(v) : "-");
}

/* Appends one row per field of `o`. Fields of nested objects are named "outer.inner". */
static void add_field_rows(struct table *t, json_t *o, const char *prefix)
{
	const char *name;
	json_t *v;

	json_object_foreach(o, name, v) {
		if (json_is_object(v)) {
			add_field_rows(t, v, name);
			continue;
		}
		if (!*prefix && strcmp(name, "ok") == 0)
			continue;
		table_cell(t, "%s%s%s", prefix, *prefix ? "." : "", name);
		add_value_cell(t, v);
	}
}

static int print_fields(struct ctl *c, json_t *o, const char *inner)
{
	struct table t;

	if (c->json)
		return ctl_print_json(o);
	table_init(&t, "name value");
	add_field_rows(&t, inner ? json_object_get(o, inner) : o, "");
	table_print(&t, stdout);
	json_decref(o);
	return CTL_OK;
}

int ctl_status(struct ctl *c)
{
	json_t *o;
	int rv;

	if (c->context ? !c->node_id : c->n_sockets > 1)
		return ctl_cluster_status(c);
	rv = ctl_call(c, ctl_request("status"), &o);
	return rv ? rv : print_fields(c, o, NULL);
}

int ctl_stats(struct ctl *c)
{
	json_t *o;
	int rv;

	rv = ctl_call(c, ctl_request("stats"), &o);
	return rv ? rv : print_fields(c, o, "stats");
}

/* ---- Nodes and shards -------------------------------------------------------------------- */

int ctl_nodes(struct ctl *c)
{
	struct table t;
	json_t *o, *n;
	size_t i;
	int rv;

	rv = ctl_call(c, ctl_request("nodes"), &o);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	table_init(&t, "node up self disk");
	json_array_foreach(json_object_get(o, "nodes"), i, n) {
		table_cell(&t, "%" PRIu64, ctl_uint(n, "id"));
		add_value_cell(&t, json_object_get(n, "up"));
		add_value_cell(&t, json_object_get(n, "self"));
		add_value_cell(&t, json_object_get(n, "disk"));
	}
	table_print(&t, stdout);
	json_decref(o);
	return CTL_OK;
}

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

int ctl_shards(struct ctl *c)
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

int ctl_leaders(struct ctl *c)
{
	struct table t;
	json_t *o, *s;
	size_t i;
	int rv;

	rv = ctl_call(c, ctl_request("leaders"), &o);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	table_init(&t, "shard leader");
	json_array_foreach(json_object_get(o, "leaders"), i, s)
		ctl_add_leader_cells(&t, s);
	table_print(&t, stdout);
	json_decref(o);
	return CTL_OK;
}

/* ---- Leadership transfer and shutdown ---------------------------------------------------- */

static int select_leader(struct ctl *c, uint64_t shard)
{
	uint64_t leader;
	struct err e;
	json_t *o;
	int rv = ctl_call(
		c, json_pack("{s:s,s:I}", "command", "shards", "shard", (json_int_t)shard), &o);

	if (rv)
		return rv;
	leader = ctl_uint(json_array_get(json_object_get(o, "shards"), 0), "leader");
	json_decref(o);
	if (leader)
		return ctl_select_node(c, leader);
	err_set(&e, ERR_NOT_LEADER, "cannot transfer shard %" PRIu64 ": it has no leader", shard);
	return ctl_fail(c, e.code, "no-leader", &e);
}

int ctl_transfer(struct ctl *c)
{
	uint64_t shard, to;
	int rv;

	if (!ctl_parse_number("SHARD", c->args[0], 0, 65535, &shard) ||
	    !ctl_parse_number("NODE", c->args[1], 1, NODE_ID_MAX, &to))
		return CTL_USAGE;
	rv = c->context && !c->node_id ? select_leader(c, shard) : CTL_OK;
	if (rv)
		return rv;
	return ctl_execute(c,
			   json_pack("{s:s,s:I,s:I}", "command", "transfer", "shard",
				     (json_int_t)shard, "to", (json_int_t)to),
			   "requested the transfer; run `quipuctl leaders` to see the "
			   "result");
}

int ctl_drain(struct ctl *c)
{
	return ctl_execute(c, ctl_request("drain"),
			   "draining; the node will exit after its clients have "
			   "disconnected");
}

/* ---- Configuration ----------------------------------------------------------------------- */

int ctl_config_check(struct ctl *c)
{
	const char *path = c->args[0];
	struct conf conf;
	struct err e = { 0 };
	int rv = conf_load(&conf, path, &e);

	if (!rv)
		rv = conf_check(&conf, &e);
	if (rv)
		return ctl_fail(c, rv < 0 ? ERR_CONFIG : rv, "config", &e);
	if (c->json)
		return ctl_print_json(json_pack("{s:b,s:s}", "ok", 1, "file", path));
	printf("%s is valid\n", path);
	return CTL_OK;
}

int ctl_config(struct ctl *c)
{
	json_t *o;
	int rv;

	rv = ctl_call(c, ctl_request("config"), &o);
	return rv ? rv : print_fields(c, o, "config");
}
