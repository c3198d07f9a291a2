/* The format of unencrypted messages, which `quipu --plain` and server tests use, and escaping
 * of untrusted text. For encrypted messages, see client/content/content.h.
 *
 *   CLASS_MESSAGE   UTF-8 text
 *   CLASS_RECEIPT   u8 receipt_kind, then 1 to PLAIN_RECEIPT_MAX message IDs of 16 bytes each */
#ifndef QUIPU_TOOLS_LIB_PLAIN_H
#define QUIPU_TOOLS_LIB_PLAIN_H

#include "base/buf.h"
#include "base/proto/message_class.h"
#include "tools/lib/display.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define PLAIN_RECEIPT_MAX 256
#define PLAIN_RECEIPT_TTL_S (7 * 86400)

enum receipt_kind { RECEIPT_DELIVERED = 1, RECEIPT_READ = 2 };

/* Appends a receipt to `b`. `mids` holds `n` message IDs of 16 bytes each. */
void plain_receipt(struct buf *b, enum receipt_kind kind, const uint8_t *mids, unsigned n);

/* Decodes a receipt. *mids points to *count IDs inside `p`. Returns false if it is malformed. */
bool plain_receipt_parse(const uint8_t *p, size_t n, enum receipt_kind *kind, const uint8_t **mids,
			 unsigned *count);

/* Derives a message ID from a user-chosen idempotency key `name` and a line number, so that a
 * repeated send is deduplicated. */
void plain_mid(uint8_t mid[16], uint64_t from, uint64_t to, const char *name, uint64_t line);

#endif
