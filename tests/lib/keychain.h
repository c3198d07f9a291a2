/* Generates signed device lists and prekey uploads of one account, for tests of the server's key
 * directory. The signatures are valid, but the prekeys are only well-formed: they have no
 * private keys and cannot be used for decryption. */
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
	} devices[DEVLIST_DEVICES_MAX];
	unsigned n;
	struct devlist list;		    /* the most recently generated list */
	uint32_t one_id, kem_id, signed_id; /* last one-time, KEM and signed prekey IDs used */
};

void keychain_init(struct keychain *k, uint64_t account);
/* Adds a device that supports cipher suite 2. */
void keychain_add(struct keychain *k, uint32_t number);
void keychain_remove(struct keychain *k, uint32_t number);
/* Signs the successor of k->list and appends its encoding to `out`. */
void keychain_list(struct keychain *k, struct buf *out);
/* Appends a prekey upload for one device: a signed prekey, n_one_time one-time
 * prekeys, n_kem one-time KEM prekeys and, for a hybrid device, a last-resort KEM prekey. */
void keychain_prekeys(struct keychain *k, uint32_t number, unsigned n_one_time, unsigned n_kem,
		      struct buf *out);
const uint8_t *keychain_identity(const struct keychain *k, uint32_t number);

#endif
