/* Who of these phone numbers is here?  The server hears none of them: it evaluates what
 * was blinded (base/crypto/oprf.h), and hands out buckets of a directory in which the client
 * looks by itself.
 *
 *	discovery_begin()  -> element ---- POST /v1/discovery/evaluate ----> answer
 *	discovery_tag(answer)
 *	discovery_prefix() -> "0110..." -- GET /v1/discovery/{prefix} -----> bits, entries
 *	discovery_look(entries) -> account
 *
 * An answer without entries names more bits: the same again with so many. */
#ifndef QUIPU_CLIENT_ACCOUNT_DISCOVERY_H
#define QUIPU_CLIENT_ACCOUNT_DISCOVERY_H

#include "base/err.h"
#include "base/crypto/oprf.h"

#define DISCOVERY_MAX 200    /* numbers in one evaluation */
#define DISCOVERY_BITS_MIN 4 /* what to ask for first */
#define DISCOVERY_BITS_MAX 32

struct discovery {
	char number[17]; /* "+4915112345678" */
	uint8_t blind[OPRF_KEY], element[OPRF_ELEMENT];
	uint8_t tag[16], cover[8]; /* what the directory has of it */
};

/* Blanks, dashes, dots and brackets are passed over.  ERR_FORMAT: no international
 * number. */
int discovery_begin(struct discovery *d, const char *number, struct rand *r, struct err *e);
/* ERR_FORMAT: the server's answer is none. */
int discovery_tag(struct discovery *d, const uint8_t answer[OPRF_ELEMENT], struct err *e);
void discovery_prefix(const struct discovery *d, unsigned bits, char out[DISCOVERY_BITS_MAX + 1]);
/* Is the number in this bucket?  ERR_NOT_FOUND; ERR_FORMAT: that is no bucket. */
int discovery_look(const struct discovery *d, const void *entries, size_t n, uint64_t *account);

#endif
