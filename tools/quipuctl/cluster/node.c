/* quipuctl node: lists the nodes and changes the membership of the cluster. */
#include "base/clock.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/cluster/plan.h"
#include "tools/quipuctl/common/fields.h"
#include "tools/quipuctl/common/module.h"
#include "tools/quipuctl/setup/new_node.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define TABLE_WAIT_MS 10000 /* for a node table change to reach the connected node */

static struct options {
	const char *addr, *rack, *dir, *with, *disk;
} opt;

/* ---- Listing nodes ----------------------------------------------------------------------- */

/* Returns true if the node is not connected, and its replicas are waiting for it. */
static bool is_missed(const json_t *n)
{
	return !json_is_true(json_object_get(n, "up")) && ctl_uint(n, "replicas") &&
	       !*ctl_string(n, "pending_disk") && strcmp(ctl_string(n, "state"), "gone") != 0 &&
	       strcmp(ctl_string(n, "state"), "leaving") != 0;
}

static const json_t *find_node(const json_t *nodes, uint64_t id)
{
	const json_t *n;
	size_t i;

	json_array_foreach(nodes, i, n)
		if (ctl_uint(n, "id") == id)
			return n;
	return NULL;
}

/* Only a context has the addresses of the other nodes' admin ports. */
static bool admin_port_responds(struct ctl *c, uint64_t id)
{
	const struct admin_cluster *cluster = ctl_cluster(c);

	for (unsigned i = 0; i < cluster->n; i++)
		if (cluster->nodes[i].id == id)
			return cluster->nodes[i].client && !cluster->nodes[i].error.code;
	return false;
}

static void print_next_steps(struct ctl *c, const json_t *o)
{
	const json_t *n;
	size_t i;

	json_array_foreach(json_object_get(o, "nodes"), i, n) {
		const json_t *peer = find_node(json_object_get(o, "peers"), ctl_uint(n, "id"));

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
		if (!strcmp(ctl_string(peer, "link"), "cut") ||
		    (is_missed(n) && admin_port_responds(c, ctl_uint(n, "id"))))
			printf("node %" PRIu64
			       " is running, but the queried node cannot reach it; check the "
			       "network between them, and run `quipuctl doctor`\n",
			       ctl_uint(n, "id"));
		else if (is_missed(n))
			printf("node %" PRIu64
			       " is unreachable; restart it, check the network or, if it is lost, "
			       "add a new node and run `quipuctl node replace %" PRIu64
			       " --with NEW`\n",
			       ctl_uint(n, "id"), ctl_uint(n, "id"));
	}
	if (ctl_uint(o, "at_risk"))
		printf("%" PRIu64
		       " shards are under-replicated and would lose their quorum if another "
		       "node failed; do not stop or wipe a running node until they have "
		       "recovered\n",
		       ctl_uint(o, "at_risk"));
}

/* A new cluster has no node table before its first election, so the rows then are the peers. */
static void print_nodes(struct ctl *c, const json_t *o)
{
	const json_t *peers = json_object_get(o, "peers"), *n;
	const json_t *rows = ctl_uint(o, "epoch") ? json_object_get(o, "nodes") : peers;
	struct table t;
	size_t i;

	if (rows == peers)
		puts("the cluster's node table has not been created yet");
	table_init(&t, "node state up replicas leads disk health rack address");
	json_array_foreach(rows, i, n) {
		const json_t *peer = find_node(peers, ctl_uint(n, "id"));

		ctl_add_number_cell(&t, n, "id");
		ctl_add_value_cell(&t, json_object_get(n, "state"));
		ctl_add_value_cell(&t, json_object_get(n, "up"));
		ctl_add_number_cell(&t, n, "replicas");
		ctl_add_number_cell(&t, n, "leads");
		ctl_add_value_cell(&t, json_object_get(peer, "disk"));
		ctl_add_value_cell(&t, json_object_get(peer, "health"));
		table_cell(&t, "%s", *ctl_string(n, "rack") ? ctl_string(n, "rack") : "-");
		table_cell(&t, "%s", *ctl_string(n, "address") ? ctl_string(n, "address") : "-");
	}
	table_print(&t, stdout);
	print_next_steps(c, o);
}

static int ctl_node_list(struct ctl *c)
{
	json_t *o, *peers;
	int rv = ctl_call(c, ctl_request("nodes"), &peers);

	if (rv)
		return rv;
	rv = ctl_call(c, ctl_request("node-list"), &o);
	if (!rv)
		json_object_set(o, "peers", json_object_get(peers, "nodes"));
	json_decref(peers);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	print_nodes(c, o);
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
		int rv = ctl_call_retrying(c, CTL_WAIT_RETRY_MS, ctl_request("node-list"), &o);
		bool up_to_date = !rv && ctl_uint(o, "epoch") >= version;

		if (rv)
			return rv;
		json_decref(o);
		if (up_to_date || clock_ms(&clock_real) >= deadline)
			return CTL_OK;
		ctl_poll_delay();
	}
}

static int wait_for_moves(struct ctl *c, struct node_set expected)
{
	const struct plan_wait wait = {
		.query = json_pack("{s:s,s:i}", "command", "plan", "max", 0),
		.expected = expected,
		.success = "all moves are complete",
	};

	return ctl_wait_for_plan(c, &wait);
}

/* Sets *down to whether node `id` is in the cluster but unreachable for the connected node. */
static int query_node_down(struct ctl *c, uint64_t id, bool *down)
{
	json_t *o, *n;
	size_t i;
	int rv = ctl_call_retrying(c, CTL_WAIT_RETRY_MS, ctl_request("node-list"), &o);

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
	uint64_t receiver = activates ? id : ctl_uint(request, "successor"), version;
	struct node_set expected = { 0 };
	json_t *o;
	int rv = c->wait ? ctl_add_up_nodes(c, &expected) : CTL_OK;

	if (rv) {
		json_decref(request);
		return rv;
	}
	rv = ctl_call(c, request, &o);
	if (rv)
		return rv;
	version = ctl_uint(o, "version");
	if (c->json && !c->wait)
		return ctl_print_json(o);
	if (!c->json && activates && !strcmp(ctl_string(o, "previous_state"), "leaving"))
		printf("the decommission of node %" PRIu64 " is cancelled\n", id);
	json_decref(o);
	if (!c->json) {
		printf("node %" PRIu64 " %s\n", id, message);
		fflush(stdout);
	}
	if (!c->wait)
		return CTL_OK;
	rv = wait_for_node_table(c, version);
	if (!rv && activates && !node_set_has(&expected, id))
		rv = wait_until_up(c, id);
	if (receiver)
		node_set_add(&expected, receiver);
	return rv ? rv : wait_for_moves(c, expected);
}

static json_t *build_node_request(const char *name, uint64_t id, const char *state)
{
	return json_pack("{s:s,s:I,s:s}", "command", name, "id", (json_int_t)id, "state", state);
}

/* Generates the files of a new node in opt.dir, after a dry run has shown that its ID is free. */
static int write_node_files(struct ctl *c, uint64_t id, struct buf *next_steps)
{
	json_t *request = build_node_request("plan", id, "active");
	json_t *plan = NULL, *list = NULL, *config = NULL;
	struct err e = { 0 };
	int rv;

	json_object_set_new(request, "create", json_true());
	rv = ctl_call(c, request, &plan);
	if (!rv)
		rv = ctl_call(c, ctl_request("node-list"), &list);
	if (!rv)
		rv = ctl_call(c, ctl_request("config"), &config);
	if (!rv) {
		const struct new_node node = {
			.dir = opt.dir,
			.cluster = ctl_string(json_object_get(config, "config"), "node.cluster"),
			.id = (unsigned)id,
			.address = opt.addr,
			.rack = opt.rack,
			.members = json_object_get(list, "nodes"),
		};

		if (new_node_write(&node, next_steps, &e))
			rv = ctl_fail_locally(c, e.code == ERR_EXISTS ? "exists" : "cluster", &e);
	}
	json_decref(config);
	json_decref(list);
	json_decref(plan);
	return rv;
}

static int add_node(struct ctl *c, uint64_t id, const char *message)
{
	json_t *o = build_node_request(c->dry_run ? "plan" : "node-set", id, "active");

	json_object_set_new(o, "create", json_true());
	json_object_set_new(o, "rack", json_string(opt.rack ? opt.rack : ""));
	if (c->dry_run)
		return ctl_dry_run(c, o);
	json_object_set_new(o, "address", json_string(opt.addr));
	return submit_change(c, o, message, id);
}

static int ctl_node_add(struct ctl *c)
{
	struct buf message = BUF_INIT;
	uint64_t id;
	int rv;

	if (!ctl_parse_number("NODE", c->args[0], 1, NODE_ID_MAX, &id))
		return CTL_USAGE;
	if (!opt.addr && !c->dry_run)
		return cli_usage_error("option --addr is required");
	if (opt.rack && !opt.dir && !c->dry_run)
		return cli_usage_error("option --rack requires --dir or --dry-run; otherwise set "
				       "node.rack in the node's configuration");
	if (!opt.dir || c->dry_run)
		return add_node(c, id, "was added; start it with quipud --join");
	buf_puts(&message, "was added. ");
	rv = write_node_files(c, id, &message);
	buf_u8(&message, 0);
	if (!rv && (rv = add_node(c, id, (const char *)message.data)) && !c->json)
		fprintf(stderr,
			"quipuctl: the node's files are in %s; if the node is not listed, "
			"repeat the command without --dir and --rack\n",
			opt.dir);
	buf_release(&message);
	return rv;
}

static int ctl_node_set_address(struct ctl *c)
{
	struct new_node node = { .dir = opt.dir,
				 .address = c->args[1],
				 .context = c->context_name };
	struct buf next_steps = BUF_INIT;
	struct err e = { 0 };
	int rv = CTL_OK;
	uint64_t id;

	if (!ctl_parse_number("NODE", c->args[0], 1, NODE_ID_MAX, &id))
		return CTL_USAGE;
	if (!opt.dir)
		return cli_usage_error("option --dir is required");
	node.id = (unsigned)id;
	if (new_node_set_address(&node, &next_steps, &e))
		rv = ctl_fail_locally(c, e.code == ERR_EXISTS ? "exists" : "cluster", &e);
	else if (c->json)
		ctl_print_json(json_pack("{s:b}", "ok", 1));
	else
		printf("The files of node %u now have the address %s. %.*s\n", node.id,
		       node.address, (int)next_steps.len, next_steps.data);
	buf_release(&next_steps);
	return rv;
}

static int set_node_state(struct ctl *c, uint64_t id, const char *state, uint64_t successor,
			  const char *message)
{
	json_t *o = build_node_request(c->dry_run ? "plan" : "node-set", id, state);

	json_object_set_new(o, "successor", json_integer((json_int_t)successor));
	return c->dry_run ? ctl_dry_run(c, o) : submit_change(c, o, message, id);
}

/* While the replacement is down, the replicas would go to other nodes. A dry run comes first, so
 * that an invalid request fails instead of waiting, and the node list includes the replacement. */
static int wait_for_replacement(struct ctl *c, uint64_t id, uint64_t successor)
{
	json_t *request = build_node_request("plan", id, "gone"), *plan;
	int rv;

	json_object_set_new(request, "successor", json_integer((json_int_t)successor));
	rv = ctl_call(c, request, &plan);
	if (rv)
		return rv;
	json_decref(plan);
	return wait_until_up(c, successor);
}

static int ctl_node_replace(struct ctl *c)
{
	uint64_t id, successor;
	json_t *o;
	bool down;
	int rv;

	if (!ctl_parse_number("NODE", c->args[0], 1, NODE_ID_MAX, &id))
		return CTL_USAGE;
	if (opt.with) {
		if (!ctl_parse_number("--with", opt.with, 1, NODE_ID_MAX, &successor))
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
	if (opt.disk)
		json_object_set_new(o, "disk", json_string(opt.disk));
	if (c->dry_run) {
		json_decref(o);
		return cli_usage_error("option --dry-run requires --with");
	}
	return submit_change(c, o, "was accepted with its new disk; its replicas will be rebuilt",
			     id);
}

static int ctl_node_forget(struct ctl *c)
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

static int ctl_node_cordon(struct ctl *c)
{
	return run_state_command(c, "cordoned", "is cordoned and receives no new replicas");
}

static int ctl_node_uncordon(struct ctl *c)
{
	return run_state_command(c, "active", "can receive replicas and lead shards again");
}

static int ctl_node_drain(struct ctl *c)
{
	return run_state_command(c, "draining", "is transferring leadership to other nodes");
}

static int ctl_node_undrain(struct ctl *c)
{
	json_t *o;
	uint64_t id;

	if (!ctl_parse_number("NODE", c->args[0], 1, NODE_ID_MAX, &id))
		return CTL_USAGE;
	o = build_node_request(c->dry_run ? "plan" : "node-set", id, "active");
	json_object_set_new(o, "undrain", json_true());
	return c->dry_run ? ctl_dry_run(c, o) : submit_change(c, o, "can lead shards again", id);
}

static int ctl_node_decommission(struct ctl *c)
{
	return run_state_command(c, "leaving", "is moving its replicas to other nodes");
}

static int ctl_node_stop(struct ctl *c)
{
	uint64_t id, connected_id;
	json_t *status;
	struct err e;
	int rv;

	if (!ctl_parse_number("NODE", c->args[0], 1, NODE_ID_MAX, &id))
		return CTL_USAGE;
	rv = c->context && !c->node_id ? ctl_select_node(c, id) : CTL_OK;
	if (!rv)
		rv = ctl_call(c, ctl_request("status"), &status);
	if (rv)
		return rv;
	connected_id = ctl_uint(status, "id");
	json_decref(status);
	if (connected_id != id) {
		err_set(&e, ERR_INVALID,
			"cannot stop node %" PRIu64 ": %s belongs to node %" PRIu64, id,
			c->target->address, connected_id);
		return ctl_fail(c, e.code, "", &e);
	}
	return ctl_execute(c, ctl_request("drain"),
			   "the node will exit after its clients have disconnected");
}

/* ---- Command line --------------------------------------------------------------------------- */

static const struct cli_option option_table[] = {
	{ "addr", 0, "HOST:PORT",
	  "Address on which the node listens for peers (required except in a dry run).",
	  CLI_STRING(struct options, addr) },
	{ "rack", 0, "NAME", "The node's rack, for the configuration that --dir generates.",
	  CLI_STRING(struct options, rack) },
	{ "dir", 0, "DIR",
	  "Write the node's files in this directory from \"quipuctl cluster init\".",
	  CLI_STRING(struct options, dir), .id = "node-dir" },
	{ "with", 0, "NODE",
	  "Replace the entire node by moving its replicas to the node with this ID.",
	  CLI_STRING(struct options, with) },
	{ "disk", 0, "HEX",
	  "ID of the new disk, as shown by \"quipuctl node list\" (default: the ID with which "
	  "the node last tried to connect).",
	  CLI_STRING(struct options, disk) },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "node", "", "List, add, drain, stop, replace and remove nodes", .handler = NULL },
	{ "node list", "", "List the nodes with their state and replica count", RUN(ctl_node_list),
	  .description = "\"up\" shows whether the queried node can reach a node, and "
			 "\"disk\" how full that node's disk is.",
	  .example = "quipuctl node list" },
	{ "node add", "NODE", "Add a node to the cluster", RUN(ctl_node_add),
	  .options = "addr node-dir rack dry-run wait",
	  .description = "NODE is the ID of the new node, from 1 to 1023. With --dir, the command "
			 "issues its certificates and writes its /etc/quipu to DIR/HOST, with the "
			 "settings and shared keys of an existing node. Otherwise configure the "
			 "node yourself, and start it with \"quipud --join\".",
	  .example = "quipuctl node add 4 --addr 10.0.0.4:9081 --rack b --dir prod" },
	{ "node set-address", "NODE HOST:PORT", "Prepare a node's files for another address",
	  RUN_ON(CTL_NO_NODE, ctl_node_set_address), .options = "node-dir",
	  .description = "Renames the node's directory in DIR, issues its gateway certificate for "
			 "the new host, and replaces the address in all configuration files there "
			 "and in the context. The node announces the address when it starts with "
			 "these files.\n" ABOUT_NODE,
	  .example = "quipuctl node set-address 3 10.0.0.13:9081 --dir prod" },
	{ "node cordon", "NODE", "Stop placing new replicas on a node", RUN(ctl_node_cordon),
	  .options = "dry-run wait",
	  .description = "The node keeps running and keeps its replicas. Undo this with "
			 "\"quipuctl node uncordon\".\n" ABOUT_NODE,
	  .example = "quipuctl node cordon 2" },
	{ "node drain", "NODE", "Move shard leadership off a node before a restart",
	  RUN(ctl_node_drain), .options = "dry-run wait",
	  .description = "The node keeps running and keeps its replicas, but receives no new "
			 "ones. Undo this with \"quipuctl node undrain\". To shut a node down, "
			 "use \"quipuctl node stop\" instead.\n" ABOUT_NODE,
	  .example = "quipuctl node drain 2 --wait" },
	{ "node undrain", "NODE", "Return a drained node to normal service", RUN(ctl_node_undrain),
	  .options = "dry-run wait",
	  .description = "Unlike \"quipuctl node uncordon\", this fails if the node has "
			 "been cordoned or decommissioned meanwhile, so it "
			 "suits a restart script.\n" ABOUT_NODE,
	  .example = "quipuctl node undrain 2 --wait" },
	{ "node uncordon", "NODE", "Return a cordoned or drained node to normal service",
	  RUN(ctl_node_uncordon), .options = "dry-run wait",
	  .description = "The node can receive new replicas and lead shards again. This also "
			 "cancels a decommission.\n" ABOUT_NODE,
	  .example = "quipuctl node uncordon 2" },
	{ "node stop", "NODE", "Shut a node down gracefully", RUN(ctl_node_stop),
	  .description = "The node transfers leadership of its shards, disconnects its clients "
			 "and exits. Equivalent to sending SIGTERM. Without a context, use that "
			 "node's own admin socket.\n" ABOUT_NODE,
	  .example = "quipuctl node stop 2" },
	{ "node decommission", "NODE", "Move all replicas off a node", RUN(ctl_node_decommission),
	  .options = "dry-run wait",
	  .description = "When the node has no replicas left, stop it and run \"quipuctl node "
			 "forget\". Cancel it with \"quipuctl node uncordon\".\n" ABOUT_NODE,
	  .example = "quipuctl node decommission 4 --wait" },
	{ "node replace", "NODE", "Replace a node's disk or the entire node", RUN(ctl_node_replace),
	  .options = "with disk dry-run wait",
	  .description = "To replace a disk, first start the node on the empty disk. This "
			 "command then makes the cluster accept that disk and rebuild the "
			 "node's replicas. To replace the node, add another node and name it "
			 "with --with.\n" ABOUT_NODE,
	  .example = "quipuctl node replace 2 --wait\n"
		     "quipuctl node replace 2 --with 4" },
	{ "node forget", "NODE", "Remove a node without replicas from the cluster",
	  RUN(ctl_node_forget),
	  .description = "First move the node's replicas away with \"quipuctl node "
			 "decommission\" or \"quipuctl node replace --with\", and stop the "
			 "node.\n" ABOUT_NODE,
	  .example = "quipuctl node forget 4" },
	{ 0 },
};

const struct ctl_module ctl_node_module = { command_table, option_table, &opt };
