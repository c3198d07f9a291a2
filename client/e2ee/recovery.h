/* What brings an account back when all its devices are lost: its identity's private key
 * and the key of its state, behind a passphrase (key_wrap.h) that costs seconds to try.
 * The server keeps the box and limits how often it is fetched.
 *
 * Inside: CBOR {1 account u, 2 seed of the AIK b32, 3 state key b32}. */
#ifndef QUIPU_CLIENT_E2EE_RECOVERY_H
#define QUIPU_CLIENT_E2EE_RECOVERY_H

#include "client/e2ee/key_wrap.h"

struct recovery {
	uint64_t account;
	uint8_t aik_seed[PRIM_KEY], state_key[PRIM_KEY];
};

/* Appends.  `cost` is passbox_sensitive but in tests.  Errors: key_wrap.h's. */
int recovery_seal(const struct recovery *s, struct span passphrase, struct passbox_cost cost,
		  struct rand *r, struct buf *out, struct err *e);
int recovery_open(struct recovery *s, const void *p, size_t n, struct span passphrase,
		  struct err *e);

#endif
