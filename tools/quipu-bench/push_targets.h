/* Many devices that sleep over a message, in the data folder of a node that does not run:
 * made by a node in this process, through journal, shards and checkpoints as ever, without
 * the 4 requests for each. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_PUSH_TARGETS_H
#define QUIPU_TOOLS_QUIPU_BENCH_PUSH_TARGETS_H

#include "base/err.h"

#include <stddef.h>
#include <stdint.h>

/* `conf`: the file of that node, which is alone.  Device i wakes by Apple under the token
 * sleeper_token(i).  progress() says how many there are, now and then. */
int sleepers_make(const char *conf, size_t n, void (*progress)(void *arg, size_t made), void *arg,
		  struct err *e);

#define SLEEPER_TOKEN 65 /* with its NUL */
void sleeper_token(char out[SLEEPER_TOKEN], uint64_t i);
/* Which one a token is; UINT64_MAX: none of ours. */
uint64_t sleeper_no(const char *token);

#endif
