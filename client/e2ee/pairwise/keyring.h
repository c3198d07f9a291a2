/* The private prekeys of this device. Their public keys are published so that other devices can
 * start a session while this one is offline.
 *
 * Signed prekeys (one per suite) and the last-resort KEM prekey are rotated every 7 days. An
 * old key is kept for 30 days after its successor is published, because a message that uses it
 * can wait that long in the inbox. A one-time prekey is deleted after use, or 90 days after
 * it was found to be claimed from the server. The server serves one-time prekeys in ascending
 * ID order, so those that remain are the newest.
 *
 * Life cycle; the caller stores the keyring after each step that changes it:
 *   keyring_maintain()        generates missing keys and deletes expired ones
 *   keyring_prepare_upload()  signs the unpublished keys; a retry yields the same bytes
 *   keyring_mark_published()  records that the server accepted them
 *   session_set_commit()      marks the one-time prekeys of a new session as used
 *   keyring_delete_used()     wipes those prekeys once the inbox has been read to its end
 *
 * Stored format, version 1. Sizes are in bytes, and other integers are varints:
 *   version (1), next ID
 *   count, then per key: kind (1), flags (1; 1 published, 2 used, 4 retired), ID,
 *     creation time in ms, [retirement time in ms], private key (32, or 64 for KEM)
 *   count, then per handshake: EK prefix (8), suite (1), signed, one-time and KEM prekey IDs */
#ifndef QUIPU_CLIENT_E2EE_PAIRWISE_KEYRING_H
#define QUIPU_CLIENT_E2EE_PAIRWISE_KEYRING_H

#include "base/proto/prekey.h"
#include "client/e2ee/pairwise/identity.h"

#define KEYRING_DAY_MS 86400000ull

/* One-time prekeys, X25519 and KEM, are refilled to FULL when the server has LOW or fewer. The
 * device stores at most MAX private keys, and evicts the oldest. */
enum {
	KEYRING_ONE_TIME_FULL = 100,
	KEYRING_ONE_TIME_LOW = 25,
	KEYRING_KEM_FULL = 20,
	KEYRING_KEM_LOW = 6,
	KEYRING_ROTATION_DAYS = 7, /* rotation interval of signed prekeys */
	KEYRING_RETIRED_DAYS = 30, /* lifetime of a replaced key; the default inbox retention */
	KEYRING_CLAIMED_DAYS = 90, /* lifetime of a one-time prekey after its claim */
	KEYRING_ONE_TIME_MAX = 1000,
	KEYRING_KEM_MAX = 250,
	KEYRING_SEEN_MAX = 8192, /* handshakes stored; more than the largest group has devices */
	KEYRING_HANDSHAKE_ID = 8 /* bytes */
};

enum keyring_kind {
	KEYRING_SIGNED_CLASSIC = 1,
	KEYRING_SIGNED_HYBRID = 2, /* these two equal the suite numbers */
	KEYRING_ONE_TIME = 3,
	KEYRING_KEM_ONE_TIME = 4,
	KEYRING_KEM_LAST_RESORT = 5
};

struct keyring_key {
	uint8_t kind; /* enum keyring_kind */
	bool published, used;
	uint32_t id; /* from one counter shared by all kinds */
	uint64_t created_ms;
	uint64_t retired_ms;	       /* when it was claimed or replaced, or 0 */
	uint8_t secret[PRIM_KEM_SEED]; /* X25519 keys use the first 32 bytes */
};

/* An accepted handshake. It is remembered to detect replays for as long as its prekeys exist. */
struct keyring_handshake {
	/* Derived from the shared secret, which eight different ephemeral keys yield (RFC 7748,
	 * section 7). */
	uint8_t id[KEYRING_HANDSHAKE_ID];
	uint8_t suite;
	uint32_t spk_id, opk_id, kem_id; /* signed, one-time and KEM prekey; 0 if not used */
};

struct keyring {
	uint32_t next_id;
	unsigned n, cap, n_seen, cap_seen; /* length and capacity of `keys`, then of `seen` */
	struct keyring_key *keys;	   /* sorted by ID */
	struct keyring_handshake *seen;	   /* oldest first */
};

void keyring_init(struct keyring *keyring);
void keyring_release(struct keyring *keyring); /* wipes the keys */
void keyring_encode(const struct keyring *keyring, struct buf *out);
int keyring_decode(struct keyring *keyring, const void *in, size_t len, struct err *e);

/* The numbers of unclaimed one-time prekeys on the server (GET /v1/keys/count). Both are zero
 * before the first upload. */
struct keyring_counts {
	unsigned one_time, kem;
};
/* Rotates, refills and expires prekeys, and returns true if the keyring changed. Call it after
 * catching up with the inbox, once a day, and when the server reports that prekeys are low. */
bool keyring_maintain(struct keyring *keyring, unsigned suites,
		      const struct keyring_counts *remaining, uint64_t now_ms, struct rand *rand);

/* Returns true if keyring_maintain() is due at once, because the signed prekey was deleted. */
bool keyring_is_exhausted(const struct keyring *keyring);

/* Fills `out` with the signed public keys not yet published, for PUT /v1/keys. Returns the
 * highest ID among them, or 0 if there are none. */
uint32_t keyring_prepare_upload(const struct keyring *keyring, const struct device_identity *self,
				struct prekeys *out);

/* Records that the server has accepted all keys up to last_id, and retires their predecessors. */
void keyring_mark_published(struct keyring *keyring, uint32_t last_id, uint64_t now_ms);
/* Makes the current signed and last-resort prekeys part of the next upload. */
void keyring_mark_unpublished(struct keyring *keyring);
bool keyring_delete_used(struct keyring *keyring); /* returns true if the keyring changed */

/* ---- used by session.c and session_set.c ------------------------------------------------- */

const struct keyring_key *keyring_find(const struct keyring *keyring, enum keyring_kind kind,
				       uint32_t id);
bool keyring_is_replay(const struct keyring *keyring, const uint8_t id[KEYRING_HANDSHAKE_ID]);
/* If the list of handshakes becomes full, this deletes the oldest one's signed prekey, because
 * forgetting only the handshake would allow its replay. */
void keyring_record_handshake(struct keyring *keyring, const struct keyring_handshake *handshake);

#endif
