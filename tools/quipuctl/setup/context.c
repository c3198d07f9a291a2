/* quipuctl context: saves and selects the clusters to administer remotely. */
#include "base/os/addr.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/common/context_store.h"
#include "tools/quipuctl/common/module.h"

#include <stdio.h>
#include <string.h>

static struct options {
	const char *gateway_ca, *ca, *cert, *key;
	struct cli_list gateways;
	bool no_discovery;
} opt;

static int report(const struct ctl *c, int rv, const struct err *e, const char *result)
{
	if (rv)
		return ctl_fail_locally(c, "context", e);
	if (c->json)
		return ctl_print_json(json_pack("{s:b,s:s}", "ok", 1, "context", c->args[0]));
	printf("%s %s\n", result, c->args[0]);
	return CTL_OK;
}

static int ctl_context_add(struct ctl *c)
{
	struct tls_files files = { .ca = opt.ca, .cert = opt.cert, .key = opt.key };
	struct admin_identity identity;
	struct addr address;
	struct err e;
	json_t *context;

	if (!opt.ca || !opt.cert || !opt.key)
		return cli_usage_error("--ca, --cert and --key are required");
	if (c->n_args - 1 > NODE_ID_MAX)
		return cli_usage_error("a context can have at most %d addresses", NODE_ID_MAX);
	for (int i = 1; i < c->n_args; i++)
		if (addr_parse(&address, c->args[i], &e))
			return cli_usage_error("invalid ADDRESS: %s", e.msg);
	if (admin_identity_load(&identity, &files, &e))
		return ctl_fail_locally(c, "context", &e);
	admin_identity_release(&identity);
	context = json_pack(
		"{s:o,s:b,s:s,s:s,s:s,s:o,s:s*}", "addresses",
		ctl_string_array((const char *const *)c->args + 1, (unsigned)c->n_args - 1),
		"discover", !opt.no_discovery, "ca", opt.ca, "cert", opt.cert, "key", opt.key,
		"gateways", ctl_string_array(opt.gateways.items, opt.gateways.n), "gateway_ca",
		opt.gateway_ca);
	return report(c, context_add(c->args[0], context, &e), &e, "added and selected context");
}

static int ctl_context_use(struct ctl *c)
{
	struct err e;

	return report(c, context_use(c->args[0], &e), &e, "selected context");
}

static int ctl_context_remove(struct ctl *c)
{
	struct err e;

	return report(c, context_remove(c->args[0], &e), &e, "removed context");
}

static void print_contexts(const json_t *all)
{
	const char *name;
	json_t *context, *address;
	struct table t;
	size_t i;

	table_init(&t, "current name certificate discover addresses");
	json_object_foreach(json_object_get(all, "contexts"), name, context) {
		struct buf list = BUF_INIT;

		json_array_foreach(json_object_get(context, "addresses"), i, address)
			if (json_is_string(address))
				buf_printf(&list, "%s%s", i ? " " : "", json_string_value(address));
		buf_u8(&list, 0);
		table_cell(&t, "%s", strcmp(name, ctl_string(all, "current")) ? "" : "*");
		table_cell(&t, "%s", name);
		table_cell(&t, "%s", ctl_string(context, "cert"));
		table_cell(&t, "%s",
			   json_is_true(json_object_get(context, "discover")) ? "yes" : "no");
		table_cell(&t, "%s", (const char *)list.data);
		buf_release(&list);
	}
	table_print(&t, stdout);
}

static int ctl_context_list(struct ctl *c)
{
	struct err e;
	json_t *all;

	if (context_load_all(&all, &e))
		return ctl_fail_locally(c, "context", &e);
	if (c->json)
		ctl_print_json(json_pack("{s:b,s:O?,s:O}", "ok", 1, "current",
					 json_object_get(all, "current"), "contexts",
					 json_object_get(all, "contexts")));
	else
		print_contexts(all);
	json_decref(all);
	return CTL_OK;
}

static const struct cli_option option_table[] = {
	{ "gateway-ca", 0, "FILE",
	  "CA certificate with which invited users verify the gateways (default: the system's).",
	  CLI_STRING(struct options, gateway_ca) },
	{ "ca", 0, "FILE", "Trust bundle of the cluster (required).",
	  CLI_STRING(struct options, ca), .id = "cluster-ca" },
	{ "cert", 0, "FILE", "An admin or viewer certificate (required).",
	  CLI_STRING(struct options, cert) },
	{ "key", 0, "FILE", "Private key for --cert (required).", CLI_STRING(struct options, key) },
	{ "no-discovery", 0, NULL,
	  "Use only the given addresses. Choose this if the nodes' own addresses are unreachable, "
	  "as with \"kubectl port-forward\".",
	  CLI_FLAG(struct options, no_discovery) },
	{ "gateway", 'g', "URL",
	  "Public address of the gateways, as wss://HOST:PORT, which \"quipuctl invite\" gives to "
	  "users. May be repeated.",
	  CLI_LIST(struct options, gateways, CTL_GATEWAYS_MAX), .id = "context-gateway" },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "context", "", "Save and select the clusters to administer remotely",
	  .description = "A context holds a cluster's addresses and the paths of your certificate "
			 "files. Contexts are stored in $XDG_CONFIG_HOME/quipu, by default "
			 "~/.config/quipu." },
	{ "context add", "NAME ADDRESS...", "Save a context and select it",
	  RUN_ON(CTL_NO_NODE, ctl_context_add),
	  .options = "cluster-ca cert key no-discovery context-gateway gateway-ca",
	  .description = "Each ADDRESS is the admin.listen address of a node, as HOST:PORT. The "
			 "other nodes are discovered through these.",
	  .example =
		  "quipuctl context add prod a:9082 --ca bundle.crt --cert me.crt --key me.key" },
	{ "context use", "NAME", "Select the context that commands use by default",
	  RUN_ON(CTL_NO_NODE, ctl_context_use), .example = "quipuctl context use prod" },
	{ "context list", "", "List the saved contexts", RUN_ON(CTL_NO_NODE, ctl_context_list),
	  .example = "quipuctl context list" },
	{ "context remove", "NAME", "Delete a saved context",
	  RUN_ON(CTL_NO_NODE, ctl_context_remove), .description = "The certificate files are kept.",
	  .example = "quipuctl context remove prod" },
	{ 0 },
};

const struct ctl_module ctl_context_module = { command_table, option_table, &opt };
