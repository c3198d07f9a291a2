/* A format for the private account identity key (AIK) and the state key, encrypted under a
 * passphrase (key_wrap.h). No client writes it, and the server has no route that stores it: an
 * account that has lost all its devices registers again, and gets a new identity key.
 *
 * The plaintext is CBOR {1 account u, 2 AIK seed b32, 3 state key b32} (notation in fields.h). */
#ifndef QUIPU_CLIENT_E2EE_ACCOUNT_RECOVERY_H
#define QUIPU_CLIENT_E2EE_ACCOUNT_RECOVERY_H

#include "client/e2ee/key_wrap.h"

struct recovery {
	uint64_t account;
	uint8_t aik_seed[PRIM_KEY], state_key[PRIM_KEY];
};

/* Appends the encrypted backup. Except in tests, `cost` is key_wrap_sensitive. Returns the
 * errors of key_wrap_encrypt(). */
int recovery_encrypt(const struct recovery *secrets, struct bytes passphrase,
		     struct key_wrap_cost cost, struct rand *r, struct buf *out, struct err *e);

/* Decrypts a backup. Returns the errors of key_wrap_decrypt(). */
int recovery_decrypt(struct recovery *secrets, const void *p, size_t n, struct bytes passphrase,
		     struct err *e);

#endif
