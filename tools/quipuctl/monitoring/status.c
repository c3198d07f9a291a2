/* quipuctl status, workers and stats: the state of a whole cluster or of one node. */
#include "base/alloc.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/common/fields.h"
#include "tools/quipuctl/common/module.h"
#include "tools/quipuctl/monitoring/status.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define RESPONSE_TIMEOUT_MS 5000

/* One node's responses. Each is NULL if its command failed. */
struct node_report {
	json_t *status, *nodes, *workers;
};

/* ---- Workers ----------------------------------------------------------------------------- */

void ctl_merge_workers(json_t *merged, const json_t *response)
{
	json_t *worker, *known;
	size_t i, k, n_before = json_array_size(merged);
	bool *matched = xcalloc(n_before + 1, sizeof *matched);

	/* Names need not be unique, so each known worker is matched at most once. */
	json_array_foreach(json_object_get(response, "workers"), i, worker) {
		for (k = 0; k < n_before; k++) {
			known = json_array_get(merged, k);
			if (!matched[k] &&
			    !strcmp(ctl_string(known, "name"), ctl_string(worker, "name")) &&
			    !strcmp(ctl_string(known, "roles"), ctl_string(worker, "roles")) &&
			    !strcmp(ctl_string(known, "certificate"),
				    ctl_string(worker, "certificate")))
				break;
		}
		matched[k] = true;
		if (k == n_before) {
			k = json_array_size(merged);
			json_array_append_new(merged, json_copy(worker));
		}
		known = json_array_get(merged, k);
		json_object_set_new(known, "nodes",
				    json_integer((json_int_t)ctl_uint(known, "nodes") + 1));
	}
	free(matched);
}

static void print_workers(const json_t *workers)
{
	struct table t;
	json_t *w;
	size_t i;

	table_init(&t, "worker roles version address connected_nodes connected_s certificate");
	json_array_foreach(workers, i, w) {
		table_cell(&t, "%s", ctl_string(w, "name"));
		table_cell(&t, "%s", ctl_string(w, "roles"));
		table_cell(&t, "%s", ctl_string(w, "version"));
		table_cell(&t, "%s", ctl_string(w, "address"));
		ctl_add_number_cell(&t, w, "nodes");
		ctl_add_number_cell(&t, w, "connected_s");
		table_cell(&t, "%s", ctl_string(w, "certificate"));
	}
	table_print(&t, stdout);
}

/* ---- Nodes ------------------------------------------------------------------------------- */

const char *ctl_node_state(const json_t *status)
{
	if (!status)
		return "down";
	if (json_is_true(json_object_get(status, "draining")))
		return "draining";
	return json_is_true(json_object_get(status, "ready")) ? "ready" : "not ready";
}

uint64_t ctl_disk_percent(const json_t *status)
{
	const json_t *d = json_object_get(status, "disk");
	uint64_t size = ctl_uint(d, "size_bytes"), left = ctl_uint(d, "free_bytes");

	return size && left <= size ? (size - left) * 100 / size : 0;
}

static void query_node(struct admin_node *node, unsigned i, void *arg)
{
	struct node_report *report = (struct node_report *)arg + i;
	char name[ADMIN_NAME_MAX];
	struct err ignored;

	node->timeout_ms = RESPONSE_TIMEOUT_MS;
	if (node->error.code ||
	    admin_node_call(node, ctl_request("status"), &report->status, name, &node->error))
		return;
	node->id = ctl_uint(report->status, "id");
	if (!admin_node_call(node, ctl_request("nodes"), &report->nodes, name, &ignored))
		admin_node_call(node, ctl_request("workers"), &report->workers, name, &ignored);
}

static json_t *node_row(const struct admin_node *node, const json_t *status)
{
	json_t *row = status ? json_deep_copy(status) : json_object();

	json_object_del(row, "ok");
	json_object_set_new(row, "id", json_integer((json_int_t)node->id));
	json_object_set_new(row, "address", json_string(node->address));
	json_object_set_new(row, "state",
			    json_string(status ? ctl_node_state(status) : "unreachable"));
	if (!status)
		json_object_set_new(row, "error", json_string(node->error.msg));
	return row;
}

/* Adds to each row whether any queried node has a peer connection to that node, and its health.
 * Adds rows for the members that were not queried. */
static void merge_peer_view(json_t *rows, const json_t *response)
{
	json_t *peer, *row = NULL;
	size_t i, k;

	json_array_foreach(json_object_get(response, "nodes"), i, peer) {
		json_array_foreach(rows, k, row)
			if (ctl_uint(row, "id") == ctl_uint(peer, "id"))
				break;
		if (k == json_array_size(rows)) {
			row = json_pack("{s:I,s:s}", "id", (json_int_t)ctl_uint(peer, "id"),
					"state", "not queried");
			json_array_append_new(rows, row);
		}
		if (!json_is_true(json_object_get(row, "up")))
			json_object_set(row, "up", json_object_get(peer, "up"));
		if (json_object_get(peer, "health"))
			json_object_set(row, "health", json_object_get(peer, "health"));
	}
}

static const char *text_or_dash(const json_t *row, const char *name)
{
	return *ctl_string(row, name) ? ctl_string(row, name) : "-";
}

static void print_nodes(const json_t *rows)
{
	struct table t;
	json_t *row;
	size_t i;

	table_init(&t, "node address state up roles version uptime_s replicas led faulty sessions "
		       "disk health");
	json_array_foreach(rows, i, row) {
		const json_t *up = json_object_get(row, "up"), *disk = json_object_get(row, "disk");

		if (ctl_uint(row, "id"))
			ctl_add_number_cell(&t, row, "id");
		else
			table_cell(&t, "?");
		table_cell(&t, "%s", text_or_dash(row, "address"));
		table_cell(&t, "%s", ctl_string(row, "state"));
		table_cell(&t, "%s", !up ? "-" : json_is_true(up) ? "yes" : "no");
		table_cell(&t, "%s", text_or_dash(row, "roles"));
		table_cell(&t, "%s", text_or_dash(row, "version"));
		ctl_add_number_cell(&t, row, "uptime_s");
		ctl_add_number_cell(&t, row, "present");
		ctl_add_number_cell(&t, row, "led");
		ctl_add_number_cell(&t, row, "faulty");
		ctl_add_number_cell(&t, row, "sessions");
		if (disk)
			table_cell(&t, "%" PRIu64 "%% %s", ctl_disk_percent(row),
				   ctl_string(disk, "level"));
		else
			table_cell(&t, "-");
		table_cell(&t, "%s", text_or_dash(row, "health"));
	}
	table_print(&t, stdout);
}

/* Fills the two arrays, and returns the exit status. */
static int collect(struct ctl *c, json_t *rows, json_t *workers)
{
	struct admin_cluster *cluster = ctl_cluster(c);
	struct node_report reports[NODE_ID_MAX] = { { NULL, NULL, NULL } };
	unsigned reachable = 0, refused = 0;

	admin_cluster_for_each(cluster, query_node, reports);
	for (unsigned i = 0; i < cluster->n; i++) {
		json_array_append_new(rows, node_row(&cluster->nodes[i], reports[i].status));
		reachable += reports[i].status != NULL;
		refused += c->context && cluster->nodes[i].error.code == ERR_PERM;
		if (!reports[i].status)
			fprintf(stderr, "quipuctl: %s\n", cluster->nodes[i].error.msg);
	}
	for (unsigned i = 0; i < cluster->n; i++) {
		merge_peer_view(rows, reports[i].nodes);
		ctl_merge_workers(workers, reports[i].workers);
		json_decref(reports[i].status);
		json_decref(reports[i].nodes);
		json_decref(reports[i].workers);
	}
	if (!reachable)
		return refused ? CTL_FAILED : CTL_UNREACHABLE;
	return reachable < cluster->n ? CTL_WARNINGS : CTL_OK;
}

static int show_cluster(struct ctl *c, bool with_nodes)
{
	json_t *rows = json_array(), *workers = json_array();
	int rv = collect(c, rows, workers);
	bool ok = rv == CTL_OK || rv == CTL_WARNINGS;

	if (c->json) {
		const char *error = rv == CTL_FAILED ? "forbidden" : "unreachable";

		ctl_print_json(json_pack("{s:b,s:s*,s:s*,s:O*,s:O}", "ok", ok, "error",
					 ok ? NULL : error, "detail",
					 ok ? NULL : c->cluster.nodes[0].error.msg, "nodes",
					 with_nodes ? rows : NULL, "workers", workers));
	} else if (ok) {
		if (with_nodes)
			print_nodes(rows);
		if (with_nodes && json_array_size(workers))
			putchar('\n');
		if (!with_nodes || json_array_size(workers))
			print_workers(workers);
	}
	json_decref(rows);
	json_decref(workers);
	return rv;
}

static int ctl_status(struct ctl *c)
{
	bool several_nodes = c->context ? !c->node_id : c->n_sockets > 1;

	return several_nodes ? show_cluster(c, true) : ctl_show_fields(c, "status", NULL);
}

static int ctl_stats(struct ctl *c)
{
	return ctl_show_fields(c, "stats", "stats");
}

static int ctl_workers(struct ctl *c)
{
	return show_cluster(c, false);
}

/* ---- Command line --------------------------------------------------------------------------- */

static const struct cli_command command_table[] = {
	{ "status", "", "Show the state of a cluster or a node", RUN_ON(CTL_ALL_NODES, ctl_status),
	  .description =
		  "With a context or several --data options, prints one row per node and "
		  "worker, and exits with status 4 if only some nodes respond. \"up\" is the "
		  "view of the other nodes.\n"
		  "For a single node, prints its readiness, shard and session counts, disk "
		  "usage and journal statistics.",
	  .example = "quipuctl status" },
	{ "workers", "", "List the connected gateway, push and media workers",
	  RUN_ON(CTL_ALL_NODES, ctl_workers),
	  .description = "A worker is a process without the log role. It should be connected to "
			 "every node.",
	  .example = "quipuctl workers" },
	{ "stats", "", "Show a node's metrics", RUN_ON(CTL_EACH_NODE, ctl_stats),
	  .description = "Metrics with variable labels are available only from /metrics.",
	  .example = "quipuctl stats --json" },
	{ 0 },
};

const struct ctl_module ctl_status_module = { .commands = command_table };
