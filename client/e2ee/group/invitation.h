/* Group invite links, shared as text or as a QR code. Any holder of the link can join until an
 * admin revokes it or a member is removed.
 *
 *   link   "quipu:group/1/" | base64url(bytes), which needs no shell quoting
 *   bytes  group (8, big-endian) | seed (32) | change hash (16) | title in UTF-8
 *
 * The seed generates the invite's signing key (base/proto/group_change.h). The change hash is
 * the truncated hash of the group change that created the invite. It prevents the server from
 * substituting a different group with the same ID and invite key. */
#ifndef QUIPU_CLIENT_E2EE_GROUP_INVITATION_H
#define QUIPU_CLIENT_E2EE_GROUP_INVITATION_H

#include "base/err.h"
#include "base/crypto/sign.h"

enum {
	INVITATION_HASH_LEN = 16,
	INVITATION_BYTES = 8 + SIGN_SEED_LEN + INVITATION_HASH_LEN, /* without the title */
	INVITATION_TITLE_MAX = 256
};

struct invitation {
	uint64_t group; /* 0 if there is no invitation */
	uint8_t seed[SIGN_SEED_LEN];
	uint8_t change_hash[INVITATION_HASH_LEN];
	char title[INVITATION_TITLE_MAX + 1]; /* may be empty */
};

/* Append the binary form and the link, respectively. */
void invitation_encode(const struct invitation *i, struct buf *out);
void invitation_format_link(const struct invitation *i, struct buf *out);

/* Parse the binary form and the link, respectively. They return ERR_FORMAT for malformed input,
 * or ERR_VERSION for a link of an unsupported version. */
int invitation_decode(struct invitation *i, const void *p, size_t n);
int invitation_parse_link(struct invitation *i, const char *text, size_t n);

#endif
