/* Finds the command that an admin request names, and checks that the client's role may run it. */
#include "gateway/admin/commands.h"
#include "gateway/admin/operator_log.h"

#include <string.h>

static const struct admin_command commands[] = {
#define COMMAND(name, handler, ...) { name, .run = handler, __VA_ARGS__ },
#include "gateway/admin/commands.tbl"
#undef COMMAND
};

static bool is_permitted(const struct admin_req *r, const struct admin_command *command)
{
	return r->actor->role != ADMIN_ROLE_VIEWER || command->viewer ||
	       (command->viewer_flag && json_is_true(json_object_get(r->in, command->viewer_flag)));
}

void admin_dispatch(struct admin_req *r)
{
	const char *name = json_string_value(json_object_get(r->in, "command"));
	unsigned i;

	if (!name) {
		admin_fail(r, "bad-request", "the request has no \"command\" field");
		return;
	}
	for (i = 0; i < sizeof commands / sizeof commands[0]; i++) {
		if (strcmp(name, commands[i].name) == 0) {
			if (!is_permitted(r, &commands[i])) {
				admin_fail(r, "forbidden",
					   "cannot run \"%s\": %s is a read-only certificate", name,
					   r->actor->name);
				return;
			}
			r->command = &commands[i];
			if (r->command->prepare)
				r->command->prepare(r);
			operator_log_run(r);
			return;
		}
	}
	admin_fail(r, "bad-request", "unknown command");
}
