/* One session: a handshake and the ratchet that runs from it.
 *
 *   OFFERED    we began; every message repeats the key exchange, so that any one of them
 *              may arrive first
 *   ANSWERED   the peer has used it, or began it: messages are the ratchet's alone
 *
 * What goes over the wire is suite (1 byte) and protobuf: an OMEMOKeyExchange or an
 * OMEMOAuthenticatedMessage (omemo.h).  session_set.h has the row's format. */
#ifndef QUIPU_CLIENT_E2EE_SESSION_H
#define QUIPU_CLIENT_E2EE_SESSION_H

#include "client/e2ee/handshake.h"
#include "client/e2ee/omemo.h"
#include "client/e2ee/keyring.h"
#include "client/e2ee/ratchet.h"

/* `kind` of a `key` in docs/reference/protocol.md. */
enum session_kind { SESSION_KEY_EXCHANGE = 1, SESSION_MESSAGE = 2 };

struct session {
	enum suite suite;
	bool initiator, answered;
	uint64_t made_ms;
	uint32_t sent;	      /* messages sealed */
	uint8_t ek[PRIM_KEY]; /* names the handshake */
	uint8_t ad[HANDSHAKE_AD_MAX];
	uint32_t spk_id, opk_id, kem_id;
	uint8_t kem_ct[PRIM_KEM_CT]; /* initiator, suite 2, till it is answered */
	struct ratchet ratchet;
};

/* With a verified bundle; NULL when a key in it is no good (handshake.h).  Draws what
 * handshake_start() draws. */
struct session *session_begin(const struct identity *self, const struct peer *peer,
			      const struct prekey_bundle *b, uint64_t now_ms, struct rand *rand);
/* The other side: `x` came in a message.  *session is new, or NULL and
 * ERR_PREKEY or ERR_INVALID. */
int session_answer(struct session **session, enum suite suite, const struct identity *self,
		   const struct peer *peer, const struct keyring *keyring,
		   const struct omemo_exchange *x, uint64_t now_ms);
void session_free(struct session *s); /* wipes; NULL is fine */

/* Is it between this device and that identity key? */
bool session_is_with(const struct session *s, const struct peer *peer);
/* After ratchet_turn(). */
enum session_kind session_seal(struct session *s, const void *in, size_t len, struct buf *out);

size_t session_size_max(const struct session *s);
void session_encode(const struct session *s, struct buf *out);
struct session *session_decode(struct cursor *c); /* NULL: damaged */

#endif
