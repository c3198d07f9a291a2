/* The private halves of what this device has published, so that others can begin a
 * session while it is away.
 *
 *   kind                made                        private half lives
 *   signed, per suite   every 7 days                till 30 days after its successor
 *   KEM last resort     every 7 days                the same
 *   one-time            100 on the server, refilled till a session uses it, or 90 days
 *   KEM one-time        20, refilled at 6           after it left the server
 *
 * A message may wait 30 days in the inbox, and its sender has used the keys that were
 * there: so a signed prekey's end is counted from its successor and not from its birth.
 * The server hands out one-time keys by ascending id; what is left there are the newest.
 *
 * The life of keys, each line one commit of the row:
 *   keyring_tend()       makes what is missing, drops what is over
 *   keyring_publish()    public halves and signatures of what is not known to be there;
 *                        send them, again if no answer came: the bytes are the same
 *   keyring_published()  the server has them
 *   sessions_take()      a session has begun with them
 *   keyring_settle()     caught up with the inbox: the one-time keys used are wiped
 *
 * Row, version 1, little-endian, numbers as varints unless said:
 *   1 version, next id, count, then per key: 1 kind, 1 flags (1 published, 2 used,
 *   4 retired), id, made ms, [retired ms], secret (32, KEM 64);
 *   count, then per handshake seen: 32 EK, suite, ids of its prekeys: signed, one-time,
 *   KEM */
#ifndef QUIPU_CLIENT_E2EE_KEYRING_H
#define QUIPU_CLIENT_E2EE_KEYRING_H

#include "base/proto/prekey.h"
#include "client/e2ee/identity.h"

#define KEYRING_DAY_MS 86400000ull

enum {
	KEYRING_ONE_TIME_FULL = 100,
	KEYRING_ONE_TIME_LOW = 25, /* on the server */
	KEYRING_KEM_FULL = 20,
	KEYRING_KEM_LOW = 6,
	KEYRING_FRESH_DAYS = 7,	   /* then a signed one gets a successor */
	KEYRING_RETIRED_DAYS = 30, /* what a message may wait in the inbox */
	KEYRING_TAKEN_DAYS = 90,
	KEYRING_ONE_TIME_MAX = 1000,
	KEYRING_KEM_MAX = 250,	/* private; oldest out first */
	KEYRING_SEEN_MAX = 2000 /* the same */
};

enum keyring_kind {
	KEYRING_SIGNED_CLASSIC = 1,
	KEYRING_SIGNED_HYBRID = 2, /* the suite's number */
	KEYRING_ONE_TIME = 3,
	KEYRING_KEM_ONE_TIME = 4,
	KEYRING_KEM_LAST = 5
};

struct keyring_key {
	uint8_t kind;
	bool published, used;
	uint32_t id; /* of one count for all kinds; ascending */
	uint64_t made_ms;
	uint64_t retired_ms;	       /* its successor was published; 0: it is the newest */
	uint8_t secret[PRIM_KEM_SEED]; /* X25519: the first 32 bytes */
};

/* A handshake that was answered.  While the private keys that it named live, it could
 * be sent again. */
struct keyring_seen {
	uint8_t ek[PRIM_KEY];
	uint8_t suite;
	uint32_t spk_id, opk_id, kem_id; /* 0: none */
};

struct keyring {
	uint32_t next_id;
	unsigned n, cap, n_seen, cap_seen;
	struct keyring_key *keys;  /* by ascending id */
	struct keyring_seen *seen; /* oldest first */
};

void keyring_init(struct keyring *p);
void keyring_release(struct keyring *p); /* wipes */
void keyring_encode(const struct keyring *p, struct buf *out);
int keyring_decode(struct keyring *p, const void *in, size_t len, struct err *e);

/* What the server has of ours, unused (GET /v1/keys/count); zeros before the first
 * publication. */
struct keyring_left {
	unsigned one_time, kem;
};
/* True when the row has changed.  To be called after catching up, once a day, and when
 * the server says that keys run low. */
bool keyring_tend(struct keyring *p, unsigned suites, const struct keyring_left *left,
		  uint64_t now_ms, struct rand *rand);
/* The public halves of all that the server may not have, signed, for PUT /v1/keys.
 * Returns the last id for keyring_published(); 0: there is nothing to publish. */
uint32_t keyring_publish(const struct keyring *p, const struct identity *self, struct prekeys *out);
/* The server has all keys up to this id. */
void keyring_published(struct keyring *p, uint32_t last_id, uint64_t now_ms);
bool keyring_settle(struct keyring *p); /* true when the row has changed */

/* ---- for session_set.c */

const struct keyring_key *keyring_find(const struct keyring *p, enum keyring_kind kind,
				       uint32_t id);
bool keyring_seen(const struct keyring *p, const uint8_t ek[PRIM_KEY]);
void keyring_use(struct keyring *p, const struct keyring_seen *handshake);

#endif
