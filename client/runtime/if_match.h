/* The client's conditional writes to its account's REST resources (RFC 9110 section 13.1.1). The
 * condition also keeps an attempt that a stalled gateway has held back from undoing a later
 * write. */
#ifndef QUIPU_CLIENT_RUNTIME_IF_MATCH_H
#define QUIPU_CLIENT_RUNTIME_IF_MATCH_H

#include "client/runtime/runtime.h"

#define IF_MATCH_SIZE 96
#define IF_MATCH_CONFLICTS_MAX 4 /* 412 responses after which a condition is not tried again */

/* Builds the headers of a JSON request that replaces the version in the response `r`, or that
 * creates the resource after a 404. Returns false if `r` has no valid ETag; the request is then
 * unconditional. */
bool if_match_headers(char headers[IF_MATCH_SIZE], const struct runtime_response *r);
/* Returns the version in the ETag of `r`, or 0. */
uint64_t if_match_version(const struct runtime_response *r);

#endif
