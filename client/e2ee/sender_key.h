/* Group encryption with sender keys, as in Signal: one ciphertext serves all members.
 *
 * For each group a device has a sender key, consisting of a chain key and a signing key pair.
 * It distributes the chain key and the public key through pairwise sessions. A recipient can
 * decrypt later messages but not earlier ones, and cannot forge any.
 *
 *   seed        HMAC-SHA-256(chain key, 0x01); the next chain key uses 0x02
 *   keys        HKDF-SHA-256(seed, "Quipu Group Message"): cipher (32), MAC (32), IV (16)
 *   AD          "quipu/1 group" | 0x00 | group (8) | group epoch (4) | account (8) |
 *               device (4), all big-endian
 *   message     header | ciphertext | MAC (16) | signature (64)
 *   header      CBOR {1 key ID u, 2 iteration u, 3 group epoch u} (notation in fields.h)
 *   ciphertext  AES-256-CBC of the content, padded to a multiple of 128 bytes
 *   MAC         HMAC-SHA-256(AD | header | ciphertext)
 *   signature   Ed25519("quipu/1 group-msg" | 0x00 | AD | header | ciphertext | MAC)
 *
 * The caller stores one sender_key per group, and one sender_key_record per group and remote
 * device. It must store changed state before it sends a message, or together with decrypted
 * content. */
#ifndef QUIPU_CLIENT_E2EE_SENDER_KEY_H
#define QUIPU_CLIENT_E2EE_SENDER_KEY_H

#include "base/err.h"
#include "base/crypto/sign.h"
#include "client/e2ee/fields.h"
#include "client/e2ee/primitives.h"

enum {
	SENDERKEY_MESSAGES = 1000, /* messages before the key is rotated */
	SENDERKEY_JUMP_MAX = 2000, /* iterations that one message may skip */
	SENDERKEY_KEPT_MAX = 2000, /* stored seeds per chain; the oldest are evicted */
	SENDERKEY_CHAINS_MAX = 5,  /* per remote device; the oldest is evicted */
	SENDERKEY_PAD = 128
};
#define SENDERKEY_LIFE_MS (7 * 86400000ull) /* age at which the key is rotated */

/* The group and sender of a message, authenticated as associated data. */
struct senderkey_from {
	uint64_t group;
	uint32_t gepoch; /* group epoch at the time of encryption */
	uint64_t account;
	uint32_t device;
};

/* ---- this device's sender key ------------------------------------------------------------ */

struct senderkey {
	uint32_t id;	    /* random, not 0 */
	uint32_t iteration; /* of the next message */
	uint8_t chain[PRIM_KEY];
	struct sign_key sign;
	uint64_t born_ms;
	bool retired;
};

void senderkey_make(struct senderkey *k, uint64_t now_ms, struct rand *r);
void senderkey_wipe(struct senderkey *k);

/* Forces a rotation, so that a removed member or device cannot read later messages. */
static inline void senderkey_retire(struct senderkey *k)
{
	k->retired = true;
}
/* Returns true if a new key must be generated and distributed before the next message. */
bool senderkey_due(const struct senderkey *k, uint64_t now_ms);

/* Appends the sender key distribution message, which is the data of a CONTENT_SENDER_KEY: CBOR
 * {1 group u, 2 key ID u, 3 iteration u, 4 chain key b32, 5 public key b32}. The caller must
 * wipe `out`. */
void senderkey_offer(const struct senderkey *k, uint64_t group, struct buf *out);

/* Appends an encrypted message and advances the chain. Returns ERR_CLOSED, without changing
 * anything, if the key needs rotation. */
int senderkey_seal(struct senderkey *k, const struct senderkey_from *from, const void *content,
		   size_t n, uint64_t now_ms, struct buf *out);

/* The stored format is CBOR {1 version u = 1, 2 key ID u, 3 iteration u, 4 chain key b32, 5
 * signing seed b32, 6 creation time in ms u, 7 retired u (0 or 1)}. */
void senderkey_put(const struct senderkey *k, struct buf *out);
int senderkey_get(struct senderkey *k, const void *p, size_t n, struct err *e);

/* ---- sender keys of a remote device ------------------------------------------------------ */

struct senderkey_chain {
	uint32_t id, iteration;
	uint8_t chain[PRIM_KEY], sign_pk[SIGN_PUBLIC_LEN];
	/* Skipped messages in ascending order, each as iteration (4, big-endian) and seed (32). */
	struct buf kept;
};
struct senderkeys {
	unsigned n; /* number of chains; the newest is last */
	struct senderkey_chain chains[SENDERKEY_CHAINS_MAX];
};

/* A decoded distribution message. The caller must verify that its sender is a member of `group`
 * before adding it to that device's record. */
struct senderkey_offered {
	uint64_t group;
	uint32_t id, iteration;
	uint8_t chain[PRIM_KEY], sign_pk[SIGN_PUBLIC_LEN];
};
int senderkey_offered(struct senderkey_offered *o, const void *p, size_t n, struct err *e);

void senderkeys_init(struct senderkeys *s);
void senderkeys_release(struct senderkeys *s); /* wipes the keys */
/* Adds a chain. An existing chain is left unchanged, because it may have advanced. Returns
 * ERR_EXISTS if the key ID is in use with a different signing key. */
int senderkeys_add(struct senderkeys *s, const struct senderkey_offered *o);

/* Appends the plaintext to `out`, which the caller must wipe. On failure no state changes:
 *   ERR_FORMAT      the message is malformed
 *   ERR_NO_SESSION  the sender key is unknown; request it and keep the message
 *   ERR_SIGNATURE   the signature is not valid for this device, group and epoch
 *   ERR_CHECKSUM    the signature is valid but the MAC is not
 *   ERR_REPEATED    the message key was already used or evicted
 *   ERR_TOO_LARGE   the message skips too many iterations */
int senderkeys_open(struct senderkeys *s, const struct senderkey_from *from, const void *msg,
		    size_t n, struct buf *out);

/* Returns the unauthenticated group epoch in a message's header, or 0 if it is malformed. */
uint32_t senderkeys_gepoch(const void *msg, size_t n);

/* The stored format is CBOR {1 version u = 1, 2 [{1 key ID u, 2 iteration u, 3 chain key b32, 4
 * public key b32, 5 skipped b}]}. */
void senderkeys_put(const struct senderkeys *s, struct buf *out);

/* Decodes into an initialized, empty record. It stays empty on ERR_FORMAT or ERR_VERSION. */
int senderkeys_get(struct senderkeys *s, const void *p, size_t n, struct err *e);

#endif
