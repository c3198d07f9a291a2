/* The gateway's key and SMS provider for registration by phone number. */
#ifndef QUIPU_GATEWAY_AUTH_REGISTRATION_H
#define QUIPU_GATEWAY_AUTH_REGISTRATION_H

#include "gateway/auth/demo.h"
#include "gateway/auth/sms.h"
#include "gateway/auth/verification_token.h"

/* All fields are NULL if registration.provider is not set. */
struct registration {
	struct verification_key *key;
	const struct sms_provider *sms;
	void *sms_state;
	struct demo *demo; /* NULL without web.development */
};

/* Fills a zeroed `reg` from the [registration] settings, and creates the key file if it is missing.
 * Borrows `io` and `c`. Call registration_close() even after an error. */
int registration_open(struct registration *reg, struct io_context *io, const struct conf *c,
		      struct err *e);
void registration_close(struct registration *reg);

#endif
