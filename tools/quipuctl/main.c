/* Entry point of quipuctl, the administration tool. Its commands are listed in commands.c. */
#include "base/os/process.h"
#include "tools/quipuctl/commands.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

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
	int rv;

	c->command = call->command->name;
	c->args = call->argv;
	c->n_args = call->argc;
	if (scope == CTL_NO_NODE)
		return handler(c);
	if (scope == CTL_LOCAL_DISK && (c->context_name || c->node_id))
		return cli_usage_error("this command works on a stopped node's data directory, so "
				       "run it on that node's machine, without a context");
	if (c->n_sockets > 1 && scope != CTL_ALL_NODES && handler != ctl_unsafe_recover)
		return cli_usage_error("this command needs exactly one --data or --socket option");
	rv = ctl_select_cluster(c, scope != CTL_LOCAL_DISK);
	if (rv)
		return rv;
	return c->context ? run_remotely(c, scope, handler) : handler(c);
}

int main(int argc, char **argv)
{
	struct ctl c = { .home = "./people", .dir = "./ca", .rate_mib = 64 };
	struct cli_call call;
	int rv;

	process_init();
	call = cli_parse(&ctl_program, argc, argv, &c);
	rv = run_command(&c, &call);
	admin_cluster_release(&c.cluster);
	json_decref(c.context);
	for (unsigned i = 0; i < c.n_sockets; i++)
		free(c.sockets[i]);
	if (fflush(stdout) || ferror(stdout)) {
		perror("quipuctl: cannot write to standard output");
		return CTL_FAILED;
	}
	return rv;
}
