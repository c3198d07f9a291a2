/* The denial-of-service attacks of `quipu-harness abuse`. An attack runs in its own thread, while
 * the main thread measures the effect on ordinary accounts, the bystanders. */
#ifndef QUIPU_TESTS_HARNESS_SERVER_ATTACK_H
#define QUIPU_TESTS_HARNESS_SERVER_ATTACK_H

#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/users.h"

#include <stdatomic.h>

#define ATTACK_ACCOUNTS 100

struct attacker {
	struct fleet fleet;	     /* the attacker's WebSocket client (fleet.h) */
	const struct user *accounts; /* ATTACK_ACCOUNTS; most attacks use only the first */
	const struct user *victim;   /* offline; a bystander also sends to this account */
	atomic_bool started;	     /* set by the attack when its preparation is complete */
	atomic_bool stop;	     /* set by the caller */
	_Atomic uint64_t bytes;	     /* written to the gateways, without the preparation */
	struct err err;
};

struct attack {
	const char *name;
	/* Attacks until a->stop. Returns 0, or an error code with a->err set. */
	int (*run)(struct attacker *a);
};

extern const struct attack attacks[]; /* ends with a NULL name */

#endif
