/* quipuctl cert: revokes the certificates of workers, administrators and viewers. */
#include "base/cluster/cert_name.h"
#include "base/cluster/role.h"
#include "base/timestamp.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/common/module.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

static void show_revoked(const json_t *response)
{
	char since[TIMESTAMP_SIZE];
	struct table t;
	json_t *cert;
	size_t i;

	table_init(&t, "certificate revoked");
	json_array_foreach(json_object_get(response, "revoked"), i, cert) {
		table_cell(&t, "%s", ctl_string(cert, "name"));
		table_cell(&t, "%s", timestamp_format(since, ctl_uint(cert, "since_ms")));
	}
	table_print(&t, stdout);
}

static int change_list(struct ctl *c, const char *command)
{
	json_t *request = ctl_request(command);

	json_object_set_new(request, "name", json_string(c->args[0]));
	return ctl_show(c, request, show_revoked);
}

static bool is_connected(struct ctl *c, const char *certificate)
{
	char name[ADMIN_NAME_MAX];
	struct err e = { 0 };
	json_t *response, *worker;
	bool found = false;
	size_t i;

	if (ctl_try_call(c, ctl_request("workers"), &response, name, &e))
		return false;
	json_array_foreach(json_object_get(response, "workers"), i, worker)
		found |= strcasecmp(ctl_string(worker, "certificate"), certificate) == 0;
	json_decref(response);
	return found;
}

static int ctl_cert_revoke(struct ctl *c)
{
	bool is_worker = strncmp(c->args[0], "worker-", 7) == 0;
	bool connected = is_worker && is_connected(c, c->args[0]);
	int rv = change_list(c, "cert-revoke");
	struct cert_name name;

	if (!rv && cert_name_parse(&name, c->args[0]) && (name.roles & ROLE_GATEWAY))
		fputs("quipuctl: a gateway also has token.key, with which it can still act as any "
		      "account; if its host was compromised, replace that key (see \"quipuctl help "
		      "token-keys\")\n",
		      stderr);
	if (!rv && !connected)
		fprintf(stderr,
			"quipuctl: %s; compare the name with \"quipuctl ca show\" and \"quipuctl "
			"workers\", because a mistyped one revokes nothing\n",
			is_worker ? "no worker with this certificate was connected to the node" :
				    "the cluster does not know which certificates were issued");
	return rv;
}

static int ctl_cert_reinstate(struct ctl *c)
{
	return change_list(c, "cert-reinstate");
}

static int ctl_cert_revoked(struct ctl *c)
{
	return ctl_show(c, ctl_request("cert-revoked"), show_revoked);
}

static const struct cli_command command_table[] = {
	{ "cert", "", "Revoke the certificates of workers and operators", .handler = NULL },
	{ "cert revoke", "NAME", "Revoke a certificate on all nodes", RUN(ctl_cert_revoke),
	  .description = "NAME is the full name of a worker, admin or viewer certificate, as "
			 "\"quipuctl ca show\" and \"quipuctl workers\" print it. Its connections "
			 "close within a second. Give the replacement another name.",
	  .example = "quipuctl cert revoke admin-alice.prod.quipu\n"
		     "quipuctl cert revoke worker-edge.gateway.prod.quipu" },
	{ "cert reinstate", "NAME", "Accept a revoked certificate again", RUN(ctl_cert_reinstate),
	  .description = "Use this to undo a mistake, or to remove a certificate that has expired "
			 "from the list.",
	  .example = "quipuctl cert reinstate admin-alice.prod.quipu" },
	{ "cert revoked", "", "List the revoked certificates", RUN(ctl_cert_revoked),
	  .example = "quipuctl cert revoked" },
	{ 0 },
};

const struct ctl_module ctl_cert_module = { .commands = command_table };
