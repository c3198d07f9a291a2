/* One content, closed for many devices and opened by one: the front door of end-to-end
 * encryption between devices.  docs/internals/encryption.md tells the whole story.
 *
 * Pure: keys, state, time and dice come in; bytes and new state go out.  Nothing here
 * has a disk or a socket, so the order is the caller's, and it matters:
 *
 *   sending    load the rows of all devices -> letter_seal() -> encode them anew ->
 *              commit rows, body and keys in one transaction -> then the frame leaves.
 *              Sent again: those bytes, never a second letter_seal().
 *   receiving  load the row of the sender's device and the keyring -> letter_open() ->
 *              commit content and changed rows in one transaction -> then `recv`.
 *
 *   who              what                           row
 *   identity.h       this device's keys             one, hardly ever changes
 *   keyring.h        what it has published          one
 *   session_set.h       sessions with another device   one per device
 *
 * Whoever loses a commit throws the objects away and loads the rows again.  The same
 * struct is not for two threads. */
#ifndef QUIPU_CLIENT_E2EE_ENVELOPE_H
#define QUIPU_CLIENT_E2EE_ENVELOPE_H

#include "client/e2ee/session_set.h"

/* One device that shall be able to open it: of the recipient, or an own other one. */
struct letter_to {
	const struct peer *peer;
	struct sessions *sessions; /* changes; none twice */
	enum session_kind kind;	   /* out: `kind` and `bytes` of its key (protocol.md) */
	struct buf key;		   /* out: initialised by letter_seal(), the caller releases */
};

/* Close `content` for all n devices; with NULL an empty message: keys without a body,
 * which answer a heartbeat or a handshake.  Appends to `body`.  When it fails, nothing
 * is to be committed or sent, and *failed tells which device it was:
 *   ERR_NO_SESSION  sessions_need() says SESSIONS_NONE: take a bundle, sessions_begin()
 *   ERR_DAMAGED     its row holds no fit key
 * Draws 32 bytes for the payload, then 32 for each device whose ratchet turns. */
int letter_seal(const struct identity *self, struct letter_to *to, unsigned n, const void *content,
		size_t len, uint64_t now_ms, struct rand *rand, struct buf *body, unsigned *failed,
		struct err *e);

struct letter_opened {
	struct buf content;   /* the caller wipes it (prim_wipe_buf) */
	bool empty;	      /* an empty message: no content */
	bool keyring_changed; /* a new session: the keyring has changed too */
	bool heartbeat;	      /* answer with an empty message, so that the ratchet turns */
};

/* Open what came from `from`, a device of its account's checked list.  When it fails,
 * nothing has changed; the errors are those of sessions_try(), and ERR_CHECKSUM also
 * when the body is not the one that the key belongs to.  docs/internals/encryption.md says what each
 * asks for. */
int letter_open(const struct identity *self, struct keyring *keyring, const struct peer *from,
		struct sessions *sessions, enum session_kind kind, const void *key, size_t key_len,
		const void *body, size_t body_len, uint64_t now_ms, struct letter_opened *opened,
		struct err *e);

#endif
