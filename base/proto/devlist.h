/* The signed list of an account's devices and their public keys.
 *
 * The account identity key (AIK) signs the list, and each device signs an ownership proof with
 * its own identity key (IK). Each list includes the hash of its predecessor. The server stores
 * and serves lists but cannot forge them. A list's epoch is its version number.
 *
 * The encoding is deterministic CBOR followed by a 64-byte signature:
 *
 *   { 1: account u64, 2: epoch u32 (from 1), 3: hash of the previous list (zeros in the first),
 *     4: days since 1970, 5: AIK, 6: [ device ... ], 7: succession (optional) }
 *   device = { 1: ID u32, 2: IK, 3: auth key, 4: [ suite ... ], 5: flags, 6: proof,
 *              7: encrypted state key (optional) }
 *
 *               key      label                  signed data
 *   signature   AIK      "quipu/1 device-list"  the CBOR
 *   proof       IK       "quipu/1 device"       account u64 | AIK | auth key
 *   succession  old AIK  "quipu/1 succession"   account u64 | old AIK | new AIK | previous hash
 *   recovery    AIK      "quipu/1 recovery"     hash of the latest list | IK | auth key
 *
 * The hash of a list is the SHA-256 of its encoding, including the signature.
 *
 * The succession signature authorizes a change of AIK. A list may also change the AIK without
 * one, because the old key may be lost. The server decides whether to accept such a list, and
 * clients must warn about the change. */
#ifndef QUIPU_BASE_PROTO_DEVLIST_H
#define QUIPU_BASE_PROTO_DEVLIST_H

#include "base/err.h"
#include "base/crypto/hash.h"
#include "base/crypto/sign.h"

#define DEVLIST_DEVICES_MAX 6
#define DEVLIST_SUITES_MAX 4
#define DEVLIST_BYTES_MAX 1636
#define DEVLIST_FINGERPRINT_LEN 16
#define DEVLIST_STATE_KEY_LEN 72

/* Device flags. A primary device may link further devices to the account. The next primary device
 * is to sign the next list, and has no other rights until then. Unknown bits are preserved and
 * ignored. */
enum { DEVLIST_PRIMARY = 1, DEVLIST_NEXT_PRIMARY = 2 };

struct devlist_device {
	uint32_t device; /* Non-zero ID, assigned by the server and never reused. */
	uint32_t flags;
	uint8_t identity[SIGN_PUBLIC_LEN]; /* The identity key (IK). */
	uint8_t auth[SIGN_PUBLIC_LEN];	   /* The key with which it signs requests to the server. */
	uint8_t proof[SIGN_LEN];	   /* Ownership proof; see devlist_prove(). */
	uint8_t suites[DEVLIST_SUITES_MAX]; /* Cipher suites, preferred first; zero-padded. */
	bool has_state_key;
	/* The secret that the account's devices share, encrypted to this one. */
	uint8_t state_key[DEVLIST_STATE_KEY_LEN];
};

struct devlist {
	uint64_t account;	      /* Non-zero, with the top bit clear. */
	uint32_t epoch;		      /* 1 for the first list, then one more for each. */
	uint32_t day;		      /* Date of the list, in days since 1970. */
	uint32_t n;		      /* Number of devices; at least 1. */
	bool has_succession;	      /* Whether `succession` is present. */
	uint8_t previous[SHA256_LEN]; /* Hash of the previous list; zeros in the first. */
	uint8_t aik[SIGN_PUBLIC_LEN];
	uint8_t succession[SIGN_LEN];
	struct devlist_device devices[DEVLIST_DEVICES_MAX]; /* Sorted by ID. */
	uint8_t signature[SIGN_LEN];
	uint8_t hash[SHA256_LEN]; /* Set by devlist_sign() and devlist_decode(). */
	/* Likewise. A prefix of the SHA-256 of the account (u64) and the AIK. */
	uint8_t fingerprint[DEVLIST_FINGERPRINT_LEN];
};

/* Decodes a list without verifying its signatures. Returns 0, or ERR_FORMAT if it is invalid or
 * not canonically encoded. */
int devlist_decode(struct devlist *l, const void *p, size_t n, struct err *e);
void devlist_encode(struct buf *out, const struct devlist *l);

/* ---- Signing ----------------------------------------------------------------------------- */

/* Creates a device's ownership proof, which binds its keys to the account. */
void devlist_prove(uint8_t proof[SIGN_LEN], uint64_t account, const uint8_t aik[SIGN_PUBLIC_LEN],
		   const uint8_t auth[SIGN_PUBLIC_LEN], const struct sign_key *identity);

/* Authorizes a new AIK with the old one. Set l->account, l->aik and l->previous first. */
void devlist_sign_succession(struct devlist *l, const struct sign_key *old_aik);

/* Sets the signature and hash. Call it after all other fields are final. */
void devlist_sign(struct devlist *l, const struct sign_key *aik);

/* Shows the server that a registering device holds the AIK of `l`, and will sign its successor. */
void devlist_prove_recovery(uint8_t proof[SIGN_LEN], const struct devlist *l,
			    const uint8_t identity[SIGN_PUBLIC_LEN],
			    const uint8_t auth[SIGN_PUBLIC_LEN], const struct sign_key *aik);

/* ---- Verification ------------------------------------------------------------------------ */

/* Verifies a device's public keys and its proof from devlist_prove(). */
bool devlist_proof_valid(const uint8_t proof[SIGN_LEN], uint64_t account,
			 const uint8_t aik[SIGN_PUBLIC_LEN], const uint8_t auth[SIGN_PUBLIC_LEN],
			 const uint8_t identity[SIGN_PUBLIC_LEN]);

/* Verifies a proof from devlist_prove_recovery(). */
bool devlist_recovery_valid(const uint8_t proof[SIGN_LEN], const struct devlist *l,
			    const uint8_t identity[SIGN_PUBLIC_LEN],
			    const uint8_t auth[SIGN_PUBLIC_LEN]);

/* Verifies only that the AIK has signed the list. */
bool devlist_signature_valid(const struct devlist *l);

/* Verifies the signature, the public keys and the ownership proofs. Returns 0 or ERR_SIGNATURE.
 * Use devlist_compare() to check that the AIK is the one known for the account. */
int devlist_verify(const struct devlist *l, struct err *e);

enum devlist_step {
	DEVLIST_SAME,	  /* The identical list. */
	DEVLIST_NEXT,	  /* The next epoch, with the same AIK. */
	DEVLIST_ROTATED,  /* The next epoch, with a new AIK signed by the old one. */
	DEVLIST_REPLACED, /* The next epoch, with a new AIK and no succession signature. */
	DEVLIST_OLDER,	  /* An earlier epoch. */
	DEVLIST_GAP,	  /* Intermediate lists are missing. */
	/* A conflicting history. Keep both lists as evidence of server equivocation. */
	DEVLIST_FORKED,
	DEVLIST_REUSED, /* An existing device ID has different keys. */
	DEVLIST_FOREIGN /* A different account, or an invalid succession signature. */
};
/* Classifies `l` relative to the known list `old`. Both must have passed devlist_verify(). */
enum devlist_step devlist_compare(const struct devlist *old, const struct devlist *l);
const char *devlist_step_name(enum devlist_step s);

/* Returns the entry for `device`, or NULL if it is not listed. */
const struct devlist_device *devlist_device(const struct devlist *l, uint32_t device);
/* Likewise, for the device with this identity key. */
const struct devlist_device *devlist_find_identity(const struct devlist *l,
						   const uint8_t ik[SIGN_PUBLIC_LEN]);

#endif
