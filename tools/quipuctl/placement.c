/* Commands about who is in the cluster and where replicas are. */
#include "base/clock.h"
#include "base/conf.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/commands.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define TABLE_WAIT_MS 10000 /* for the node that is asked to hear of the change */

static const char *yes(const json_t *o, const char *name)
{
	return json_is_true(json_object_get(o, name)) ? "yes" : "no";
}

/* ---- node list ----------------------------------------------------------------------- */

static void list_hints(const json_t *o)
{
	const json_t *n;
	size_t i;

	json_array_foreach(json_object_get(o, "nodes"), i, n) {
		if (*ctl_s(n, "waits"))
			printf("node %" PRIu64 " waits with another disk (%s): "
			       "`quipuctl node replace %" PRIu64 "` lets it in\n",
			       ctl_u(n, "id"), ctl_s(n, "waits"), ctl_u(n, "id"));
		if (!ctl_u(n, "replicas") &&
		    (!strcmp(ctl_s(n, "state"), "leaving") || !strcmp(ctl_s(n, "state"), "gone")))
			printf("node %" PRIu64 " has nothing any more: stop it, then "
			       "`quipuctl node forget %" PRIu64 "`\n",
			       ctl_u(n, "id"), ctl_u(n, "id"));
	}
	if (ctl_u(o, "thin"))
		printf("%" PRIu64 " shards are not whole, and would have no majority "
		       "without one node more: stop, wipe or replace no other node "
		       "before they are\n",
		       ctl_u(o, "thin"));
}

int ctl_node_list(struct ctl *c)
{
	struct table t;
	json_t *o, *n;
	size_t i;
	int rv = ctl_call(c, ctl_request("node-list"), &o);

	if (rv)
		return rv;
	if (c->json)
		return ctl_print(o);
	if (!ctl_u(o, "epoch"))
		puts("the cluster has no table of nodes yet");
	table_init(&t, "node state up replicas leads rack address");
	json_array_foreach(json_object_get(o, "nodes"), i, n) {
		table_cell(&t, "%" PRIu64, ctl_u(n, "id"));
		table_cell(&t, "%s", ctl_s(n, "state"));
		table_cell(&t, "%s", yes(n, "up"));
		table_cell(&t, "%" PRIu64, ctl_u(n, "replicas"));
		table_cell(&t, "%" PRIu64, ctl_u(n, "leads"));
		table_cell(&t, "%s", *ctl_s(n, "rack") ? ctl_s(n, "rack") : "-");
		table_cell(&t, "%s", *ctl_s(n, "address") ? ctl_s(n, "address") : "-");
	}
	table_print(&t, stdout);
	list_hints(o);
	json_decref(o);
	return CTL_OK;
}

/* ---- until it is done ----------------------------------------------------------------- */

/* The node that is asked has heard of row `version`, or of a later one. */
static int wait_table(struct ctl *c, uint64_t version)
{
	uint64_t end = clock_ms(&clock_real) + TABLE_WAIT_MS;
	json_t *o;

	for (;;) {
		int rv = ctl_call(c, ctl_request("node-list"), &o);
		bool heard = !rv && ctl_u(o, "epoch") >= version;

		if (rv)
			return rv;
		json_decref(o);
		if (heard || clock_ms(&clock_real) >= end)
			return CTL_OK;
		ctl_nap();
	}
}

/* Until nothing is left to do, or what is left cannot be done. */
static int wait_done(struct ctl *c)
{
	uint64_t begun = clock_ms(&clock_real), all = 0, left = 1, quiet = 0;
	json_t *o = NULL;
	bool stuck = false;
	int rv;

	while (quiet < 2) {
		json_t *request = ctl_request("plan");

		json_object_set_new(request, "max", json_integer(0));
		rv = ctl_call(c, request, &o);
		if (rv)
			return rv;
		left = ctl_u(o, "total");
		stuck = ctl_u(o, "stuck");
		quiet = left || ctl_u(o, "unknown") ? 0 : quiet + 1;
		if (left > all)
			all = left;
		if (!c->json)
			ctl_bar("steps", all - left, all, 0, clock_ms(&clock_real) - begun);
		if (quiet == 2)
			break;
		json_decref(o);
		ctl_nap();
	}
	if (!c->json)
		ctl_bar_end();
	if (c->json)
		return ctl_print(o) || stuck ? CTL_REFUSED : CTL_OK;
	if (stuck)
		ctl_print_plan(o);
	else
		puts("all is where it should be");
	json_decref(o);
	return stuck ? CTL_REFUSED : CTL_OK;
}

/* ---- node: acts --------------------------------------------------------------------------- */

static int act(struct ctl *c, json_t *request, const char *said, uint64_t id)
{
	uint64_t version;
	json_t *o;
	int rv = ctl_call(c, request, &o);

	if (rv)
		return rv;
	version = ctl_u(o, "version");
	if (c->json && !c->wait)
		return ctl_print(o);
	json_decref(o);
	if (!c->json) {
		printf("node %" PRIu64 " %s\n", id, said);
		fflush(stdout);
	}
	if (!c->wait)
		return CTL_OK;
	rv = wait_table(c, version);
	return rv ? rv : wait_done(c);
}

static json_t *about(const char *name, uint64_t id, const char *state)
{
	return json_pack("{s:s,s:I,s:s}", "verb", name, "id", (json_int_t)id, "state", state);
}

int ctl_node_add(struct ctl *c)
{
	uint64_t id;
	json_t *o;

	if (!ctl_number("NODE", c->args[0], 1, CONF_NODE_MAX, &id))
		return CTL_USAGE;
	if (!c->addr && !c->dry_run)
		return cli_usage_error("node add: --addr HOST:PORT, where it waits for its "
				       "peers");
	o = about(c->dry_run ? "plan" : "node-set", id, "active");
	if (c->rack)
		json_object_set_new(o, "rack", json_string(c->rack));
	if (c->dry_run)
		return ctl_dry_run(c, o);
	json_object_set_new(o, "address", json_string(c->addr));
	json_object_set_new(o, "made", json_true());
	return act(c, o, "may join; start it with node.join = yes", id);
}

static int to_state(struct ctl *c, uint64_t id, const char *state, uint64_t successor,
		    const char *said)
{
	json_t *o = about(c->dry_run ? "plan" : "node-set", id, state);

	json_object_set_new(o, "successor", json_integer((json_int_t)successor));
	return c->dry_run ? ctl_dry_run(c, o) : act(c, o, said, id);
}

/* Is the node up, as the one that is asked sees it? */
static int is_up(struct ctl *c, uint64_t id, bool *up)
{
	json_t *o, *n;
	size_t i;
	int rv = ctl_call(c, ctl_request("node-list"), &o);

	*up = false;
	if (rv)
		return rv;
	json_array_foreach(json_object_get(o, "nodes"), i, n)
		if (ctl_u(n, "id") == id)
			*up = json_is_true(json_object_get(n, "up"));
	json_decref(o);
	return CTL_OK;
}

int ctl_node_replace(struct ctl *c)
{
	uint64_t id, with;
	json_t *o;
	bool up;
	int rv;

	if (!ctl_number("NODE", c->args[0], 1, CONF_NODE_MAX, &id))
		return CTL_USAGE;
	if (c->with) {
		if (!ctl_number("--with", c->with, 1, CONF_NODE_MAX, &with))
			return CTL_USAGE;
		rv = is_up(c, id, &up);
		if (rv)
			return rv;
		return to_state(c, id, up ? "leaving" : "gone", with,
				up ? "leaves, and the other takes over" :
				     "is given up, and the other takes over");
	}
	o = json_pack("{s:s,s:I,s:s}", "verb", "node-set", "id", (json_int_t)id, "op", "replace");
	if (c->disk)
		json_object_set_new(o, "disk", json_string(c->disk));
	if (c->dry_run) {
		json_decref(o);
		return cli_usage_error("node replace: --dry-run goes with --with NODE");
	}
	return act(c, o, "is let in with its new disk; its replicas are made anew", id);
}

int ctl_node_forget(struct ctl *c)
{
	uint64_t id;

	if (!ctl_number("NODE", c->args[0], 1, CONF_NODE_MAX, &id))
		return CTL_USAGE;
	return act(c, about("node-set", id, "none"), "was removed from the cluster", id);
}

static int run_state_command(struct ctl *c, const char *state, const char *said)
{
	uint64_t id;

	if (!ctl_number("NODE", c->args[0], 1, CONF_NODE_MAX, &id))
		return CTL_USAGE;
	return to_state(c, id, state, 0, said);
}

int ctl_node_cordon(struct ctl *c)
{
	return run_state_command(c, "cordoned", "is cordoned and receives no new replicas");
}

int ctl_node_uncordon(struct ctl *c)
{
	return run_state_command(c, "active", "can receive new replicas again");
}

int ctl_node_drain(struct ctl *c)
{
	return run_state_command(c, "draining", "is transferring leadership to other nodes");
}

int ctl_node_undrain(struct ctl *c)
{
	return run_state_command(c, "active", "can lead shards again");
}

int ctl_node_decommission(struct ctl *c)
{
	return run_state_command(c, "leaving", "is moving its replicas to other nodes");
}

/* ---- shard ---------------------------------------------------------------------------------- */

static void members_cell(struct table *t, const json_t *s)
{
	char text[128] = "";
	const json_t *m;
	size_t i, n = 0;

	json_array_foreach(json_object_get(s, "members"), i, m)
		if (n < sizeof text - 8)
			n += (size_t)snprintf(text + n, sizeof text - n, "%s%" PRIu64 "%s",
					      i ? "," : "", ctl_u(m, "id"),
					      json_is_true(json_object_get(m, "voter")) ? "" : "+");
	table_cell(t, "%s", n ? text : "-");
}

int ctl_shard_list(struct ctl *c)
{
	struct table t;
	json_t *o, *s;
	size_t i;
	int rv = ctl_call(c, ctl_request("places"), &o);

	if (rv)
		return rv;
	if (c->json)
		return ctl_print(o);
	table_init(&t, "shard leader members busy");
	json_array_foreach(json_object_get(o, "shards"), i, s) {
		ctl_leader_cells(&t, s);
		members_cell(&t, s);
		table_cell(&t, "%s", yes(s, "busy"));
	}
	table_print(&t, stdout);
	puts("(+ is a standby: it gets the log, and does not vote)");
	json_decref(o);
	return CTL_OK;
}

int ctl_shard_replicas(struct ctl *c)
{
	uint64_t shard;
	json_t *o, *request, *m;
	const json_t *s;
	struct table t;
	size_t i;
	int rv;

	if (!ctl_number("SHARD", c->args[0], 0, 65535, &shard))
		return CTL_USAGE;
	request = ctl_request("places");
	json_object_set_new(request, "shard", json_integer((json_int_t)shard));
	rv = ctl_call(c, request, &o);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print(o);
	s = json_array_get(json_object_get(o, "shards"), 0);
	table_init(&t, "node role caught_up match");
	json_array_foreach(json_object_get(s, "members"), i, m) {
		table_cell(&t, "%" PRIu64, ctl_u(m, "id"));
		table_cell(&t, "%s",
			   ctl_u(m, "id") == ctl_u(s, "leader")	     ? "leader" :
			   json_is_true(json_object_get(m, "voter")) ? "voter" :
								       "standby");
		table_cell(&t, "%s", yes(m, "ready"));
		table_cell(&t, "%" PRIu64, ctl_u(m, "match"));
	}
	if (i)
		table_print(&t, stdout);
	else
		puts("no leader of it answers");
	json_decref(o);
	return CTL_OK;
}
