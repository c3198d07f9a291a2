/* quipuctl feature: shows and raises the feature level, which gates new data formats during a
 * rolling upgrade. */
#include "consensus/fsm/cmd.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/common/module.h"

#include <inttypes.h>
#include <stdio.h>

static int ctl_feature_status(struct ctl *c)
{
	uint64_t level, supported;
	struct table t;
	json_t *o, *n;
	size_t i;
	int rv = ctl_call(c, ctl_request("feature"), &o);

	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	level = ctl_uint(o, "level");
	supported = ctl_uint(o, "supported");
	printf("feature level %" PRIu64 " is active; all nodes support level %" PRIu64
	       "; cluster epoch %" PRIu64 "\n",
	       level, supported, ctl_uint(o, "epoch"));
	if (level < ctl_uint(o, "max") && level >= supported)
		puts("Some nodes block a higher level because they are down or run an older "
		     "version. Start, upgrade or remove them.");
	else if (level < supported && !json_is_true(json_object_get(o, "auto")))
		puts("feature.auto_raise is off. Run `quipuctl feature raise` to enable "
		     "the higher level.");
	table_init(&t, "node supports blocking");
	json_array_foreach(json_object_get(o, "nodes"), i, n) {
		table_cell(&t, "%" PRIu64, ctl_uint(n, "id"));
		if (ctl_uint(n, "max"))
			table_cell(&t, "%" PRIu64, ctl_uint(n, "max"));
		else
			table_cell(&t, "-");
		table_cell(&t, "%s", json_is_true(json_object_get(n, "blocking")) ? "yes" : "no");
	}
	table_print(&t, stdout);
	json_decref(o);
	return CTL_OK;
}

static int ctl_feature_raise(struct ctl *c)
{
	uint64_t level;
	json_t *o;
	int rv;

	if (c->n_args) {
		if (!ctl_parse_number("LEVEL", c->args[0], 1, FEATURE_LEVEL_MAX, &level))
			return CTL_USAGE;
	} else {
		rv = ctl_call(c, ctl_request("feature"), &o);
		if (rv)
			return rv;
		level = ctl_uint(o, "supported");
		json_decref(o);
	}
	rv = ctl_call(
		c, json_pack("{s:s,s:I}", "command", "feature-raise", "level", (json_int_t)level),
		&o);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	printf("feature level %" PRIu64 " is active\n", ctl_uint(o, "level"));
	json_decref(o);
	return CTL_OK;
}

static const struct cli_command command_table[] = {
	{ "feature", "", "Show or raise the cluster's feature level",
	  .description = "The feature level determines which data formats and operations the "
			 "cluster may use. It lets different versions run together during a "
			 "rolling upgrade." },
	{ "feature status", "", "Show the active and the supported feature levels",
	  RUN(ctl_feature_status),
	  .description = "The feature level is a cluster-wide version number that enables new "
			 "data formats. It can be raised only as far as all nodes support. "
			 "\"blocking\" marks the nodes that prevent a higher level.",
	  .example = "quipuctl feature status" },
	{ "feature raise", "[LEVEL]", "Enable new data formats after an upgrade",
	  RUN(ctl_feature_raise),
	  .description = "Raises the feature level, a cluster-wide version number that enables "
			 "new data formats. LEVEL defaults to the highest level that all nodes "
			 "support. The level cannot be lowered, and versions of quipud that do "
			 "not support it can no longer run in the cluster.",
	  .example = "quipuctl feature raise" },
	{ 0 },
};

const struct ctl_module ctl_feature_module = { .commands = command_table };
