/* Blocking REST calls that prepare accounts for a benchmark.
 *
 * `gateway` is host:port. Each function returns 0, or an error code with `e` set. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_SETUP_H
#define QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_SETUP_H

#include "base/proto/group_rules.h"
#include "tools/quipu-bench/generator/users.h"

/* What a device needs to sign group changes. */
struct setup_signer {
	struct sign_key key;
	struct devlist list;
};

/* Makes `owner` accept `other` as a contact, or block it. */
int setup_contact(const char *gateway, const struct user *owner, uint64_t other, bool blocked,
		  struct err *e);
/* Generates an identity key and publishes the account's first device list with it. */
int setup_identity(const char *gateway, const struct user *owner, struct setup_signer *identity,
		   struct err *e);
/* Signs and submits a change from groupstate_init_change(), and applies it to `state`. */
int setup_change(const char *gateway, const struct user *actor, const struct setup_signer *identity,
		 struct groupchange *c, struct groupstate *state, struct err *e);
/* Creates a group of `owner` and n > 0 other members. They are admitted without keys, which
 * the server does not need. The state is written to `state`. */
int setup_group(const char *gateway, const struct user *owner, const struct setup_signer *identity,
		const struct user *members, unsigned n, struct groupstate *state, struct err *e);

#endif
