/* Admin commands that revoke certificates. The list is part of the node table. */
#include "base/cluster/cert_name.h"
#include "consensus/cluster/node_table.h"
#include "gateway/admin/cluster/placement.h"
#include "gateway/admin/commands.h"

#include <stdio.h>
#include <string.h>

void admin_cert_revoked(struct admin_req *r)
{
	const struct node_table *table = node_table_get(r->env->node);
	json_t *list = json_array();

	for (unsigned i = 0; i < table->n_revoked; i++)
		json_array_append_new(list, json_pack("{s:s,s:I}", "name", table->revoked[i].name,
						      "since_ms",
						      (json_int_t)table->revoked[i].since_ms));
	admin_ok(r, json_pack("{s:o}", "revoked", list));
}

static void on_list_changed(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	bool retried = c->outcome_unknown;

	if (!admin_finish_call(r, err, res))
		return;
	if (res->status == FSM_WRONG_STATE)
		admin_fail(r, "unavailable",
			   "the cluster's node table has not been created yet; retry");
	else if (res->status == FSM_HELD)
		admin_fail(r, "rejected",
			   "cannot revoke more than %d certificates; reinstate expired ones first",
			   REVOKED_CERTS_MAX);
	else if (res->status == FSM_NOT_FOUND && !retried)
		admin_fail(r, "not-found", "the certificate is not revoked");
	else /* This node enforces the change before it responds, and announces it to the others. */
		admin_read_node_table(r, admin_cert_revoked);
}

static void change_list(struct admin_req *r, bool reinstate)
{
	const char *text = json_string_value(json_object_get(r->in, "name"));
	const char *cluster = r->env->conf->node.cluster;
	struct system_cmd cmd = { SYSTEM_CMD_REVOKE, .revoke.reinstate = reinstate };
	struct cert_name name;
	struct router_call *c;

	if (!text || !cert_name_parse(&name, text)) {
		admin_fail(
			r, "bad-request",
			"expected the full name of a certificate, such as admin-NAME.%s.quipu or "
			"worker-NAME.ROLES.%s.quipu",
			cluster, cluster);
		return;
	}
	if (strcmp(name.cluster, cluster) != 0) {
		admin_fail(r, "bad-request",
			   "the name is for the cluster \"%s\", but this cluster is \"%s\"",
			   name.cluster, cluster);
		return;
	}
	if (name.kind == CERT_NODE) {
		admin_fail(
			r, "bad-request",
			"cannot revoke a node's certificate: remove the node, and rotate the CA");
		return;
	}
	snprintf(cmd.revoke.name, sizeof cmd.revoke.name, "%s", text);
	c = admin_new_call(r, on_list_changed);
	if (c)
		router_propose_system(c, 0, &cmd);
}

void admin_cert_revoke(struct admin_req *r)
{
	change_list(r, false);
}

void admin_cert_reinstate(struct admin_req *r)
{
	change_list(r, true);
}
