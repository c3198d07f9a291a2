/* Selects the nodes that a quipuctl command talks to. In order of precedence, these are the sockets
 * given with --data or --socket, the context in --context or $QUIPU_CONTEXT, the socket in
 * $QUIPU_NODE_DATA, and then either the current context or the socket in ./data. */
#include "base/alloc.h"
#include "tools/quipuctl/common/context_store.h"
#include "tools/quipuctl/common/ctl.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const char *nonempty_env(const char *name)
{
	const char *value = getenv(name);

	return value && *value ? value : NULL;
}

static int use_context(struct ctl *c, struct err *e)
{
	struct tls_files files = { .ca = ctl_string(c->context, "ca"),
				   .cert = ctl_string(c->context, "cert"),
				   .key = ctl_string(c->context, "key") };
	json_t *address;
	size_t i;

	if (admin_identity_load(&c->cluster.identity, &files, e))
		return err_wrap(e, "cannot use the context");
	json_array_foreach(json_object_get(c->context, "addresses"), i, address)
		if (json_is_string(address))
			admin_cluster_add(&c->cluster, json_string_value(address));
	return c->cluster.n ? 0 : err_set(e, ERR_CONFIG, "the context has no addresses");
}

int ctl_select_cluster(struct ctl *c, bool use_contexts)
{
	const char *name = c->context_name ? c->context_name : nonempty_env("QUIPU_CONTEXT");
	const char *data = nonempty_env("QUIPU_NODE_DATA");
	struct err e;

	if (c->n_sockets && c->context_name)
		return cli_usage_error("--context cannot be combined with --data or --socket");
	if (use_contexts && !c->n_sockets && (name || !data) &&
	    (context_load(&c->context, name, &e) || (c->context && use_context(c, &e))))
		return ctl_fail_locally(c, "context", &e);
	/* A command that is meant for a development node must never reach a production cluster. */
	if (c->context && !name && access("data/node.meta", F_OK) == 0)
		return cli_usage_error("a context is selected, but ./data is also a node's data "
				       "directory; choose one with --context NAME or --data data");
	if (c->context)
		return CTL_OK;
	if (c->node_id)
		return cli_usage_error("--node needs a context; see quipuctl context add");
	c->default_socket = use_contexts && !c->n_sockets && !data;
	if (!c->n_sockets)
		c->sockets[c->n_sockets++] = xasprintf("%s/admin.sock", data ? data : "./data");
	for (unsigned i = 0; i < c->n_sockets; i++)
		admin_cluster_add(&c->cluster, c->sockets[i]);
	c->target = &c->cluster.nodes[0];
	return CTL_OK;
}

static bool may_discover(const struct ctl *c)
{
	return json_is_true(json_object_get(c->context, "discover"));
}

/* Replaces the context's addresses only with a complete set that works from this machine. */
static void save_addresses(struct ctl *c)
{
	json_t *addresses;
	struct err e;

	for (unsigned i = 0; i < c->cluster.n; i++)
		if (c->cluster.nodes[i].error.code)
			return;
	addresses = json_array();
	for (unsigned i = 0; i < c->cluster.n; i++)
		json_array_append_new(addresses, json_string(c->cluster.nodes[i].address));
	if (context_set_addresses(c->context, addresses, &e))
		fprintf(stderr, "quipuctl: warning: %s\n", e.msg);
	else
		fputs("quipuctl: the context had an obsolete address, and now lists the present "
		      "nodes\n",
		      stderr);
}

struct admin_cluster *ctl_cluster(struct ctl *c)
{
	if (c->context && !c->discovered) {
		if (admin_cluster_discover(&c->cluster, may_discover(c)) && may_discover(c))
			save_addresses(c);
		c->discovered = true;
		c->target = NULL;
	}
	return &c->cluster;
}

void ctl_release_cluster(struct ctl *c)
{
	/* An obsolete first address would delay every later command. */
	if (may_discover(c) && !c->discovered && c->target && c->cluster.nodes[0].error.code) {
		/* Discovery skips a node that is connected. */
		admin_client_free(c->target->client);
		c->target->client = NULL;
		ctl_cluster(c);
	}
	admin_cluster_release(&c->cluster);
	json_decref(c->context);
}

int ctl_fail_node(const struct ctl *c, const struct admin_node *node)
{
	return ctl_fail(c, node->error.code, node->error.code == ERR_PERM ? "forbidden" : "",
			&node->error);
}

int ctl_select_node(struct ctl *c, uint64_t id)
{
	struct admin_cluster *cluster = ctl_cluster(c);
	const struct admin_node *unknown = NULL;
	struct err e;

	for (struct admin_node *node = cluster->nodes; node < cluster->nodes + cluster->n; node++) {
		if (node->id == id) {
			c->target = node;
			c->may_fail_over = false;
			return node->error.code ? ctl_fail_node(c, node) : CTL_OK;
		}
		if (!node->id)
			unknown = node;
	}
	if (unknown)
		return ctl_fail_node(c, unknown); /* it may be the requested node */
	err_set(&e, ERR_NOT_FOUND,
		"node %" PRIu64 " is not a member of the cluster, or the context lacks its address",
		id);
	return ctl_fail_locally(c, "not-found", &e);
}

bool ctl_uses_node_gateways(const struct ctl *c)
{
	return !json_array_size(json_object_get(c->context, "gateways")) ||
	       json_is_true(json_object_get(c->context, "node_gateways"));
}

bool ctl_locate_gateway(const struct admin_node *node, const json_t *status, struct addr *out)
{
	struct addr admin;

	if (!strstr(ctl_string(status, "roles"), "gateway") ||
	    addr_parse(out, ctl_string(status, "listen"), NULL))
		return false;
	if (node->identity && (!strcmp(out->host, "0.0.0.0") || !strcmp(out->host, "::")) &&
	    !addr_parse(&admin, node->address, NULL))
		memcpy(out->host, admin.host, sizeof out->host);
	return true;
}

/* Tries the known addresses in turn. A node that is not ready is chosen only if none is ready,
 * because it may be cut off from the others. */
static int try_known_nodes(struct ctl *c, char name[ADMIN_NAME_MAX], struct err *e)
{
	int rv = err_set(e, ERR_UNAVAILABLE, "the context has no addresses");
	bool ready = false;

	for (unsigned i = 0; !ready && i < c->cluster.n; i++) {
		struct admin_node *node = &c->cluster.nodes[i];
		char failure_name[ADMIN_NAME_MAX];
		struct err failure = { 0 };
		json_t *status;

		node->timeout_ms = ADMIN_CONNECT_TIMEOUT_MS;
		if (!admin_node_call(node, ctl_request("status"), &status, failure_name,
				     &failure)) {
			ready = json_is_true(json_object_get(status, "ready"));
			if (ready || !c->target)
				c->target = node;
			json_decref(status);
		} else if (i == 0 || *failure_name || failure.code == ERR_TLS) {
			/* A refusal explains more than an unreachable address does. */
			memcpy(name, failure_name, ADMIN_NAME_MAX);
			*e = failure;
			rv = failure.code;
		}
		/* Discovery need not wait for this address again. */
		if (!c->discovered && !*failure_name)
			node->error = node->client ? (struct err){ 0 } : failure;
		node->timeout_ms = 0;
	}
	return c->target ? 0 : rv;
}

int ctl_try_call(struct ctl *c, json_t *request, json_t **response, char name[ADMIN_NAME_MAX],
		 struct err *e)
{
	int rv;

	name[0] = 0;
	/* This request has not been sent yet, so it is safe to send it elsewhere. */
	if (c->may_fail_over && c->target && admin_node_connect(c->target, e))
		c->target = NULL;
	rv = c->target ? 0 : try_known_nodes(c, name, e);
	if (rv) {
		json_decref(request);
		return rv;
	}
	rv = admin_node_call(c->target, ctl_add_claims(c, request), response, name, e);
	c->reached |= !rv;
	return rv;
}
