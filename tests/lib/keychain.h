/* An account with its identity and the keys of its devices, as the key directory sees
 * it: signed lists, and prekeys with good signatures (nobody can decrypt by them: KEM
 * keys are well formed and no more). */
#ifndef QUIPU_TESTS_LIB_KEYCHAIN_H
#define QUIPU_TESTS_LIB_KEYCHAIN_H

#include "base/proto/prekey.h"

struct keychain {
	struct rand rand;
	uint64_t account;
	struct sign_key aik;
	struct {
		uint32_t number;
		uint8_t suites[DEVLIST_SUITES_MAX];
		struct sign_key identity, auth;
	} of[DEVLIST_DEVICES_MAX];
	unsigned n;
	struct devlist list;		    /* the newest that was made */
	uint32_t one_id, kem_id, signed_id; /* of the last keys that were made */
};

void keychain_init(struct keychain *k, uint64_t account);
/* A device of that number; suites 2 and 1, or only 1. */
void keychain_add(struct keychain *k, uint32_t number, bool hybrid);
void keychain_remove(struct keychain *k, uint32_t number);
/* Makes the list that follows k->list and appends its bytes. */
void keychain_list(struct keychain *k, struct buf *out);
/* Appends a publication of one device: signed keys of its suites and the last resort,
 * `ones` one-time keys and `kems` KEM keys with the next ids. */
void keychain_prekeys(struct keychain *k, uint32_t number, unsigned ones, unsigned kems,
		      struct buf *out);
const uint8_t *keychain_identity(const struct keychain *k, uint32_t number);

#endif
