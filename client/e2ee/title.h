/* The title of a group in its signed changes (base/proto/group_change.h, 6): the group's shard judges
 * who may give one, and cannot read it.
 *
 *	sealed = XChaCha20-Poly1305 box, the nonce zeros: a key seals one title
 *	box    = UTF-8 text | 0x80 | zeros up to a multiple of 64
 *	AD     = "quipu/1 group-title" 0 group (8, big-endian)
 *
 * Members get the text and the key in a message (CONTENT_GROUP, data), and believe the text
 * when it is the one that was sealed. */
#ifndef QUIPU_CLIENT_E2EE_TITLE_H
#define QUIPU_CLIENT_E2EE_TITLE_H

#include "client/e2ee/fields.h"
#include "client/e2ee/primitives.h"

/* Appends at most GROUPCHANGE_DATA_MAX bytes for a text of CONTENT_TITLE_MAX. */
void title_seal(const uint8_t key[PRIM_KEY], uint64_t group, struct span text, struct buf *out);
bool title_is(const void *sealed, size_t n, const struct span *key, uint64_t group,
	      struct span text);

#endif
