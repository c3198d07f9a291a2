/* Looks up accounts by phone number. See client/account/discovery.h for the protocol. */
#ifndef QUIPU_TOOLS_QUIPU_COMMANDS_FIND_H
#define QUIPU_TOOLS_QUIPU_COMMANDS_FIND_H

#include "client/account/discovery.h"
#include "tools/quipu/app.h"

struct number_lookup {
	struct discovery d; /* the phone number and its protocol state */
	uint64_t account;   /* 0 if the number is not registered or not discoverable */
};

/* Looks up `n` numbers, at most DISCOVERY_MAX, and sets the `account` of each. The caller has
 * initialized each `d` with discovery_begin(). `a` must be open but not running, because the
 * call blocks. Returns 0 or an ERR_* code. */
int find_numbers(struct app *a, struct number_lookup *lookup, unsigned n, struct err *e);

/* Looks up one number, opening and closing the app itself. Prints any error, including "not
 * found", and returns an APP_* exit status. */
int find_one(const struct options *o, const char *number, uint64_t *account);

#endif
