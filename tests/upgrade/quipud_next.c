/* Turns quipud into quipud-next, which runs the state machine of tests/lib/next_version.h. The
 * linker's option --wrap redirects the calls of node_open(). */
#include "consensus/node.h"
#include "tests/lib/next_version.h"

typeof(node_open) real_node_open __asm__("__real_node_open");
typeof(node_open) open_next_version __asm__("__wrap_node_open");

int open_next_version(struct node **out, const struct node_config *cfg, const struct node_env *env,
		      struct err *e)
{
	struct node_env next = *env;

	next.fsm = next_version_fsm();
	return real_node_open(out, cfg, &next, e);
}
