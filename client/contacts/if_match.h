/* The client's conditional writes to its account's REST resources (RFC 9110 section 13.1.1). */
#ifndef QUIPU_CLIENT_CONTACTS_IF_MATCH_H
#define QUIPU_CLIENT_CONTACTS_IF_MATCH_H

#include "client/runtime/runtime.h"

#define IF_MATCH_SIZE 96
#define IF_MATCH_CONFLICTS_MAX 4 /* 412 responses after which a write fails */

/* Builds the headers of a JSON request that replaces the version in the response `r`. The request
 * is unconditional if `r` has no valid ETag. */
void if_match_headers(char headers[IF_MATCH_SIZE], const struct runtime_response *r);

#endif
