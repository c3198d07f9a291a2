/* The signed device list: which devices an account has, and by which keys they are
 * known.  The account identity (AIK) signs it, each device proves that it owns the keys
 * listed for it, and each list names the hash of the one before.  The account's shard
 * keeps and hands out lists but cannot make one.
 *
 * Bytes: deterministic CBOR, then the signature (64 bytes).
 *
 *   { 1: account u64, 2: epoch u32, from 1, 3: hash of the previous list (zeros in the
 *     first), 4: day since 1970, 5: AIK, 6: [ device ... ], 7: succession, or absent }
 *   device = { 1: number u32, 2: IK, 3: auth key, 4: [ suite ... ], 5: flags, 6: proof }
 *
 *   signature   AIK, "quipu/1 device-list", the CBOR
 *   proof       IK, "quipu/1 device", account u64 | AIK | auth key
 *   succession  the AIK of the previous list, "quipu/1 succession",
 *               account u64 | old AIK | new AIK | hash of the previous list
 *   hash        SHA-256 of all bytes, signature included
 *
 * A list of another AIK without field 7 is well formed too (the old key is lost): who
 * may publish such a one is the shard's question, and contacts must be told. */
#ifndef QUIPU_BASE_PROTO_DEVLIST_H
#define QUIPU_BASE_PROTO_DEVLIST_H

#include "base/err.h"
#include "base/crypto/hash.h"
#include "base/crypto/sign.h"

#define DEVLIST_DEVICES_MAX 6
#define DEVLIST_SUITES_MAX 4
#define DEVLIST_BYTES_MAX 1186

enum { DEVLIST_PRIMARY = 1 }; /* flags; others are kept and mean nothing yet */

struct devlist_device {
	uint32_t device; /* number given by the shard, not 0, never used twice */
	uint32_t flags;
	uint8_t identity[SIGN_PUBLIC_LEN]; /* IK */
	uint8_t auth[SIGN_PUBLIC_LEN];
	uint8_t proof[SIGN_LEN];
	uint8_t suites[DEVLIST_SUITES_MAX]; /* in order of preference, then 0 */
};

struct devlist {
	uint64_t account; /* not 0, top bit clear */
	uint32_t epoch;
	uint32_t day;
	uint32_t n;    /* of devices, 1 to 6 */
	bool succeeds; /* `succession` is there */
	uint8_t previous[SHA256_LEN];
	uint8_t aik[SIGN_PUBLIC_LEN];
	uint8_t succession[SIGN_LEN];
	struct devlist_device devices[DEVLIST_DEVICES_MAX]; /* ascending by number */
	uint8_t signature[SIGN_LEN];
	uint8_t hash[SHA256_LEN]; /* made by devlist_sign() and devlist_decode() */
};

/* ---- bytes.  Only the one spelling is accepted: ERR_FORMAT. */

int devlist_decode(struct devlist *l, const void *p, size_t n, struct err *e);
void devlist_encode(struct buf *out, const struct devlist *l);

/* ---- making one: fill in, let each device prove, succeed if AIK is new, sign */

void devlist_prove(uint8_t proof[SIGN_LEN], uint64_t account, const uint8_t aik[SIGN_PUBLIC_LEN],
		   const uint8_t auth[SIGN_PUBLIC_LEN], const struct sign_key *identity);
/* `l` has account, aik and previous. */
void devlist_succeed(struct devlist *l, const struct sign_key *old_aik);
void devlist_sign(struct devlist *l, const struct sign_key *aik);

/* ---- judging one */

/* Signature and proofs, and that all keys are good ones: ERR_SIGNATURE.  It says
 * nothing of whether this AIK is the account's: that is devlist_follows(). */
int devlist_verify(const struct devlist *l, struct err *e);

enum devlist_step {
	DEVLIST_SAME,	   /* the very same bytes */
	DEVLIST_NEXT,	   /* the next one, by the same AIK */
	DEVLIST_SUCCEEDED, /* the next one, by a new AIK that the old one signed */
	DEVLIST_REPLACED,  /* the next one, by a new AIK that nobody vouches for */
	DEVLIST_OLDER,	   /* an epoch that is over */
	DEVLIST_GAP,	   /* lists between the two are missing */
	DEVLIST_FORKED,	   /* equal epoch with other bytes, or the next one on top of
			    * another history: proof of a lying server; keep both */
	DEVLIST_REUSED,	   /* a device's number with other keys */
	DEVLIST_FOREIGN	   /* another account's, or a succession that is not signed */
};
/* What `l` is after `old`.  Both have passed devlist_verify(). */
enum devlist_step devlist_follows(const struct devlist *old, const struct devlist *l);
const char *devlist_step_name(enum devlist_step s);

/* NULL when it is not listed. */
const struct devlist_device *devlist_device(const struct devlist *l, uint32_t device);
/* The suite that two devices speak: the highest that both list, so that nobody is
 * talked down; 0: none. */
unsigned devlist_suite(const struct devlist_device *a, const struct devlist_device *b);

#endif
