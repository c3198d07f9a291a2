/* What is made with the cluster's secret for phone numbers (registration.key).
 *
 * A number stands in no row, command or log.  Shards know its tag, the begin of what the
 * OPRF makes of "+46701234567" with our key, so that clients can have the tag of a number
 * that they do not tell (gateway/rest/discovery.c).  The
 * id of a verification is a ticket that has the number inside, sealed: the client keeps
 * it, any gateway reads it.  Codes of six digits are kept as keyed hashes too, as
 * anybody could try all of a plain one. */
#ifndef QUIPU_GATEWAY_AUTH_VERIFICATION_TOKEN_H
#define QUIPU_GATEWAY_AUTH_VERIFICATION_TOKEN_H

#include "base/err.h"
#include "base/rand.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define TICKET_LEN 54	  /* characters: base64url of nonce 12, sealed 12, tag 16 */
#define TICKET_MAX_S 3600 /* a verification is begun and ended within */
#define TICKET_CODE_LEN 6

struct ticket_key;

struct ticket {
	uint64_t digits;  /* the number */
	uint8_t tag[16];  /* of it */
	uint8_t cover[8]; /* of its account in the directory: what follows the tag */
	uint8_t id[16];	  /* of this verification */
};

/* The key file; with `create` it is made where it is absent. */
int ticket_key_open(struct ticket_key **out, const char *path, bool create, struct rand *rand,
		    struct err *e);
void ticket_key_free(struct ticket_key *k);

void ticket_make(const struct ticket_key *k, uint64_t digits, uint64_t now_s, struct rand *rand,
		 char out[TICKET_LEN + 1]);
/* false: made by nobody who has the key, or too old. */
bool ticket_open(const struct ticket_key *k, const char *text, uint64_t now_s, struct ticket *t);
void ticket_number_key(const struct ticket_key *k, uint8_t out[32]);
/* The hash of a code, of use for this verification only. */
void ticket_code(const struct ticket_key *k, const struct ticket *t,
		 const char code[TICKET_CODE_LEN], uint8_t out[32]);

#endif
