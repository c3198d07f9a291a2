/* A new device joins an account: it shows a QR code, a primary device scans it.
 *
 *	new device                          server            primary device
 *	keys ---------------------------->  gives the link an id, for 5 minutes
 *	QR: quipu:link?v=1&id=ID&h=HASH ~~~~~~~~~~~~~~~~~~~>  scans
 *	                                    offer ----------> same hash? seals the grant,
 *	opens it  <----------------------   grant <---------- publishes the longer list
 *	both show six digits, and the user looks whether they are equal
 *
 *	h      = SHA-256(KEM public key | identity key | auth key)
 *	grant  = X-Wing ciphertext (1,120) | XChaCha20-Poly1305 box
 *	         key HKDF-SHA-256(secret, "quipu/1 link"), used once: the nonce is zeros
 *	         AD link id | h
 *	digits = HKDF-SHA-256(secret, "quipu/1 link-confirm"), 4 bytes, mod 1,000,000
 *
 * The server carries everything and can neither read the grant nor put other keys into
 * the offer, as h came by eye.  X-Wing is ML-KEM-768 with X25519, so what is recorded now
 * stays closed. */
#ifndef QUIPU_CLIENT_E2EE_LINKING_H
#define QUIPU_CLIENT_E2EE_LINKING_H

#include "client/e2ee/attachment.h"

enum {
	LINKING_ID = 16,
	LINKING_KEM_PK = 1216, /* X-Wing */
	LINKING_KEM_CT = 1120,
	LINKING_KEM_SEED = 32, /* the private key */
	LINKING_QR = 86,       /* characters */
	LINKING_DIGITS = 6,
	LINKING_LIST_MAX = 8192 /* a grant fits what the server takes: 16 KiB */
};

/* ---- the offer: CBOR {1 id b16, 2 KEM key b1216, 3 identity key b32, 4 auth key b32} */

struct linking_offer {
	uint8_t id[LINKING_ID]; /* the server's, given when the keys are posted */
	uint8_t kem[LINKING_KEM_PK];
	uint8_t ik[PRIM_KEY], auth[PRIM_KEY];
};
/* Draws the KEM key; the rest is the caller's to set. */
void linking_start(struct linking_offer *o, uint8_t seed[LINKING_KEM_SEED], struct rand *r);
void linking_offer_put(const struct linking_offer *o, struct buf *out);
int linking_offer_get(struct linking_offer *o, const void *p, size_t n, struct err *e);

/* ---- the QR code */

struct linking_code {
	uint8_t id[LINKING_ID], h[SHA256_LEN];
};
void linking_code_of(struct linking_code *c, const struct linking_offer *o);
void linking_qr(char out[LINKING_QR + 1], const struct linking_code *c);
/* ERR_VERSION for a link of another version, ERR_FORMAT for any other text. */
int linking_qr_read(struct linking_code *c, const char *text, size_t n);

/* ---- the grant: CBOR {1 account u, 2 AIK public b32, 3 signed device list b, 4 state
 * key b32, 5 archive (attachment.h)}; 5 is absent when no history is handed over */

struct linking_grant {
	uint64_t account;
	uint8_t aik[PRIM_KEY];
	struct span list;
	uint8_t state_key[PRIM_KEY];
	bool has_archive;
	struct attachment archive;
};
/* On the primary device: appends the sealed grant.  ERR_CHECKSUM when the server's offer
 * is not the one that was scanned: no key may go there. */
int linking_seal(const struct linking_offer *o, const struct linking_code *scanned,
		 const struct linking_grant *g, struct rand *r, struct buf *out,
		 char digits[LINKING_DIGITS + 1], struct err *e);
/* On the new device.  Spans of the grant are borrowed from `clear`, which is appended to
 * and secret.  ERR_CHECKSUM when it was not sealed for this offer. */
int linking_open(const struct linking_offer *o, const uint8_t seed[LINKING_KEM_SEED],
		 const void *sealed, size_t n, struct buf *clear, struct linking_grant *g,
		 char digits[LINKING_DIGITS + 1], struct err *e);

#endif
