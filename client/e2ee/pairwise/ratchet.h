/* The Double Ratchet algorithm (Perrin and Marlinspike, 2016) with the parameters of OMEMO 2.
 * Both cipher suites use it.
 *
 * A new ratchet key pair is generated at the next send, not when the remote key arrives
 * ("Deferring new ratchet key generation" in the specification). The old private key can thus
 * be wiped at once, and decryption needs no randomness.
 *
 * Decryption has two phases. ratchet_try_decrypt() leaves the state unchanged and returns a
 * pending update, which ratchet_commit() applies. A forged message, or one whose content proves
 * invalid, therefore has no effect on the state. */
#ifndef QUIPU_CLIENT_E2EE_PAIRWISE_RATCHET_H
#define QUIPU_CLIENT_E2EE_PAIRWISE_RATCHET_H

#include "base/buf.h"
#include "base/cursor.h"
#include "base/err.h"
#include "client/e2ee/primitives.h"

enum {
	RATCHET_MAX_SKIP = 1000,    /* MAX_SKIP: keys that one message may skip in a chain */
	RATCHET_SKIPPED_MAX = 1000, /* stored skipped keys; the oldest are evicted */
	RATCHET_CHAINS = 5,	    /* receiving chains; the oldest is evicted with its keys */
	RATCHET_PLAINTEXT_MAX = 512 /* bytes per message */
};

/* A receiving chain, identified by the remote ratchet public key. */
struct ratchet_chain {
	uint8_t pk[PRIM_KEY];
	uint8_t key[PRIM_KEY]; /* CKr: chain key for message n; zero once closed */
	uint32_t n;	       /* Nr: number of the next expected message */
	bool closed;	       /* a newer chain exists, and n is this chain's length */
};

/* The key of a skipped message (an entry of MKSKIPPED). */
struct ratchet_skipped_key {
	uint8_t pk[PRIM_KEY]; /* identifies the chain */
	uint8_t key[PRIM_KEY];
	uint32_t n;
};

struct ratchet {
	uint8_t root_key[PRIM_KEY];
	uint8_t remote_pk[PRIM_KEY];	    /* DHr: initially the responder's signed prekey */
	uint8_t pk[PRIM_KEY], sk[PRIM_KEY]; /* DHs: zero while dh_step_pending */
	uint8_t send_chain_key[PRIM_KEY];   /* CKs: zero while dh_step_pending */
	uint32_t send_n, pn;  /* Ns and PN: lengths of this and the previous sending chain */
	bool dh_step_pending; /* the next send must first perform a DH ratchet step */
	unsigned n_chains;
	struct ratchet_chain chains[RATCHET_CHAINS]; /* newest first */
	unsigned n_skipped, cap_skipped;
	struct ratchet_skipped_key *skipped; /* oldest first */
};

/* The state change that a received message causes once it is committed. */
struct ratchet_update {
	uint8_t pk[PRIM_KEY];	     /* identifies the message's chain */
	uint8_t root_key[PRIM_KEY];  /* for a new chain: the next root key */
	uint8_t chain_key[PRIM_KEY]; /* for a new chain: its first chain key */
	uint32_t n, pn;		     /* N and PN from the message header */
	int chain;		     /* index in chains[], or -1 for a new chain */
	int skipped;		     /* index in skipped[], or -1 */
};

/* Initialize the ratchet from the handshake's shared secret and the responder's signed prekey. */
void ratchet_init_initiator(struct ratchet *r, const uint8_t secret[PRIM_KEY],
			    const uint8_t spk[PRIM_KEY]);
void ratchet_init_responder(struct ratchet *r, const uint8_t secret[PRIM_KEY],
			    const uint8_t spk[PRIM_KEY], const uint8_t spk_sk[PRIM_KEY]);
void ratchet_release(struct ratchet *r); /* wipes the keys */

/* Performs the pending DH ratchet step, if any, using 32 random bytes. This is harmless if no
 * message follows. Returns ERR_CORRUPT if the stored remote key is invalid. */
int ratchet_prepare_send(struct ratchet *r, struct rand *rand);

/* Encrypts at most RATCHET_PLAINTEXT_MAX bytes and appends an OMEMOAuthenticatedMessage. Call
 * ratchet_prepare_send() first. */
void ratchet_encrypt(struct ratchet *r, const void *ad, size_t ad_len, const void *in, size_t len,
		     struct buf *out);

/* Decrypts an OMEMOAuthenticatedMessage into `out` (RATCHET_PLAINTEXT_MAX + 16 bytes).
 *   ERR_FORMAT     the message is malformed
 *   ERR_REPEATED   its message key was already used or evicted
 *   ERR_TOO_LARGE  it skips more than RATCHET_MAX_SKIP messages
 *   ERR_CHECKSUM   authentication failed: it is forged or belongs to another session */
int ratchet_try_decrypt(const struct ratchet *r, const void *ad, size_t ad_len, const void *in,
			size_t len, uint8_t *out, size_t *out_len, struct ratchet_update *update);

/* Applies and wipes `update`. The ratchet must not have changed since the ratchet_try_decrypt()
 * call that produced it. */
void ratchet_commit(struct ratchet *r, struct ratchet_update *update);

/* Returns true if a receiving chain exists for this ratchet public key. */
bool ratchet_has_chain(const struct ratchet *r, const uint8_t pk[PRIM_KEY]);

/* Returns an upper bound of the encoded size, so that the caller can reserve the buffer before
 * secrets are written to it. session_set.h describes the format. */
size_t ratchet_size_max(const struct ratchet *r);
void ratchet_encode(const struct ratchet *r, struct buf *out);

/* Decodes a ratchet. After ERR_FORMAT there is nothing to release. */
int ratchet_decode(struct ratchet *r, struct cursor *c);

#endif
