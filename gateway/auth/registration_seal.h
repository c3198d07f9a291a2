/* The seal of a registration: what the server knows of an account and its registering device,
 * encrypted and authenticated. That device keeps it, and returns it after a restore (decision 90).
 * The key derives from the log key, which a restore keeps. */
#ifndef QUIPU_GATEWAY_AUTH_REGISTRATION_SEAL_H
#define QUIPU_GATEWAY_AUTH_REGISTRATION_SEAL_H

#include "base/crypto/sign.h"
#include "services/auth/auth.h"

/* Appends the seal. */
void registration_seal(struct buf *out, const struct sign_key *log_key,
		       const struct auth_registration *registration, struct rand *rand);
/* Returns false if the seal is malformed, forged or from another cluster. */
bool registration_unseal(struct auth_registration *out, const struct sign_key *log_key,
			 struct bytes seal);

#endif
