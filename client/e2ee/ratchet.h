/* The Double Ratchet (Perrin, Marlinspike 2016) with OMEMO 2's parameters, for both
 * suites; docs/internals/encryption.md has the table.
 *
 *        root --DH--> root --DH--> root          a root step per change of direction
 *                |            |
 *              chain        chain                HMAC 0x02: the next chain key
 *              0 1 2 3      0 1 2                HMAC 0x01: a message's key
 *
 * A new ratchet key of our own is made when we next send, not when the peer's arrives
 * (section 6.5 of the paper allows it): the old private key is wiped at once, and
 * opening needs no randomness.
 *
 * Opening is in two calls.  ratchet_try() reads the state and changes nothing; what it
 * found out is a step, which ratchet_take() makes.  So nothing that does not
 * authenticate, or whose content turns out bad, leaves a trace. */
#ifndef QUIPU_CLIENT_E2EE_RATCHET_H
#define QUIPU_CLIENT_E2EE_RATCHET_H

#include "base/buf.h"
#include "base/cursor.h"
#include "base/err.h"
#include "client/e2ee/primitives.h"

enum {
	RATCHET_JUMP = 1000,   /* messages that one message may pass over in a chain */
	RATCHET_KEPT = 1000,   /* keys of passed messages; the oldest go first */
	RATCHET_CHAINS = 5,    /* receiving chains; the oldest goes with its keys */
	RATCHET_TEXT_MAX = 512 /* bytes that a message carries */
};

/* A receiving chain: messages under one ratchet key of the peer. */
struct ratchet_chain {
	uint8_t pk[PRIM_KEY];
	uint8_t key[PRIM_KEY]; /* of message n; zeros once closed */
	uint32_t n;	       /* all below were opened, passed over or given up */
	bool closed;	       /* the peer has begun another: n is its end */
};

/* The key of a message that was passed over. */
struct ratchet_kept {
	uint8_t pk[PRIM_KEY]; /* of its chain */
	uint8_t key[PRIM_KEY];
	uint32_t n;
};

struct ratchet {
	uint8_t root[PRIM_KEY];
	uint8_t peer[PRIM_KEY];		    /* its newest ratchet key, or its signed prekey */
	uint8_t pk[PRIM_KEY], sk[PRIM_KEY]; /* ours; zeros while `turn` */
	uint8_t send[PRIM_KEY];		    /* sending chain; zeros while `turn` */
	uint32_t send_n, pn;
	bool turn; /* the next message sent makes a root step first */
	unsigned n_chains;
	struct ratchet_chain chains[RATCHET_CHAINS]; /* newest first */
	unsigned n_kept, cap_kept;
	struct ratchet_kept *kept; /* oldest first */
};

/* What one received message would change. */
struct ratchet_step {
	uint8_t pk[PRIM_KEY];	/* the message's chain */
	uint8_t root[PRIM_KEY]; /* new chain: the root after it */
	uint8_t from[PRIM_KEY]; /* new chain: its first key */
	uint32_t n, pn;
	int chain; /* in chains[]; -1: a new one */
	int kept;  /* in kept[]; -1: none */
};

/* After a handshake: `secret` is what both derived, the prekey is the responder's. */
void ratchet_init_initiator(struct ratchet *r, const uint8_t secret[PRIM_KEY],
			    const uint8_t spk[PRIM_KEY]);
void ratchet_init_responder(struct ratchet *r, const uint8_t secret[PRIM_KEY],
			    const uint8_t spk[PRIM_KEY], const uint8_t spk_sk[PRIM_KEY]);
void ratchet_release(struct ratchet *r); /* wipes */

/* Make the root step that the next message needs, if any; draws 32 bytes.  Harmless
 * when nothing is sent after all.  ERR_DAMAGED when the state holds no fit key. */
int ratchet_turn(struct ratchet *r, struct rand *rand);
/* Append an OMEMOAuthenticatedMessage.  After ratchet_turn(); len <= RATCHET_TEXT_MAX. */
void ratchet_seal(struct ratchet *r, const void *ad, size_t ad_len, const void *in, size_t len,
		  struct buf *out);

/* Open an OMEMOAuthenticatedMessage into `out` (RATCHET_TEXT_MAX + 16 bytes).
 *   ERR_FORMAT     no such message
 *   ERR_REPEATED   its key was used, or given up
 *   ERR_TOO_LARGE  it passes over more than RATCHET_JUMP messages
 *   ERR_CHECKSUM   it does not authenticate: another session, or a forgery */
int ratchet_try(const struct ratchet *r, const void *ad, size_t ad_len, const void *in, size_t len,
		uint8_t *out, size_t *out_len, struct ratchet_step *step);
/* The state moves on.  `step` is of the last ratchet_try(), with no change between;
 * it is wiped. */
void ratchet_take(struct ratchet *r, struct ratchet_step *step);
/* Is this the ratchet key of a chain that we know? */
bool ratchet_knows(const struct ratchet *r, const uint8_t pk[PRIM_KEY]);

/* Part of a session's row (session_set.h has the format).  Never more than size_max, so
 * that room can be made before secrets are written. */
size_t ratchet_size_max(const struct ratchet *r);
void ratchet_encode(const struct ratchet *r, struct buf *out);
/* ERR_FORMAT; nothing is to be released then. */
int ratchet_decode(struct ratchet *r, struct cursor *c);

#endif
