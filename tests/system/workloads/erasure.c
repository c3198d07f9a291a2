/* The operator erases an account, to which the other users keep writing. */
#include "tests/system/world.h"
#include "services/command.h"
#include "tests/lib/operation.h"

#include <string.h>

static void step(void)
{
	static bool done;
	struct user *u = done ? NULL : account_pick_expendable();
	struct cmd erase;
	int status;

	if (!u)
		return;
	u->busy = false;
	done = u->erased = true;
	count("accounts erased");
	FOR_DEVICES(d)
		if (d->user == u)
			device_retire(d);
	erase = OP_CMD(account_erase, u->id);
	status = server_command(u->id, &erase);
	if (status != ST_OK && status != ST_EXISTS)
		violation("cannot erase the account of %s", u->primary->name);
}

static bool explains(const struct message *m)
{
	return m->to && m->to->erased &&
	       (!strcmp(m->problem, "unknown-recipient") || !strcmp(m->problem, "no-keys"));
}

const struct workload erasure_workload = {
	.name = "erasure",
	.percent = 20,
	.step = step,
	.pause_us = 6 * SECONDS,
	.explains = explains,
};
