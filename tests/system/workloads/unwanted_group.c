/* A stranger adds every user to a group, and keeps renaming it. No user accepts the invitation, so
 * the stranger must never learn a profile, whichever devices the users link meanwhile. */
#include "tests/system/world.h"

static struct device *stranger;
static uint64_t group;

static void setup(void)
{
	uint64_t ids[USERS_MAX];
	size_t n = 0;

	stranger = account_new_scripted(true);
	FOR_USERS(u)
		if (u->id && !u->scripted)
			ids[n++] = u->id;
	if (AWAIT(stranger, quipu_group_create, "unwanted", NULL, ids, n, &group))
		group = 0;
}

static void step(void)
{
	if (group && !AWAIT(stranger, quipu_group_set_info, group, "still unwanted", NULL, NULL))
		count("unwanted groups renamed");
}

static void check(void)
{
	struct quipu_group *view = NULL;
	struct quipu_profile *profile;

	if (!device_is_up(stranger))
		return;
	quipu_get_group(stranger->q, group, &view, NULL); /* looks for the members' profiles */
	quipu_free(view);
	FOR_USERS(u)
		if (!u->scripted && !(u->accepted & BIT(stranger->user)) &&
		    !quipu_get_profile(stranger->q, u->id, &profile, NULL))
			violation("%s has read the profile of %c by adding it to a group",
				  stranger->name, 'a' + u->index);
}

const struct workload unwanted_group_workload = {
	.name = "unwanted_group",
	.percent = 20,
	.setup = setup,
	.step = step,
	.pause_us = 10 * SECONDS,
	.check = check,
};
