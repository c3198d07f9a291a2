/* Prekeys: what a device publishes so that others can write to it while it sleeps, how
 * its shard stores them, and the bundle that is handed out.
 *
 * Bytes, numbers little endian as in all rows and commands:
 *
 *   signed    suite u8, id u32, X25519 key 32, signature 64                      101
 *   one-time  id u32, X25519 key 32                                               36
 *   kem       kind u8, id u32, ML-KEM-768 key 1,184, signature 64              1,253
 *   prekeys   n u8, n signed, n u8, n kem, n u8, n one-time
 *   bundle    device u32, list epoch u32, IK 32, signed, has u8 (1 one-time, 2 kem),
 *             [one-time], [kem]
 *
 * Signatures are by the device's identity key IK, numbers in them big endian:
 *
 *   signed, suite 1   the 32 bytes of the key, as OMEMO wants it
 *   signed, suite 2   "quipu/1 spk", suite u8 | id u32 | key
 *   kem               "quipu/1 kem-prekey", kind u8 | id u32 | key
 *
 * Ids are the device's own numbers, from 1 and ascending; 0 says "none" in a first
 * message.  One-time keys serve both suites and carry no signature: the shard could
 * withhold one anyway, and a forged one leads to no session. */
#ifndef QUIPU_BASE_PROTO_PREKEY_H
#define QUIPU_BASE_PROTO_PREKEY_H

#include "base/cursor.h"
#include "base/proto/devlist.h"

#define PREKEY_DH_LEN 32
#define PREKEY_KEM_LEN 1184
#define PREKEY_SUITE_CLASSIC 1
#define PREKEY_SUITE_HYBRID 2

/* One publishing, hence one command: a full set and some room for a refill that
 * crosses takes. */
#define PREKEYS_SIGNED_MAX 2
#define PREKEYS_KEM_MAX 21
#define PREKEYS_ONE_MAX 100

#define PREKEY_SIGNED_BYTES 101
#define PREKEY_ONE_BYTES 36
#define PREKEY_KEM_BYTES 1253
#define PREKEYS_BYTES_MAX                                                                    \
	(3 + PREKEYS_SIGNED_MAX * PREKEY_SIGNED_BYTES + PREKEYS_KEM_MAX * PREKEY_KEM_BYTES + \
	 PREKEYS_ONE_MAX * PREKEY_ONE_BYTES)
#define PREKEY_BUNDLE_BYTES_MAX (41 + PREKEY_SIGNED_BYTES + PREKEY_ONE_BYTES + PREKEY_KEM_BYTES)

enum prekey_kind { PREKEY_ONE_TIME = 1, PREKEY_LAST_RESORT = 2 };

struct prekey_signed {
	uint32_t id;
	uint8_t suite;
	uint8_t key[PREKEY_DH_LEN];
	uint8_t signature[SIGN_LEN];
};

struct prekey_one {
	uint32_t id;
	uint8_t key[PREKEY_DH_LEN];
};

struct prekey_kem {
	uint32_t id;
	uint8_t kind;
	uint8_t key[PREKEY_KEM_LEN];
	uint8_t signature[SIGN_LEN];
};

/* What a device publishes at once; each part may be empty.  Ascending: `sign` by
 * suite, `kem` by kind and id, `one` by id.  At most one last-resort key. */
struct prekeys {
	unsigned n_signed, n_kem, n_one;
	struct prekey_signed sign[PREKEYS_SIGNED_MAX];
	struct prekey_kem kem[PREKEYS_KEM_MAX];
	struct prekey_one one[PREKEYS_ONE_MAX];
};

struct prekey_bundle {
	uint32_t device;
	uint32_t list; /* epoch of the device list that the shard had */
	uint8_t identity[SIGN_PUBLIC_LEN];
	struct prekey_signed sign; /* its suite is the bundle's */
	bool has_one, has_kem;
	struct prekey_one one;
	struct prekey_kem kem;
};

/* ---- bytes.  A getter makes the cursor bad at what is no prekey: id 0, an unknown
 * suite or kind, a key that no handshake takes. */

void prekey_signed_put(struct buf *out, const struct prekey_signed *k);
void prekey_signed_get(struct cursor *c, struct prekey_signed *k);
void prekey_one_put(struct buf *out, const struct prekey_one *k);
void prekey_one_get(struct cursor *c, struct prekey_one *k);
void prekey_kem_put(struct buf *out, const struct prekey_kem *k);
void prekey_kem_get(struct cursor *c, struct prekey_kem *k);

/* ERR_FORMAT. */
int prekeys_decode(struct prekeys *k, const void *p, size_t n, struct err *e);
void prekeys_encode(struct buf *out, const struct prekeys *k);
/* ERR_FORMAT too when parts are missing or too many: suite 1 has a one-time key and no
 * KEM key, suite 2 has a KEM key and maybe a one-time key. */
int prekey_bundle_decode(struct prekey_bundle *b, const void *p, size_t n, struct err *e);
void prekey_bundle_encode(struct buf *out, const struct prekey_bundle *b);

/* ---- signatures */

/* Fill in `signature`. */
void prekey_signed_sign(struct prekey_signed *k, const struct sign_key *identity);
void prekey_kem_sign(struct prekey_kem *k, const struct sign_key *identity);
bool prekey_signed_ok(const struct prekey_signed *k, const uint8_t identity[SIGN_PUBLIC_LEN]);
bool prekey_kem_ok(const struct prekey_kem *k, const uint8_t identity[SIGN_PUBLIC_LEN]);
/* All of them: ERR_SIGNATURE. */
int prekeys_verify(const struct prekeys *k, const uint8_t identity[SIGN_PUBLIC_LEN], struct err *e);
/* For whoever writes to the device: the identity is the one that the verified list has
 * for it and the suite the one that both sides must speak (`mine`: the own entry), so
 * that neither is the server's choice; then the signatures.  ERR_NOT_FOUND: the list
 * has no such device; ERR_VERSION: another suite; ERR_SIGNATURE. */
int prekey_bundle_verify(const struct prekey_bundle *b, const struct devlist *l,
			 const struct devlist_device *mine, struct err *e);

/* ---- keys */

/* An X25519 key in its one spelling that is not of small order (RFC 7748, 6.1). */
bool prekey_dh_key_ok(const uint8_t key[PREKEY_DH_LEN]);
/* FIPS 203, 7.2: all coefficients are below q. */
bool prekey_kem_key_ok(const uint8_t key[PREKEY_KEM_LEN]);

#endif
