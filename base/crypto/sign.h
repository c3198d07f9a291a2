/* Ed25519 (RFC 8032) for what devices and accounts vouch for.
 *
 * Every signature but one is over LABEL, a zero byte and the body, so that one made
 * for a purpose says nothing for another.  The exception is the signed prekey of
 * suite 1: OMEMO wants the bare 32 bytes of the key signed (sign_key32_make).  A label
 * with its zero byte is never 32 bytes together with a body, so neither can be taken
 * for the other.  Integers in signed bodies are big endian (sign_u32, sign_u64), those
 * inside of CBOR as CBOR has them.
 *
 * Verification is strict, hence the same everywhere: S below the group's order, the
 * point canonical, no key or R of small order. */
#ifndef QUIPU_BASE_CRYPTO_SIGN_H
#define QUIPU_BASE_CRYPTO_SIGN_H

#include "base/buf.h"
#include "base/rand.h"

#include <stdbool.h>

#define SIGN_PUBLIC_LEN 32
#define SIGN_SEED_LEN 32
#define SIGN_LEN 64

#define SIGN_DEVICE_LIST "quipu/1 device-list"
#define SIGN_DEVICE "quipu/1 device"
#define SIGN_SUCCESSION "quipu/1 succession"
#define SIGN_SPK "quipu/1 spk"
#define SIGN_KEM_PREKEY "quipu/1 kem-prekey"
#define SIGN_GROUP_MSG "quipu/1 group-msg"
#define SIGN_GROUP_CHANGE "quipu/1 group-change"
#define SIGN_REFRESH "quipu/1 refresh"
#define SIGN_REQUEST "quipu/1 request"

struct sign_key {
	uint8_t secret[SIGN_SEED_LEN + SIGN_PUBLIC_LEN]; /* seed, then public key */
	uint8_t public[SIGN_PUBLIC_LEN];
};

/* The pair that belongs to a seed; a new pair.  Wiped by sign_key_wipe(). */
void sign_key_from_seed(struct sign_key *k, const uint8_t seed[SIGN_SEED_LEN]);
void sign_key_make(struct sign_key *k, struct rand *r);
void sign_key_wipe(struct sign_key *k);
/* A key that can be listed: canonical, on the curve, in the prime-order subgroup, so
 * that it can be converted for X25519 too. */
bool sign_public_ok(const uint8_t public[SIGN_PUBLIC_LEN]);

void sign_make(uint8_t sig[SIGN_LEN], const char *label, const void *body, size_t n,
	       const struct sign_key *k);
bool sign_ok(const uint8_t sig[SIGN_LEN], const char *label, const void *body, size_t n,
	     const uint8_t public[SIGN_PUBLIC_LEN]);
/* The signature over 32 bare bytes (suite 1, XEP-0384 5.2). */
void sign_key32_make(uint8_t sig[SIGN_LEN], const uint8_t key[32], const struct sign_key *k);
bool sign_key32_ok(const uint8_t sig[SIGN_LEN], const uint8_t key[32],
		   const uint8_t public[SIGN_PUBLIC_LEN]);

/* A text whose first line says what it is for, where another specification has the bytes
 * (heads of the key log, base/proto/keylog.h). */
void sign_text_make(uint8_t sig[SIGN_LEN], const void *text, size_t n, const struct sign_key *k);
bool sign_text_ok(const uint8_t sig[SIGN_LEN], const void *text, size_t n,
		  const uint8_t public[SIGN_PUBLIC_LEN]);

/* Big endian, for signed bodies. */
void sign_u32(struct buf *body, uint32_t v);
void sign_u64(struct buf *body, uint64_t v);

#endif
