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
 *   header      CBOR {1 key ID u, 2 iteration u, 3 group epoch u, 4 a prefix of the hash of that
 *               epoch's change b16} (notation in fields.h)
 *   ciphertext  AES-256-CBC of the content, padded to a multiple of 128 bytes
 *   MAC         HMAC-SHA-256(AD | header | ciphertext)
 *   signature   Ed25519("quipu/1 group-msg" | 0x00 | AD | header | ciphertext | MAC)
 *
 * The caller stores one sender_key per group, and one sender_key_record per group and remote
 * device. It must store changed state before it sends a message, or together with decrypted
 * content. */
#ifndef QUIPU_CLIENT_E2EE_GROUP_SENDER_KEY_H
#define QUIPU_CLIENT_E2EE_GROUP_SENDER_KEY_H

#include "base/err.h"
#include "base/crypto/sign.h"
#include "client/e2ee/fields.h"
#include "client/e2ee/primitives.h"

enum {
	SENDER_KEY_MESSAGES_MAX = 1000, /* messages before the key is rotated */
	SENDER_KEY_MAX_SKIP = 2000,	/* iterations that one message may skip */
	SENDER_KEY_SKIPPED_MAX = 2000,	/* stored seeds per chain; the oldest are evicted */
	SENDER_KEY_CHAINS_MAX = 5,	/* per remote device; the oldest is evicted */
	SENDER_KEY_STATE_HASH = 16,
	SENDER_KEY_PAD = 128
};
#define SENDER_KEY_LIFETIME_MS (7 * 86400000ull) /* age at which the key is rotated */

/* The group and sender of a message, authenticated as associated data. */
struct sender_key_context {
	uint64_t group;
	uint32_t gepoch; /* group epoch at the time of encryption */
	uint64_t account;
	uint32_t device;
	uint8_t state_hash[SENDER_KEY_STATE_HASH]; /* identifies the history up to that epoch */
};

/* ---- this device's sender key ------------------------------------------------------------ */

struct sender_key {
	uint32_t id;	    /* random, not 0 */
	uint32_t iteration; /* of the next message */
	uint8_t chain[PRIM_KEY];
	struct sign_key sign;
	uint64_t created_ms;
	bool retired; /* see sender_key_retire() */
};

void sender_key_generate(struct sender_key *k, uint64_t now_ms, struct rand *r);
void sender_key_wipe(struct sender_key *k);

/* Forces a rotation, so that a removed member or device cannot read later messages. */
static inline void sender_key_retire(struct sender_key *k)
{
	k->retired = true;
}
/* Returns true if a new key must be generated and distributed before the next message. */
bool sender_key_needs_rotation(const struct sender_key *k, uint64_t now_ms);

/* Appends the sender key distribution message, which is the data of a CONTENT_SENDER_KEY: CBOR
 * {1 group u, 2 key ID u, 3 iteration u, 4 chain key b32, 5 public key b32}. The caller must
 * wipe `out`. */
void sender_key_encode_distribution(const struct sender_key *k, uint64_t group, struct buf *out);

/* Appends an encrypted message and advances the chain. Returns ERR_CLOSED, without changing
 * anything, if the key needs rotation. */
int sender_key_encrypt(struct sender_key *k, const struct sender_key_context *from,
		       const void *content, size_t n, uint64_t now_ms, struct buf *out);

/* The stored format is CBOR {1 version u = 1, 2 key ID u, 3 iteration u, 4 chain key b32, 5
 * signing seed b32, 6 creation time in ms u, 7 retired u (0 or 1)}. */
void sender_key_encode(const struct sender_key *k, struct buf *out);
int sender_key_decode(struct sender_key *k, const void *p, size_t n, struct err *e);

/* ---- sender keys of a remote device ------------------------------------------------------ */

struct sender_key_chain {
	uint32_t id, iteration;
	uint8_t chain[PRIM_KEY], sign_pk[SIGN_PUBLIC_LEN];
	/* Skipped messages in ascending order, each as iteration (4, big-endian) and seed (32). */
	struct buf skipped;
};
struct sender_key_record {
	unsigned n; /* number of chains; the newest is last */
	struct sender_key_chain chains[SENDER_KEY_CHAINS_MAX];
};

/* A decoded distribution message. The caller must verify that its sender is a member of `group`
 * before adding it to that device's record. */
struct sender_key_distribution {
	uint64_t group;
	uint32_t id, iteration;
	uint8_t chain[PRIM_KEY], sign_pk[SIGN_PUBLIC_LEN];
};
int sender_key_decode_distribution(struct sender_key_distribution *distribution, const void *p,
				   size_t n, struct err *e);

void sender_key_record_init(struct sender_key_record *record);
void sender_key_record_release(struct sender_key_record *record); /* wipes the keys */
/* Adds a chain. An existing chain is left unchanged, because it may have advanced. Returns
 * ERR_EXISTS if the key ID is in use with a different signing key. */
int sender_key_record_add(struct sender_key_record *record,
			  const struct sender_key_distribution *distribution);

/* Appends the plaintext to `out`, which the caller must wipe. On failure no state changes:
 *   ERR_FORMAT      the message is malformed
 *   ERR_NO_SESSION  the sender key is unknown; request it and keep the message
 *   ERR_SIGNATURE   the signature is not valid for this device, group and epoch
 *   ERR_CHECKSUM    the signature is valid but the MAC is not
 *   ERR_REPEATED    the message key was already used or evicted
 *   ERR_TOO_LARGE   the message skips too many iterations */
int sender_key_decrypt(struct sender_key_record *record, const struct sender_key_context *from,
		       const void *msg, size_t n, struct buf *out);

/* Sets the group epoch and its hash from a message's header. They are authentic once the message
 * has been decrypted. Returns false if it is malformed. */
bool sender_key_message_state(const void *msg, size_t n, struct sender_key_context *from);
/* Returns the unauthenticated ID of the message's key, or 0. */
uint32_t sender_key_message_id(const void *msg, size_t n);

/* The stored format is CBOR {1 version u = 1, 2 [{1 key ID u, 2 iteration u, 3 chain key b32, 4
 * public key b32, 5 skipped b}]}. */
void sender_key_record_encode(const struct sender_key_record *record, struct buf *out);

/* Decodes into an initialized, empty record. It stays empty on ERR_FORMAT or ERR_VERSION. */
int sender_key_record_decode(struct sender_key_record *record, const void *p, size_t n,
			     struct err *e);

#endif
