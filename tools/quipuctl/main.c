/* quipuctl, the administration tool. This file parses the command line and selects the nodes on
 * which a command runs. The commands are in the modules that modules.tbl lists. */
#include "base/alloc.h"
#include "base/buf.h"
#include "base/os/process.h"
#include "tools/quipuctl/common/module.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define REASON_MAX 500 /* bytes */

#define X(name, section) extern const struct ctl_module ctl_##name##_module;
#include "tools/quipuctl/modules.tbl"
#undef X

static int add_socket(void *settings, const char *path, struct err *e)
{
	struct ctl *c = settings;

	if (c->n_sockets == NODE_ID_MAX)
		return err_set(e, ERR_INVALID, "at most %d nodes can be given", NODE_ID_MAX);
	c->sockets[c->n_sockets++] = xstrdup(path);
	c->socket_given = true;
	return 0;
}

static int add_data_dir(void *settings, const char *dir, struct err *e)
{
	char *path = xasprintf("%s/admin.sock", dir);
	int rv = add_socket(settings, path, e);

	free(path);
	return rv;
}

static int set_reason(void *settings, const char *text, struct err *e)
{
	struct ctl *c = settings;
	json_t *valid_utf8 = strlen(text) <= REASON_MAX ? json_string(text) : NULL;

	if (!valid_utf8)
		return err_set(e, ERR_INVALID, "expected at most %d bytes of UTF-8", REASON_MAX);
	json_decref(valid_utf8);
	c->reason = text;
	return 0;
}

static const struct cli_option common_options[] = {
	{ "data", 'd', "DIR",
	  "Data directory of the node, which contains its admin socket (default: "
	  "$QUIPU_NODE_DATA or ./data).",
	  CLI_CUSTOM(add_data_dir), .global = true },
	{ "socket", 's', "PATH", "Connect to the admin socket at PATH.", CLI_CUSTOM(add_socket),
	  .global = true },
	{ "context", 0, "NAME",
	  "Saved context of a remote cluster (default: $QUIPU_CONTEXT or the current one).",
	  CLI_STRING(struct ctl, context_name), .global = true },
	{ "node", 0, "ID", "Use only this node of the context's cluster.",
	  CLI_NUMBER(struct ctl, node_id, 1, NODE_ID_MAX), .global = true },
	{ "json", 'j', NULL, "Print the result as one line of JSON.", CLI_FLAG(struct ctl, json),
	  .global = true },
	{ "reason", 0, "TEXT", "Reason for a change, which auditors can read in the message log.",
	  CLI_CUSTOM(set_reason), .global = true },
	{ "dry-run", 0, NULL, "Print the planned steps without changing anything.",
	  CLI_FLAG(struct ctl, dry_run) },
	{ "wait", 0, NULL,
	  "Show progress and wait until all replica moves and leadership transfers have "
	  "finished.",
	  CLI_FLAG(struct ctl, wait) },
};

static struct cli_program program = {
	.name = "quipuctl",
	.summary = "Administer a Quipu cluster, locally or over the network",
	.exit_status = "0 Success.\n"
		       "1 The request was rejected, or a file is invalid.\n"
		       "2 The command line is invalid.\n"
		       "3 The node is unreachable, or the connection was lost.\n"
		       "4 A check produced warnings.\n"
		       "5 A check found errors.",
};

static void add_module(struct buf *commands, struct buf *options, const struct ctl_module *module,
		       const char *section)
{
	for (const struct cli_command *c = module->commands; c->name; c++) {
		struct cli_command row = *c;

		row.section = c == module->commands ? section : NULL;
		buf_put(commands, &row, sizeof row);
	}
	for (const struct cli_option *o = module->options; o && o->name; o++) {
		struct cli_option row = *o;

		row.settings = module->settings;
		buf_put(options, &row, sizeof row);
	}
}

/* Concatenates the tables of all modules. The result lives until the process exits. */
static void assemble_program(void)
{
	struct buf commands = BUF_INIT, options = BUF_INIT;

	buf_put(&options, common_options, sizeof common_options);
#define X(name, section) add_module(&commands, &options, &ctl_##name##_module, section);
#include "tools/quipuctl/modules.tbl"
#undef X
	buf_put(&commands, &(struct cli_command){ 0 }, sizeof(struct cli_command));
	buf_put(&options, &(struct cli_option){ 0 }, sizeof(struct cli_option));
	program.commands = (void *)commands.data;
	program.options = (void *)options.data;
}

/* Runs a command on one node after another. Returns the highest exit status. */
static int run_on_each_node(struct ctl *c, ctl_handler *handler)
{
	struct admin_cluster *cluster = ctl_cluster(c);
	int worst = CTL_OK;

	for (unsigned i = 0; i < cluster->n && worst != CTL_USAGE; i++) {
		struct admin_node *node = c->target = &cluster->nodes[i];
		int rv;

		if (!c->json && i)
			putchar('\n');
		if (!c->json && node->id)
			printf("node %" PRIu64 " (%s):\n", node->id, node->address);
		fflush(stdout);
		ctl_label_json(node->id);
		rv = node->error.code ? ctl_fail_node(c, node) : handler(c);
		worst = rv > worst ? rv : worst;
	}
	return worst;
}

static int run_remotely(struct ctl *c, enum ctl_scope scope, ctl_handler *handler)
{
	if (c->node_id) {
		int rv = ctl_select_node(c, c->node_id);

		if (rv)
			return rv;
		admin_cluster_keep_only(&c->cluster, c->target);
		c->target = &c->cluster.nodes[0];
	} else if (scope == CTL_ONE_NODE) {
		return cli_usage_error("this command changes one node; select it with --node");
	} else if (scope == CTL_EACH_NODE) {
		return run_on_each_node(c, handler);
	} else {
		c->may_fail_over = scope == CTL_ANY_NODE;
	}
	return handler(c);
}

static int run_command(struct ctl *c, const struct cli_call *call)
{
	ctl_handler *handler = (ctl_handler *)call->command->handler;
	enum ctl_scope scope = call->command->tag;
	bool offline = scope == CTL_LOCAL_DISK || scope == CTL_LOCAL_DISKS;
	int rv;

	c->command = call->command->name;
	c->args = call->argv;
	c->n_args = call->argc;
	if (scope == CTL_NO_NODE)
		return handler(c);
	if (offline && (c->context_name || c->node_id))
		return cli_usage_error("this command works on a stopped node's data directory, so "
				       "run it on that node's machine, without a context");
	if (c->n_sockets > 1 && scope != CTL_ALL_NODES && scope != CTL_LOCAL_DISKS)
		return cli_usage_error("this command needs exactly one --data or --socket option");
	rv = ctl_select_cluster(c, !offline);
	if (rv)
		return rv;
	return c->context ? run_remotely(c, scope, handler) : handler(c);
}

int main(int argc, char **argv)
{
	struct ctl c = { 0 };
	struct cli_call call;
	int rv;

	process_init();
	assemble_program();
	call = cli_parse(&program, argc, argv, &c);
	rv = run_command(&c, &call);
	ctl_release_cluster(&c);
	for (unsigned i = 0; i < c.n_sockets; i++)
		free(c.sockets[i]);
	if (fflush(stdout) || ferror(stdout)) {
		perror("quipuctl: cannot write to standard output");
		return CTL_FAILED;
	}
	return rv;
}
