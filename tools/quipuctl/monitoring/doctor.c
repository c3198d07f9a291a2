/* quipuctl doctor: collects the state of the given nodes, runs the checks, and prints each
 * finding with an explanation and a remedy. */
#include "base/alloc.h"
#include "base/clock.h"
#include "tools/quipuctl/common/module.h"
#include "tools/quipuctl/monitoring/doctor.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const struct {
	const char *name, *meaning, *action;
} checks[] = {
#define X(id, name, meaning, action) { name, meaning, action },
#include "tools/quipuctl/monitoring/doctor.tbl"
#undef X
};

#define RESPONSE_TIMEOUT_MS 5000

static const char *const severity_names[] = { "ok", "warning", "error" };

void doctor_report(struct doctor *d, enum doctor_check check, enum doctor_severity severity,
		   const char *location, const char *fmt, ...)
{
	char detail[512];
	json_t *o;
	va_list ap;

	va_start(ap, fmt);
	vsnprintf(detail, sizeof detail, fmt, ap);
	va_end(ap);
	o = json_pack("{s:s,s:s,s:s,s:s,s:s,s:s}", "id", checks[check].name, "severity",
		      severity_names[severity], "location", location, "detail", detail, "meaning",
		      checks[check].meaning, "action", checks[check].action);
	if (!o) /* the location or the detail is not valid UTF-8 */
		o = json_pack("{s:s,s:s,s:s,s:s,s:s,s:s}", "id", checks[check].name, "severity",
			      severity_names[severity], "location", "?", "detail", "?", "meaning",
			      checks[check].meaning, "action", checks[check].action);
	json_array_append_new(d->findings, o);
	if (severity > d->worst)
		d->worst = severity;
}

const json_t *doctor_field(const json_t *o, const char *outer, const char *name)
{
	return json_object_get(json_object_get(o, outer), name);
}

uint64_t doctor_uint(const json_t *o, const char *outer, const char *name)
{
	return (uint64_t)json_integer_value(doctor_field(o, outer, name));
}

uint64_t doctor_uint_setting(const struct doctor_node *nd, const char *name)
{
	return doctor_uint(nd->config, "config", name);
}

const char *doctor_text_setting(const struct doctor_node *nd, const char *name)
{
	const char *s = json_string_value(doctor_field(nd->config, "config", name));

	return s ? s : "";
}

const char *doctor_id_name(uint64_t id, char out[24])
{
	snprintf(out, 24, "node %" PRIu64, id);
	return out;
}

const char *doctor_node_name(const struct doctor_node *nd, char out[24])
{
	return doctor_id_name(ctl_uint(nd->status, "id"), out);
}

bool doctor_has_role(const struct doctor_node *nd, const char *role)
{
	return strstr(ctl_string(nd->status, "roles"), role);
}

/* ---- Collecting node state --------------------------------------------------------------- */

/* Stores a connection error without its leading address, which the finding shows anyway. */
static void mark_unreachable(struct doctor_node *nd, const struct err *e)
{
	size_t n = strlen(nd->address);
	bool has_path = strncmp(e->msg, nd->address, n) == 0 && e->msg[n] == ':';

	snprintf(nd->error, sizeof nd->error, "%.250s", has_path ? e->msg + n + 2 : e->msg);
}

/* Takes ownership of `request`. Sends nothing if the node is already marked unreachable. */
static bool send_request(struct admin_node *a, struct doctor_node *nd, json_t *request,
			 json_t **response)
{
	char name[ADMIN_NAME_MAX];
	struct err e = { 0 };

	if (nd->error[0]) {
		json_decref(request);
		return false;
	}
	if (!admin_node_call(a, request, response, name, &e))
		return true;
	/* An error response shows that the node is reachable. */
	if (!name[0])
		mark_unreachable(nd, &e);
	return false;
}

static bool fetch_state(struct admin_node *a, struct doctor_node *nd, const char *command,
			json_t **response)
{
	return send_request(a, nd, ctl_request(command), response);
}

/* Sends a command whose failure or timeout does not mark the node unreachable. */
static void fetch_optional_state(struct admin_node *a, struct doctor_node *nd, const char *command,
				 json_t **response)
{
	char name[ADMIN_NAME_MAX];
	struct err e = { 0 };

	if (!nd->error[0])
		admin_node_call(a, ctl_request(command), response, name, &e);
}

static void collect_node(struct admin_node *a, unsigned i, void *arg)
{
	struct doctor *d = arg;
	struct doctor_node *nd = &d->node[i];
	uint64_t before, after;
	json_t *certs;

	nd->address = a->address;
	if (a->error.code || admin_node_connect(a, &a->error)) {
		mark_unreachable(nd, &a->error);
		return;
	}
	a->timeout_ms = RESPONSE_TIMEOUT_MS;
	before = clock_wall_ms(&clock_real);
	if (fetch_state(a, nd, "status", &nd->status)) {
		after = clock_wall_ms(&clock_real);
		/* A slow round trip makes the skew estimate too imprecise. */
		if (ctl_uint(nd->status, "now_ms") && after - before < 200)
			nd->skew_ms = (int64_t)ctl_uint(nd->status, "now_ms") -
				      (int64_t)(before + (after - before) / 2);
	}
	fetch_state(a, nd, "nodes", &nd->nodes);
	fetch_state(a, nd, "shards", &nd->shards);
	fetch_state(a, nd, "stats", &nd->stats);
	fetch_state(a, nd, "config", &nd->config);
	certs = ctl_request("certs");
	if (d->node_gateways && ctl_locate_gateway(a, nd->status, &nd->gateway))
		json_object_set_new(certs, "host", json_string(nd->gateway.host));
	send_request(a, nd, certs, &nd->certs);
	fetch_state(a, nd, "workers", &nd->workers);
	/* The "status" field keeps this request from starting a scrub. */
	send_request(a, nd, json_pack("{s:s,s:b}", "command", "scrub", "status", 1), &nd->scrub);
	/* These commands query many shards, so they can time out when a shard has no leader. A
	 * separate check reports that. */
	if (nd->status && json_is_true(json_object_get(nd->status, "ready"))) {
		fetch_optional_state(a, nd, "push-status", &nd->push);
		fetch_optional_state(a, nd, "media", &nd->media);
		fetch_optional_state(a, nd, "audit-status", &nd->audit);
	}
}

/* Asks only one node, because it polls all the others. A node that is not ready may be cut off. */
static void collect_node_list(struct doctor *d, struct admin_cluster *cluster)
{
	for (unsigned i = 0; i < d->n && !d->node_list; i++)
		if (json_is_true(json_object_get(d->node[i].status, "ready")))
			fetch_optional_state(&cluster->nodes[i], &d->node[i], "node-list",
					     &d->node_list);
}

static void release_node(struct doctor_node *nd)
{
	json_decref(nd->status);
	json_decref(nd->nodes);
	json_decref(nd->shards);
	json_decref(nd->stats);
	json_decref(nd->config);
	json_decref(nd->certs);
	json_decref(nd->scrub);
	json_decref(nd->push);
	json_decref(nd->media);
	json_decref(nd->audit);
	json_decref(nd->workers);
}

/* ---- Output ------------------------------------------------------------------------------ */

static void print_findings(const struct doctor *d)
{
	const char *last = "";
	json_t *f;
	size_t i;

	doctor_print_racks(d);
	json_array_foreach(d->findings, i, f) {
		printf("%s  %s  %s: %s\n", ctl_string(f, "severity"), ctl_string(f, "id"),
		       ctl_string(f, "location"), ctl_string(f, "detail"));
		/* Print the explanation once for consecutive findings of the same check. */
		if (strcmp(last, ctl_string(f, "id")) != 0)
			printf("    meaning: %s\n    action:  %s\n", ctl_string(f, "meaning"),
			       ctl_string(f, "action"));
		last = ctl_string(f, "id");
	}
	printf("%s%zu finding%s, %u node%s queried, %d checks\n", i ? "\n" : "", i,
	       i == 1 ? "" : "s", d->n, d->n == 1 ? "" : "s", DOCTOR_CHECKS);
}

/* Sorts by descending severity. The sort is stable. */
static void sort_findings(struct doctor *d)
{
	json_t *sorted = json_array(), *f;
	int g;
	size_t i;

	for (g = DOCTOR_ERROR; g >= 0; g--)
		json_array_foreach(d->findings, i, f)
			if (strcmp(ctl_string(f, "severity"), severity_names[g]) == 0)
				json_array_append(sorted, f);
	json_decref(d->findings);
	d->findings = sorted;
}

static int ctl_doctor(struct ctl *c)
{
	static const int status[] = { CTL_OK, CTL_WARNINGS, CTL_ERRORS };
	struct doctor *d;
	unsigned i;
	int rv;

	d = xcalloc(1, sizeof *d);
	d->findings = json_array();
	d->n = ctl_cluster(c)->n;
	d->remote = c->context != NULL;
	d->node_gateways = c->context && ctl_uses_node_gateways(c);
	admin_cluster_for_each(ctl_cluster(c), collect_node, d);
	collect_node_list(d, ctl_cluster(c));
	doctor_run_checks(d);
	sort_findings(d);
	rv = status[d->worst];
	if (c->json)
		ctl_print_json(json_pack("{s:b,s:s,s:i,s:O,s:O*}", "ok", 1, "worst",
					 severity_names[d->worst], "queried", (int)d->n, "findings",
					 d->findings, "racks",
					 json_object_get(d->node_list, "racks")));
	else
		print_findings(d);
	for (i = 0; i < d->n; i++)
		release_node(&d->node[i]);
	json_decref(d->findings);
	json_decref(d->node_list);
	free(d);
	return rv;
}

/* ---- Command line --------------------------------------------------------------------------- */

static const struct cli_command command_table[] = {
	{ "doctor", "", "Diagnose problems and suggest remedies", RUN_ON(CTL_ALL_NODES, ctl_doctor),
	  .description = "Checks connectivity, quorum, replicas, disks, clocks, certificates "
			 "and settings, and shows what the loss of each rack would stop. It "
			 "changes nothing. Checks all nodes of a context, or those "
			 "given with --data. Exits with status 4 if there are warnings, or 5 if "
			 "there are errors.",
	  .example = "quipuctl doctor --data node1 --data node2 --data node3" },
	{ 0 },
};

const struct ctl_module ctl_doctor_module = { .commands = command_table };
