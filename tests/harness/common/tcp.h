/* Plain TCP connections, for clients that must control each byte. */
#ifndef QUIPU_TESTS_HARNESS_COMMON_TCP_H
#define QUIPU_TESTS_HARNESS_COMMON_TCP_H

#include "base/err.h"

/* Connects a blocking socket to `address`, an IPv4 address and port. Returns 0 or an ERR_* code.
 * The caller closes *fd, which is -1 after an error. */
int tcp_connect(const char *address, int *fd, struct err *e);

#endif
