/* Prekeys and prekey bundles, as in X3DH and PQXDH. A device publishes prekeys so that other
 * devices can start a session with it while it is offline.
 *
 * Encodings, with little-endian integers:
 *
 *   signed    suite u8, id u32, X25519 key[32], signature[64]
 *   one-time  id u32, X25519 key[32]
 *   kem       kind u8, id u32, ML-KEM-768 key[1184], signature[64]
 *   prekeys   n u8, n x signed, n u8, n x kem, n u8, n x one-time
 *   bundle    device u32, device list epoch u32, identity key[32], signed, flags u8,
 *             one-time (if flags & 1), kem (if flags & 2)
 *
 * The device's identity key signs the following data, with big-endian integers:
 *
 *   signed, suite 1   the bare 32-byte key, as OMEMO requires
 *   signed, suite 2   "quipu/1 spk", suite u8 | id u32 | key
 *   kem               "quipu/1 kem-prekey", kind u8 | id u32 | key
 *
 * The device assigns ascending IDs from 1; in an initial message, 0 means that no prekey was
 * used. One-time prekeys serve both suites and are unsigned: a forged one only makes the
 * handshake fail, and the server could withhold it anyway. */
#ifndef QUIPU_BASE_PROTO_PREKEY_H
#define QUIPU_BASE_PROTO_PREKEY_H

#include "base/cursor.h"
#include "base/proto/devlist.h"

#define PREKEY_DH_LEN 32
#define PREKEY_KEM_LEN 1184
#define PREKEY_SUITE_CLASSIC 1 /* Cipher suite 1: X3DH, as in OMEMO. */
#define PREKEY_SUITE_HYBRID 2  /* Cipher suite 2: PQXDH, which adds ML-KEM-768. */

/* Maximum number of keys of each type in one upload. */
#define PREKEYS_SIGNED_MAX 2
#define PREKEYS_KEM_MAX 21
#define PREKEYS_ONE_TIME_MAX 100

#define PREKEY_SIGNED_BYTES 101
#define PREKEY_ONE_TIME_BYTES 36
#define PREKEY_KEM_BYTES 1253
#define PREKEYS_BYTES_MAX                                                                    \
	(3 + PREKEYS_SIGNED_MAX * PREKEY_SIGNED_BYTES + PREKEYS_KEM_MAX * PREKEY_KEM_BYTES + \
	 PREKEYS_ONE_TIME_MAX * PREKEY_ONE_TIME_BYTES)
#define PREKEY_BUNDLE_BYTES_MAX \
	(41 + PREKEY_SIGNED_BYTES + PREKEY_ONE_TIME_BYTES + PREKEY_KEM_BYTES)

enum prekey_kind { PREKEY_ONE_TIME = 1, PREKEY_LAST_RESORT = 2 };

struct prekey_signed {
	uint8_t suite;
	uint32_t id;
	uint8_t key[PREKEY_DH_LEN];
	uint8_t signature[SIGN_LEN];
} PACKED;

struct prekey_one_time {
	uint32_t id;
	uint8_t key[PREKEY_DH_LEN];
} PACKED;

struct prekey_kem {
	uint8_t kind; /* An enum prekey_kind. */
	uint32_t id;
	uint8_t key[PREKEY_KEM_LEN];
	uint8_t signature[SIGN_LEN];
} PACKED;

/* One upload of prekeys. Any array may be empty. Signed prekeys are sorted by suite, KEM
 * prekeys by kind and ID, and one-time prekeys by ID. There is at most one last-resort key. */
struct prekeys {
	unsigned n_signed, n_kem, n_one_time;
	struct prekey_signed signed_keys[PREKEYS_SIGNED_MAX];
	struct prekey_kem kem[PREKEYS_KEM_MAX];
	struct prekey_one_time one_time[PREKEYS_ONE_TIME_MAX];
};

struct prekey_bundle {
	uint32_t device;
	uint32_t list_epoch; /* Epoch of the server's current device list. */
	uint8_t identity[SIGN_PUBLIC_LEN];
	struct prekey_signed signed_key; /* Determines the suite of the bundle. */
	bool has_one_time, has_kem;
	struct prekey_one_time one_time;
	struct prekey_kem kem;
};

/* ---- Encoding and decoding --------------------------------------------------------------- */

/* Decodes an upload without verifying its signatures. Returns 0 or ERR_FORMAT. */
int prekeys_decode(struct prekeys *k, const void *p, size_t n, struct err *e);
void prekeys_encode(struct buf *out, const struct prekeys *k);

/* Decodes a bundle without verifying its signatures. Returns 0 or ERR_FORMAT. Suite 1 requires
 * a one-time prekey and forbids a KEM prekey. Suite 2 requires a KEM prekey. */
int prekey_bundle_decode(struct prekey_bundle *b, const void *p, size_t n, struct err *e);
void prekey_bundle_encode(struct buf *out, const struct prekey_bundle *b);

/* ---- Signatures -------------------------------------------------------------------------- */

/* Set or verify k->signature with the device's identity key. */
void prekey_signed_sign(struct prekey_signed *k, const struct sign_key *identity);
void prekey_kem_sign(struct prekey_kem *k, const struct sign_key *identity);
bool prekey_signed_verify(const struct prekey_signed *k, const uint8_t identity[SIGN_PUBLIC_LEN]);
bool prekey_kem_verify(const struct prekey_kem *k, const uint8_t identity[SIGN_PUBLIC_LEN]);

/* Verifies all signatures in an upload. Returns 0 or ERR_SIGNATURE. */
int prekeys_verify(const struct prekeys *k, const uint8_t identity[SIGN_PUBLIC_LEN], struct err *e);

/* ---- Key validation ---------------------------------------------------------------------- */

/* Returns true for a canonical X25519 key that is not of small order (RFC 7748, section 6.1). */
bool prekey_dh_key_ok(const uint8_t key[PREKEY_DH_LEN]);

/* Returns true if all coefficients are below q (the modulus check of FIPS 203, section 7.2). */
bool prekey_kem_key_ok(const uint8_t key[PREKEY_KEM_LEN]);

#endif
