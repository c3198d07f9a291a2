/* Parses addresses such as "127.0.0.1:8080", "[::1]:8080" and "node-2.example:7001". Host names
 * are not resolved. */
#ifndef QUIPU_BASE_OS_ADDR_H
#define QUIPU_BASE_OS_ADDR_H

#include "base/err.h"

#include <stdint.h>

#define ADDR_HOST_MAX 256 /* Including the terminating NUL. */

struct addr {
	char host[ADDR_HOST_MAX]; /* IPv6 brackets are removed. */
	uint16_t port;
};

/* Returns 0, or ERR_CONFIG if `text` is malformed. Port 0 (any free port) is accepted. */
int addr_parse(struct addr *a, const char *text, struct err *e);

/* Returns true if the hosts have the same text and the ports are equal. */
bool addr_equal(const struct addr *a, const struct addr *b);

/* Returns true for 127.0.0.0/8, ::1 and "localhost". */
bool addr_is_loopback(const struct addr *a);

#endif
