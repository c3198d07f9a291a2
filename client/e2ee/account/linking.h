/* The cryptography for linking a new device to an account.
 *
 *   1. The new device posts a link request with its public keys. The server assigns an ID
 *      that is valid for 5 minutes.
 *   2. The new device shows the QR code quipu:link?v=1&id=ID&h=HASH.
 *   3. The primary device scans the code, fetches the request and verifies its hash. It
 *      encrypts a grant with the account's secrets, and publishes the new device list.
 *   4. The new device decrypts the grant. The user compares six digits on both devices.
 *
 *   h       SHA-256(KEM public key | identity key | auth key)
 *   grant   X-Wing ciphertext (1,120) | XChaCha20-Poly1305 ciphertext and tag
 *   key     HKDF-SHA-256(shared secret, "quipu/1 link"); used once, with a zero nonce
 *   AD      link ID | h
 *   digits  4 bytes of HKDF-SHA-256(shared secret, "quipu/1 link-confirm") mod 1,000,000
 *
 * The server relays both messages. It cannot read the grant or substitute keys, because h
 * travels out of band. X-Wing combines ML-KEM-768 with X25519, which protects a recorded grant
 * against future quantum computers. fields.h explains the CBOR notation below. */
#ifndef QUIPU_CLIENT_E2EE_ACCOUNT_LINKING_H
#define QUIPU_CLIENT_E2EE_ACCOUNT_LINKING_H

#include "base/err.h"
#include "client/e2ee/fields.h"
#include "client/e2ee/primitives.h"

enum {
	LINKING_ID = 16,
	LINKING_KEM_PK = 1216, /* X-Wing */
	LINKING_KEM_CT = 1120,
	LINKING_KEM_SEED = 32, /* the private key */
	LINKING_QR = 86,       /* characters in the QR code */
	LINKING_DIGITS = 6,
	LINKING_LIST_MAX = 8192 /* device list bytes; keeps a grant within the server's 16 KiB */
};

/* The new device's public keys: for the KEM, for its identity and for authentication. */
struct linking_request {
	uint8_t id[LINKING_ID]; /* assigned by the server */
	uint8_t kem[LINKING_KEM_PK];
	uint8_t ik[PRIM_KEY], auth[PRIM_KEY];
};
/* Clears the request and generates its KEM key pair. The caller fills in the other fields. */
void linking_start(struct linking_request *request, uint8_t seed[LINKING_KEM_SEED], struct rand *r);

/* ---- the QR code */

struct linking_code {
	uint8_t id[LINKING_ID], h[SHA256_LEN];
};
void linking_code_from_request(struct linking_code *c, const struct linking_request *request);
void linking_qr_format(char out[LINKING_QR + 1], const struct linking_code *c);

/* Parses a scanned code. Returns ERR_VERSION for an unsupported version, or ERR_FORMAT. */
int linking_qr_parse(struct linking_code *c, const char *text, size_t n);

/* A grant: CBOR {1 account u, 2 public account identity key b32, 3 signed device list b, 4
 * state key b32}. */
struct linking_grant {
	uint64_t account;
	uint8_t aik[PRIM_KEY];
	struct bytes list;
	uint8_t state_key[PRIM_KEY];
};
/* Encrypts a grant on the primary device and appends it to `out`. Returns ERR_CHECKSUM if the
 * request does not match the scanned code, or ERR_INVALID if its KEM key is invalid. */
int linking_encrypt_grant(const struct linking_request *request, const struct linking_code *scanned,
			  const struct linking_grant *g, struct rand *r, struct buf *out,
			  char digits[LINKING_DIGITS + 1], struct err *e);

/* Decrypts a grant on the new device. The ranges of `g` point into `plaintext`, which the caller
 * must wipe. Returns ERR_CHECKSUM if the grant is not for this request, or ERR_FORMAT. */
int linking_decrypt_grant(const struct linking_request *request,
			  const uint8_t seed[LINKING_KEM_SEED], const void *encrypted, size_t n,
			  struct buf *plaintext, struct linking_grant *g,
			  char digits[LINKING_DIGITS + 1], struct err *e);

#endif
