/* Creates the accounts of a benchmark, each with one device, through the admin sockets. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_USERS_H
#define QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_USERS_H

#include "tools/quipu-bench/generator/options.h"

#include <stddef.h>
#include <stdint.h>

#define TOKEN_TTL_BENCH_S (7 * 86400)

struct user {
	uint64_t account;
	uint32_t device, epoch; /* device number, and the device epoch that its token must carry */
	char *token;		/* owned; set to NULL when passed to device_init() */
};
/* Creates `n` accounts through the admin sockets, each with a device and an access token.
 * Returns 0 or an ERR_* code. */
int users_create(const struct options *o, struct user *u, size_t n, struct err *e);

/* Frees the tokens and the array itself. */
void users_free(struct user *u, size_t n);

#endif
