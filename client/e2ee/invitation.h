/* An invitation into a group: a text that goes from hand to hand, also as a QR code.  Who has
 * it may join, until an admin ends the link or somebody is removed.
 *
 *	quipu:group/1/BYTES in base64url: nothing that a shell would take for itself
 *	bytes = group (8, big-endian) | seed (32) | made (16) | title, UTF-8
 *
 * The seed is that of the link's key (base/proto/group_change.h, 9 and 10).  `made` is the begin of
 * the hash of the change that made the link, so that the server cannot lead anybody into a
 * group of its own that has the same number and the same link. */
#ifndef QUIPU_CLIENT_E2EE_INVITATION_H
#define QUIPU_CLIENT_E2EE_INVITATION_H

#include "base/err.h"
#include "base/crypto/sign.h"

enum {
	INVITATION_MADE = 16,
	INVITATION_BYTES = 8 + SIGN_SEED_LEN + INVITATION_MADE, /* without a title */
	INVITATION_TITLE_MAX = 256
};

struct invitation {
	uint64_t group; /* 0: there is none */
	uint8_t seed[SIGN_SEED_LEN];
	uint8_t made[INVITATION_MADE];
	char title[INVITATION_TITLE_MAX + 1]; /* "": it does not say */
};

/* Append the bytes, the text. */
void invitation_put(const struct invitation *i, struct buf *out);
void invitation_text(const struct invitation *i, struct buf *out);
/* ERR_VERSION for a text of another version, ERR_FORMAT for any other one. */
int invitation_get(struct invitation *i, const void *p, size_t n);
int invitation_read(struct invitation *i, const char *text, size_t n);

#endif
