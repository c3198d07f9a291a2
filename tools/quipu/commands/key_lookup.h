/* Device list lookup for the commands that display keys: safety, devices and monitor. */
#ifndef QUIPU_TOOLS_QUIPU_COMMANDS_KEY_LOOKUP_H
#define QUIPU_TOOLS_QUIPU_COMMANDS_KEY_LOOKUP_H

#include "tools/quipu/app.h"

struct key_lookup {
	struct app app;
	uint64_t account; /* the account being looked up */
};

/* Opens l->app and fetches the current device list of `contact` into *info. A NULL `contact` means
 * the user's own account. Falls back to the cached list if --timeout expires.
 *
 * Returns an APP_* exit status. On success the caller must close l->app. */
int key_lookup_open(struct key_lookup *l, const struct options *o, const char *contact,
		    struct messenger_contact_info *info);

#endif
