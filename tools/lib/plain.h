/* Messages that are not encrypted, for accounts without keys (`quipu --plain`, tests of
 * the server), and what terminals may show of a stranger's text.
 *
 *   class 1   the text, UTF-8
 *   class 2   u8 kind (1 delivered, 2 read), then 1..PLAIN_RECEIPT_MAX message
 *             ids of 16 bytes, sent by who received them to who wrote them
 *
 * What people say to each other is client/e2ee/content.h. */
#ifndef QUIPU_TOOLS_LIB_PLAIN_H
#define QUIPU_TOOLS_LIB_PLAIN_H

#include "base/buf.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define PLAIN_RECEIPT_MAX 256
#define PLAIN_RECEIPT_TTL_S (7 * 86400)

enum message_class { CLASS_VOID = 0, CLASS_MESSAGE = 1, CLASS_RECEIPT = 2, CLASS_EVENT = 7 };
enum receipt_kind { RECEIPT_DELIVERED = 1, RECEIPT_READ = 2 };

void plain_receipt(struct buf *b, enum receipt_kind kind, const uint8_t *mids, unsigned n);
/* *mids: n ids, borrowed. */
bool plain_receipt_parse(const uint8_t *p, size_t n, enum receipt_kind *kind, const uint8_t **mids,
			 unsigned *count);
/* A stranger's text for a terminal: broken UTF-8 and control characters (but not
 * newlines, when `lines`) are shown as \xNN.  What follows a newline is moved in, or
 * a text could pretend to be several messages.  Appended with a zero that is not
 * counted. */
void plain_printable(struct buf *b, const void *p, size_t n, bool lines);
/* Message id of what the user named: sending it twice sends it once. */
void plain_mid(uint8_t mid[16], uint64_t from, uint64_t to, const char *name, uint64_t line);

#endif
