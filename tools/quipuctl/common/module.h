/* A module is a file of quipuctl that implements related commands. It declares them, with their
 * help texts and options, in a struct ctl_module, which modules.tbl lists. node/clock.c is a short
 * example. */
#ifndef QUIPU_TOOLS_QUIPUCTL_COMMON_MODULE_H
#define QUIPU_TOOLS_QUIPUCTL_COMMON_MODULE_H

#include "tools/quipuctl/common/ctl.h"

/* Both tables end with a zeroed row. Option IDs must be unique among all modules. */
struct ctl_module {
	const struct cli_command *commands;
	const struct cli_option *options; /* NULL if the module has none */
	void *settings; /* receives the values of `options`, and holds their defaults */
};

/* Runs a command, prints its result or error, and returns the exit status. The parser has already
 * checked the number of arguments in c->args against the command's synopsis. */
typedef int ctl_handler(struct ctl *c);

/* The nodes that a command uses when it runs with a context. It is the tag of the command's row. */
enum ctl_scope {
	CTL_ANY_NODE,	 /* any reachable node, because the request concerns the whole cluster */
	CTL_ONE_NODE,	 /* the node that --node names */
	CTL_EACH_NODE,	 /* the handler runs once per node */
	CTL_ALL_NODES,	 /* the handler calls ctl_cluster(); several sockets are accepted too */
	CTL_LOCAL_DISK,	 /* none, because the command opens a data directory */
	CTL_LOCAL_DISKS, /* the same, but --data may be repeated */
	CTL_NO_NODE,
};

/* The handler in a row of `commands`. RUN() implies CTL_ANY_NODE. */
#define RUN(fn) CLI_HANDLER(ctl_handler *, fn)
#define RUN_ON(scope, fn) RUN(fn), .tag = (scope)

/* Definitions of the common arguments, which the help of each command repeats. */
#define ABOUT_NODE "NODE is a node ID: the node.id setting of that node."
#define ABOUT_ACCOUNT                                                                              \
	"ACCOUNT is an account ID of 16 hexadecimal digits, or the phone number that the account " \
	"has now, such as +12025550142."
#define ABOUT_DEVICE "DEVICE is a device number listed by \"quipuctl account show\"."

#endif
