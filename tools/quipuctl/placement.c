/* quipuctl node and quipuctl shard: manage cluster membership and show replica placement. */
#include "base/clock.h"
#include "base/server/conf.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/commands.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define TABLE_WAIT_MS 10000 /* for a node table change to reach the connected node */

static const char *yes_or_no(const json_t *o, const char *name)
{
	return json_is_true(json_object_get(o, name)) ? "yes" : "no";
}

/* ---- Listing nodes ----------------------------------------------------------------------- */

static void print_next_steps(const json_t *o)
{
	const json_t *n;
	size_t i;

	json_array_foreach(json_object_get(o, "nodes"), i, n) {
		if (*ctl_string(n, "pending_disk"))
			printf("node %" PRIu64
			       " is trying to connect with a new disk (%s); run `quipuctl "
			       "node replace %" PRIu64 "` to accept it\n",
			       ctl_uint(n, "id"), ctl_string(n, "pending_disk"), ctl_uint(n, "id"));
		if (!ctl_uint(n, "replicas") && (!strcmp(ctl_string(n, "state"), "leaving") ||
						 !strcmp(ctl_string(n, "state"), "gone")))
			printf("node %" PRIu64
			       " has no replicas left; stop it, then run `quipuctl node "
			       "forget %" PRIu64 "`\n",
			       ctl_uint(n, "id"), ctl_uint(n, "id"));
	}
	if (ctl_uint(o, "at_risk"))
		printf("%" PRIu64
		       " shards are under-replicated and would lose their quorum if another "
		       "node failed; do not stop, wipe or replace a node until they have "
		       "recovered\n",
		       ctl_uint(o, "at_risk"));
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
		return ctl_print_json(o);
	if (!ctl_uint(o, "epoch"))
		puts("the cluster's node table has not been created yet");
	table_init(&t, "node state up replicas leads rack address");
	json_array_foreach(json_object_get(o, "nodes"), i, n) {
		table_cell(&t, "%" PRIu64, ctl_uint(n, "id"));
		table_cell(&t, "%s", ctl_string(n, "state"));
		table_cell(&t, "%s", yes_or_no(n, "up"));
		table_cell(&t, "%" PRIu64, ctl_uint(n, "replicas"));
		table_cell(&t, "%" PRIu64, ctl_uint(n, "leads"));
		table_cell(&t, "%s", *ctl_string(n, "rack") ? ctl_string(n, "rack") : "-");
		table_cell(&t, "%s", *ctl_string(n, "address") ? ctl_string(n, "address") : "-");
	}
	table_print(&t, stdout);
	print_next_steps(o);
	json_decref(o);
	return CTL_OK;
}

/* ---- Waiting for completion -------------------------------------------------------------- */

/* Waits until the connected node's copy of the node table includes the change with `version`. A
 * timeout is not an error. */
static int wait_for_node_table(struct ctl *c, uint64_t version)
{
	uint64_t deadline = clock_ms(&clock_real) + TABLE_WAIT_MS;
	json_t *o;

	for (;;) {
		int rv = ctl_call(c, ctl_request("node-list"), &o);
		bool up_to_date = !rv && ctl_uint(o, "epoch") >= version;

		if (rv)
			return rv;
		json_decref(o);
		if (up_to_date || clock_ms(&clock_real) >= deadline)
			return CTL_OK;
		ctl_poll_delay();
	}
}

/* Waits until two consecutive polls find no executable step in the placement plan. Fails if
 * blocked steps remain. */
static int wait_for_moves(struct ctl *c)
{
	uint64_t started_ms = clock_ms(&clock_real), total = 0, left = 1, idle_polls = 0;
	json_t *o = NULL;
	bool stuck = false;
	int rv;

	while (idle_polls < 2) {
		json_t *request = ctl_request("plan");

		json_object_set_new(request, "max", json_integer(0));
		rv = ctl_call(c, request, &o);
		if (rv)
			return rv;
		left = ctl_uint(o, "total");
		stuck = ctl_uint(o, "stuck");
		idle_polls = left || ctl_uint(o, "unknown") ? 0 : idle_polls + 1;
		if (left > total)
			total = left;
		if (!c->json)
			ctl_progress(ctl_uint(o, "unknown") ? "steps (some shards have no leader)" :
							      "steps",
				     total - left, total, 0, clock_ms(&clock_real) - started_ms);
		if (idle_polls == 2)
			break;
		json_decref(o);
		ctl_poll_delay();
	}
	if (!c->json)
		ctl_progress_end();
	if (c->json)
		return ctl_print_json(o) || stuck ? CTL_FAILED : CTL_OK;
	if (stuck)
		ctl_print_plan(o);
	else
		puts("all moves are complete");
	json_decref(o);
	return stuck ? CTL_FAILED : CTL_OK;
}

/* Sets *down to whether node `id` is in the cluster but unreachable for the connected node. */
static int query_node_down(struct ctl *c, uint64_t id, bool *down)
{
	json_t *o, *n;
	size_t i;
	int rv = ctl_call(c, ctl_request("node-list"), &o);

	*down = false;
	if (rv)
		return rv;
	json_array_foreach(json_object_get(o, "nodes"), i, n)
		if (ctl_uint(n, "id") == id)
			*down = !json_is_true(json_object_get(n, "up"));
	json_decref(o);
	return CTL_OK;
}

/* Nothing is planned for a node that has not connected yet, so the moves would seem complete. */
static int wait_until_up(struct ctl *c, uint64_t id)
{
	bool down, announced = c->json;
	int rv;

	while (!(rv = query_node_down(c, id, &down)) && down) {
		if (!announced)
			fprintf(stderr, "waiting for node %" PRIu64 " to connect\n", id);
		announced = true;
		ctl_poll_delay();
	}
	return rv;
}

/* ---- Changing nodes ---------------------------------------------------------------------- */

static int submit_change(struct ctl *c, json_t *request, const char *message, uint64_t id)
{
	/* The change makes the node a target for replicas or leaderships. */
	bool activates = json_object_get(request, "op") ||
			 !strcmp(ctl_string(request, "state"), "active");
	uint64_t version;
	json_t *o;
	int rv = ctl_call(c, request, &o);

	if (rv)
		return rv;
	version = ctl_uint(o, "version");
	if (c->json && !c->wait)
		return ctl_print_json(o);
	json_decref(o);
	if (!c->json) {
		printf("node %" PRIu64 " %s\n", id, message);
		fflush(stdout);
	}
	if (!c->wait)
		return CTL_OK;
	rv = wait_for_node_table(c, version);
	if (!rv && activates)
		rv = wait_until_up(c, id);
	return rv ? rv : wait_for_moves(c);
}

static json_t *build_node_request(const char *name, uint64_t id, const char *state)
{
	return json_pack("{s:s,s:I,s:s}", "command", name, "id", (json_int_t)id, "state", state);
}

int ctl_node_add(struct ctl *c)
{
	uint64_t id;
	json_t *o;

	if (!ctl_parse_number("NODE", c->args[0], 1, NODE_ID_MAX, &id))
		return CTL_USAGE;
	if (!c->addr && !c->dry_run)
		return cli_usage_error("option --addr is required");
	o = build_node_request(c->dry_run ? "plan" : "node-set", id, "active");
	if (c->rack)
		json_object_set_new(o, "rack", json_string(c->rack));
	json_object_set_new(o, "create", json_true());
	if (c->dry_run)
		return ctl_dry_run(c, o);
	json_object_set_new(o, "address", json_string(c->addr));
	return submit_change(c, o, "was added; start it with quipud --join", id);
}

static int set_node_state(struct ctl *c, uint64_t id, const char *state, uint64_t successor,
			  const char *message)
{
	json_t *o = build_node_request(c->dry_run ? "plan" : "node-set", id, state);

	json_object_set_new(o, "successor", json_integer((json_int_t)successor));
	return c->dry_run ? ctl_dry_run(c, o) : submit_change(c, o, message, id);
}

/* While the replacement is down, the replicas would go to other nodes. A dry run comes first, so
 * that an invalid request fails instead of waiting. */
static int wait_for_replacement(struct ctl *c, uint64_t id, uint64_t successor)
{
	json_t *request, *plan;
	bool down;
	int rv = query_node_down(c, successor, &down);

	if (rv || !down)
		return rv;
	request = build_node_request("plan", id, "gone");
	json_object_set_new(request, "successor", json_integer((json_int_t)successor));
	rv = ctl_call(c, request, &plan);
	if (rv)
		return rv;
	json_decref(plan);
	return wait_until_up(c, successor);
}

int ctl_node_replace(struct ctl *c)
{
	uint64_t id, successor;
	json_t *o;
	bool down;
	int rv;

	if (!ctl_parse_number("NODE", c->args[0], 1, NODE_ID_MAX, &id))
		return CTL_USAGE;
	if (c->with) {
		if (!ctl_parse_number("--with", c->with, 1, NODE_ID_MAX, &successor))
			return CTL_USAGE;
		rv = c->wait && !c->dry_run ? wait_for_replacement(c, id, successor) : CTL_OK;
		if (!rv)
			rv = query_node_down(c, id, &down);
		if (rv)
			return rv;
		return set_node_state(
			c, id, down ? "gone" : "leaving", successor,
			down ? "is marked as lost; its replicas will be rebuilt on its "
			       "replacement" :
			       "is moving its replicas to its replacement");
	}
	o = json_pack("{s:s,s:I,s:s}", "command", "node-set", "id", (json_int_t)id, "op",
		      "replace");
	if (c->disk)
		json_object_set_new(o, "disk", json_string(c->disk));
	if (c->dry_run) {
		json_decref(o);
		return cli_usage_error("option --dry-run requires --with");
	}
	return submit_change(c, o, "was accepted with its new disk; its replicas will be rebuilt",
			     id);
}

int ctl_node_forget(struct ctl *c)
{
	uint64_t id;

	if (!ctl_parse_number("NODE", c->args[0], 1, NODE_ID_MAX, &id))
		return CTL_USAGE;
	return submit_change(c, build_node_request("node-set", id, "none"),
			     "was removed from the cluster", id);
}

static int run_state_command(struct ctl *c, const char *state, const char *message)
{
	uint64_t id;

	if (!ctl_parse_number("NODE", c->args[0], 1, NODE_ID_MAX, &id))
		return CTL_USAGE;
	return set_node_state(c, id, state, 0, message);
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

/* ---- Showing shard placement ------------------------------------------------------------- */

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

int ctl_shard_list(struct ctl *c)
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
		ctl_add_leader_cells(&t, s);
		add_replicas_cell(&t, s);
		table_cell(&t, "%s", yes_or_no(s, "busy"));
	}
	table_print(&t, stdout);
	puts("(+ marks a standby, which replicates the log but does not vote)");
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
		table_cell(&t, "%s", yes_or_no(m, "ready"));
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
