/* Phone numbers to accounts (client/account/discovery.h). */
#ifndef QUIPU_TOOLS_QUIPU_COMMANDS_FIND_H
#define QUIPU_TOOLS_QUIPU_COMMANDS_FIND_H

#include "client/account/discovery.h"
#include "tools/quipu/app.h"

struct found {
	struct discovery d;
	uint64_t account; /* 0: nobody here has that number, or does not want to be found */
};

/* `d` of each was begun; at most DISCOVERY_MAX of them.  `a` is open, and is not run. */
int find_numbers(struct app *a, struct found *f, unsigned n, struct err *e);
/* For commands: APP_OK and the account, or the exit status, and why was said. */
int find_one(const struct options *o, const char *number, uint64_t *account);

#endif
