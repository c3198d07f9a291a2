/* A TCP relay on a thread of its own, which counts the payload bytes between clients and one
 * gateway. The counts exclude TCP/IP headers. */
#ifndef QUIPU_TESTS_HARNESS_CLIENT_BYTE_COUNTER_H
#define QUIPU_TESTS_HARNESS_CLIENT_BYTE_COUNTER_H

#include "base/err.h"

#include <stdint.h>

struct byte_counter;

/* Starts relaying to the first of `gateways`, a comma-separated list of host:port. Returns 0 or
 * an ERR_* code. */
int byte_counter_start(struct byte_counter **out, const char *gateways, struct err *e);
/* Closes all connections and frees the counter. Accepts NULL. */
void byte_counter_stop(struct byte_counter *c);

/* Returns the host:port that clients connect to. */
const char *byte_counter_address(const struct byte_counter *c);
/* Returns the number of bytes relayed in both directions since the previous call. */
uint64_t byte_counter_take(struct byte_counter *c);

#endif
