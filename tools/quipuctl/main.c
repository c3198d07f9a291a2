/* Entry point of quipuctl, the administration tool. Its commands are listed in commands.c. */
#include "base/alloc.h"
#include "base/os/stdfd.h"
#include "tools/quipuctl/commands.h"

#include <stdio.h>
#include <stdlib.h>

static bool accepts_several_nodes(ctl_handler *handler)
{
	return handler == ctl_doctor || handler == ctl_top || handler == ctl_backup ||
	       handler == ctl_backup_verify || handler == ctl_unsafe_recover;
}

static int run_command(struct ctl *c, const struct cli_call *call)
{
	ctl_handler *handler = (ctl_handler *)call->command->handler;
	const char *data = getenv("QUIPU_NODE_DATA");

	if (c->n_sockets > 1 && !accepts_several_nodes(handler))
		return cli_usage_error("this command needs exactly one --data or --socket option");
	if (!c->n_sockets)
		c->sockets[c->n_sockets++] = xasprintf("%s/admin.sock",
						       data && *data ? data : "./data");
	c->socket = c->sockets[0];
	c->command = call->command->name;
	c->args = call->argv;
	c->n_args = call->argc;
	return handler(c);
}

int main(int argc, char **argv)
{
	struct ctl c = { .home = "./people", .dir = "./ca", .rate_mib = 64 };
	struct cli_call call;
	int rv;

	stdfd_reserve();
	call = cli_parse(&ctl_program, argc, argv, &c);
	rv = run_command(&c, &call);
	admin_client_free(c.admin);
	for (unsigned i = 0; i < c.n_sockets; i++)
		free(c.sockets[i]);
	if (fflush(stdout) || ferror(stdout)) {
		perror("quipuctl: cannot write to standard output");
		return CTL_FAILED;
	}
	return rv;
}
