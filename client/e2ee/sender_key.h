/* Group messages: one ciphertext for all members, under a key of the sending device.
 *
 * Each device has a sender key per group, a chain that only goes forward and a pair for
 * signatures, and hands it to every member device through their session.  Who has it can
 * open what comes from then on, and nothing older; only who has the secret half of the
 * pair can write.
 *
 *	seed of message i = HMAC-SHA-256(chain, 0x01); next chain = HMAC(chain, 0x02)
 *	keys = HKDF-SHA-256(seed, "Quipu Group Message"): cipher 32, MAC 32, IV 16
 *	AD = "quipu/1 group" 0 group (8) gepoch (4) account (8) device (4), big-endian
 *
 *	message = header | ciphertext | MAC (16) | signature (64)
 *	header      CBOR {1 key id u, 2 iteration u, 3 gepoch u}
 *	ciphertext  AES-256-CBC of the content, padded to a multiple of 128 bytes
 *	MAC         HMAC-SHA-256 over AD, header, ciphertext
 *	signature   Ed25519 over "quipu/1 group-msg" 0 AD, header, ciphertext, MAC
 *
 * Both structs are the caller's, as rows of its store: senderkey per own group,
 * senderkeys per group and sending device.  What changed is stored before the message
 * leaves, or together with the opened content (docs/internals/encryption.md). */
#ifndef QUIPU_CLIENT_E2EE_SENDER_KEY_H
#define QUIPU_CLIENT_E2EE_SENDER_KEY_H

#include "base/err.h"
#include "base/crypto/sign.h"
#include "client/e2ee/fields.h"
#include "client/e2ee/primitives.h"

enum {
	SENDERKEY_MESSAGES = 1000, /* then a new key */
	SENDERKEY_JUMP_MAX = 2000, /* messages that may be missing in front of one */
	SENDERKEY_KEPT_MAX = 2000, /* seeds of missing ones per chain, oldest out first */
	SENDERKEY_CHAINS_MAX = 5,  /* per sending device, oldest out first */
	SENDERKEY_PAD = 128
};
#define SENDERKEY_LIFE_MS (7 * 86400000ull) /* then a new key */

/* Whose message for whom; all of it is authenticated. */
struct senderkey_from {
	uint64_t group;
	uint32_t gepoch; /* version of the group that it was encrypted for */
	uint64_t account;
	uint32_t device;
};

/* ---- the own key */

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
/* A member or a member's device left: it must not read on. */
static inline void senderkey_retire(struct senderkey *k)
{
	k->retired = true;
}
/* Before the next message comes a new key, handed to all members. */
bool senderkey_due(const struct senderkey *k, uint64_t now_ms);
/* What a member device is given (the data of a CONTENT_SENDER_KEY), from the next
 * message on: CBOR {1 group u, 2 key id u, 3 iteration u, 4 chain b32, 5 public b32}.
 * Appends; secret. */
void senderkey_offer(const struct senderkey *k, uint64_t group, struct buf *out);
/* Appends a message; the chain moves.  ERR_CLOSED, and nothing changed, when a new key
 * is due. */
int senderkey_seal(struct senderkey *k, const struct senderkey_from *from, const void *content,
		   size_t n, uint64_t now_ms, struct buf *out);
/* The row, version 1: CBOR {1 version u, 2 key id u, 3 iteration u, 4 chain b32, 5 seed
 * of the pair b32, 6 born u ms, 7 retired u 0 or 1}. */
void senderkey_put(const struct senderkey *k, struct buf *out);
int senderkey_get(struct senderkey *k, const void *p, size_t n, struct err *e);

/* ---- the keys of another device */

struct senderkey_chain {
	uint32_t id, iteration;
	uint8_t chain[PRIM_KEY], sign_pk[SIGN_PUBLIC_LEN];
	/* Seeds of messages that did not come yet: iteration (4, big-endian) and 32 bytes
	 * each, ascending. */
	struct buf kept;
};
struct senderkeys {
	unsigned n; /* newest last */
	struct senderkey_chain chains[SENDERKEY_CHAINS_MAX];
};

/* What senderkey_offer() wrote, for which group: the caller checks that the sender is a
 * member, loads the row of that device and adds it. */
struct senderkey_offered {
	uint64_t group;
	uint32_t id, iteration;
	uint8_t chain[PRIM_KEY], sign_pk[SIGN_PUBLIC_LEN];
};
int senderkey_offered(struct senderkey_offered *o, const void *p, size_t n, struct err *e);

void senderkeys_init(struct senderkeys *s);
void senderkeys_release(struct senderkeys *s); /* wipes */
/* A known key stays as it is, since its chain may have gone on; ERR_EXISTS when the id
 * is known with another pair. */
int senderkeys_add(struct senderkeys *s, const struct senderkey_offered *o);
/* Appends the content to `out` (secret).  When it fails, nothing has changed:
 *	ERR_FORMAT      no such message
 *	ERR_NO_SESSION  the key is unknown: ask for it, keep the message
 *	ERR_SIGNATURE   not written by this device for this group and epoch
 *	ERR_CHECKSUM    written by it, but not under this key
 *	ERR_REPEATED    opened before, or older than what is kept
 *	ERR_TOO_LARGE   too many are missing in front of it */
int senderkeys_open(struct senderkeys *s, const struct senderkey_from *from, const void *msg,
		    size_t n, struct buf *out);
/* The version of the group that a message says it was encrypted for; 0: no such message. */
uint32_t senderkeys_gepoch(const void *msg, size_t n);
/* The row, version 1: CBOR {1 version u, 2 [{1 key id u, 2 iteration u, 3 chain b32,
 * 4 public b32, 5 kept b}]}. */
void senderkeys_put(const struct senderkeys *s, struct buf *out);
/* `s` is initialised; on an error it is empty. */
int senderkeys_get(struct senderkeys *s, const void *p, size_t n, struct err *e);

#endif
