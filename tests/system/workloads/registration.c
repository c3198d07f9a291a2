/* New users register during the faults, and find the others by their phone numbers. */
#include "tests/system/world.h"

#define NEW_USERS_MAX 2

static void step(void)
{
	static unsigned n_new;
	struct user *u = n_new < NEW_USERS_MAX ? user_new() : NULL, *other;
	const char *number;
	uint64_t found;

	if (!u)
		return;
	n_new++;
	account_register(device_new(u));
	count("registrations");
	other = random_user(u);
	number = other->number;
	if (!other->unknown_to_server && !AWAIT(u->primary, quipu_find, &number, 1, &found) &&
	    found != other->id && !other->erased && !other->busy && !other->unknown_to_server)
		violation("%s finds the wrong account for a phone number", u->primary->name);
}

const struct workload registration_workload = {
	.name = "registration",
	.percent = 30,
	.step = step,
	.pause_us = 5 * SECONDS,
};
