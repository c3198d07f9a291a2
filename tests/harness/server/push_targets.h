/* Fills the data directory of a stopped node with offline devices that each have a pending push
 * notification. An in-process node writes them through the normal journal and shards, which
 * avoids four network requests per device. */
#ifndef QUIPU_TESTS_HARNESS_SERVER_PUSH_TARGETS_H
#define QUIPU_TESTS_HARNESS_SERVER_PUSH_TARGETS_H

#include "base/err.h"

#include <stddef.h>
#include <stdint.h>

/* Creates `n` devices. `conf` is the configuration file of a single-node cluster. `on_progress`
 * is optional and is called periodically. Returns 0 or an ERR_* code. */
int push_targets_create(const char *conf, size_t n, void (*on_progress)(void *arg, size_t created),
			void *arg, struct err *e);

#define PUSH_TARGET_TOKEN_SIZE 65 /* including the terminating NUL */
/* Formats the APNs token of device `i`. */
void push_target_token(char out[PUSH_TARGET_TOKEN_SIZE], uint64_t i);

/* Returns the device index in a token, or UINT64_MAX if the token is not one of ours. */
uint64_t push_target_index(const char *token);

#endif
