/* Ed25519 signatures (RFC 8032) with domain separation.
 *
 * A signature normally covers a label, a NUL byte and the body, so it is valid for only one
 * purpose. External specifications require two unlabeled forms: a bare 32-byte key, and text.
 * The three forms cannot collide, because only a bare key is 32 bytes long and text contains no
 * NUL.
 *
 * Verification is strict, so that all implementations agree: S must be below the group order,
 * points must be canonical, and neither the key nor R may have small order. */
#ifndef QUIPU_BASE_CRYPTO_SIGN_H
#define QUIPU_BASE_CRYPTO_SIGN_H

#include "base/buf.h"
#include "base/rand.h"

#define SIGN_PUBLIC_LEN 32
#define SIGN_SEED_LEN 32
#define SIGN_LEN 64

/* The labels, one for each purpose. SPK stands for signed prekey. */
#define SIGN_DEVICE_LIST "quipu/1 device-list"
#define SIGN_DEVICE "quipu/1 device"
#define SIGN_SUCCESSION "quipu/1 succession"
#define SIGN_RECOVERY "quipu/1 recovery"
#define SIGN_LINK_GRANT "quipu/1 link-grant"
#define SIGN_SPK "quipu/1 spk"
#define SIGN_KEM_PREKEY "quipu/1 kem-prekey"
#define SIGN_GROUP_MSG "quipu/1 group-msg"
#define SIGN_GROUP_CHANGE "quipu/1 group-change"
#define SIGN_KEY_LOG "quipu/1 key-log"
#define SIGN_PROFILE "quipu/1 profile"
#define SIGN_REFRESH "quipu/1 refresh"
#define SIGN_REQUEST "quipu/1 request"

struct sign_key {
	uint8_t secret[SIGN_SEED_LEN + SIGN_PUBLIC_LEN]; /* The seed, then the public key. */
	uint8_t public[SIGN_PUBLIC_LEN];
};

/* Derive a key pair from a seed, or generate a random one. Call sign_key_wipe() after use. */
void sign_key_from_seed(struct sign_key *k, const uint8_t seed[SIGN_SEED_LEN]);
void sign_key_generate(struct sign_key *k, struct rand *r);
void sign_key_wipe(struct sign_key *k);

/* Returns true if the key is a canonical point in the prime-order subgroup, and can therefore
 * also be converted to X25519. */
bool sign_public_key_valid(const uint8_t public[SIGN_PUBLIC_LEN]);

/* Sign or verify `body` under one of the labels above. */
void sign_message(uint8_t sig[SIGN_LEN], const char *label, const void *body, size_t n,
		  const struct sign_key *k);
bool sign_verify(const uint8_t sig[SIGN_LEN], const char *label, const void *body, size_t n,
		 const uint8_t public[SIGN_PUBLIC_LEN]);

/* Sign or verify a bare 32-byte key: the signed prekey of cipher suite 1 (OMEMO, XEP-0384). */
void sign_key32(uint8_t sig[SIGN_LEN], const uint8_t key[32], const struct sign_key *k);
bool sign_verify_key32(const uint8_t sig[SIGN_LEN], const uint8_t key[32],
		       const uint8_t public[SIGN_PUBLIC_LEN]);

/* Sign or verify text whose first line identifies its purpose, such as a C2SP cosignature. The
 * text must contain no NUL and must not be 32 bytes long. */
void sign_text(uint8_t sig[SIGN_LEN], const void *text, size_t n, const struct sign_key *k);
bool sign_verify_text(const uint8_t sig[SIGN_LEN], const void *text, size_t n,
		      const uint8_t public[SIGN_PUBLIC_LEN]);

/* Append a big-endian integer to a body that will be signed. */
void sign_u32(struct buf *body, uint32_t v);
void sign_u64(struct buf *body, uint64_t v);

#endif
