/* Commands that show whose keys are believed: the newest list is fetched first. */
#ifndef QUIPU_TOOLS_QUIPU_COMMANDS_KEY_LOOKUP_H
#define QUIPU_TOOLS_QUIPU_COMMANDS_KEY_LOOKUP_H

#include "tools/quipu/app.h"

struct looking {
	struct app app;
	uint64_t account;
};

/* The newest list of `who` (NULL: of this account).  APP_OK: l->app is to be closed. */
int looking_at(struct looking *l, const struct options *o, const char *who, struct crypt_person *p);

#endif
