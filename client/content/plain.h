/* The format of unencrypted messages, which QUIPU_SEND_UNENCRYPTED and server tests use. For
 * encrypted messages, see content.h.
 *
 *   CLASS_MESSAGE   the text
 *   CLASS_RECEIPT   u8 1 (delivered) or 2 (read), then 1 to CONTENT_MESSAGES_MAX message IDs */
#ifndef QUIPU_CLIENT_CONTENT_PLAIN_H
#define QUIPU_CLIENT_CONTENT_PLAIN_H

#include "client/content/content.h"

/* Appends the unencrypted form of a CONTENT_DELIVERED or CONTENT_READ. */
void plain_encode_receipt(const struct content *c, struct buf *out);

/* Decodes a receipt into `c`, which then points into `body`. Returns false if it is malformed. */
bool plain_decode_receipt(struct content *c, struct span body);

#endif
