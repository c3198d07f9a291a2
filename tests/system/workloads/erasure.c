/* The operator erases an account, to which the other users keep writing. */
#include "tests/system/world.h"

#include <string.h>

static void step(void)
{
	static bool done;
	struct user *u = done ? NULL : account_pick_expendable();

	if (!u)
		return;
	u->busy = false;
	done = true;
	account_erase_user(u);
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
