/* Old messages for a device that is new: what the devices of an account have said and
 * heard, in pieces, the newest first, so that it can show a screen early.
 *
 * A piece is the data of a CONTENT_HISTORY: CBOR {1 device u that it is for, 2 number u of
 * the piece, from 0, 3 pieces u in all}, then one map for each message:
 *
 *	{1 conversation u, 2 author u, 3 device u, 4 seq u, 5 lamport u, 6 time u ms,
 *	 7 mid b16, 8 class u 1 or 3, 9 flags u, 10 content b}
 *
 * The content is as it was encrypted (content.h), or the text of one that was not. */
#ifndef QUIPU_CLIENT_E2EE_ARCHIVE_H
#define QUIPU_CLIENT_E2EE_ARCHIVE_H

#include "client/e2ee/content.h"

enum {
	ARCHIVE_PIECE_MAX = 60000,		      /* bytes; sealed it fits a body */
	ARCHIVE_PIECES_MAX = 2048,		      /* 117 MiB; older messages stay behind */
	ARCHIVE_CONTENT_MAX = ARCHIVE_PIECE_MAX - 256 /* a longer one stays behind */
};
enum { ARCHIVE_PLAIN = 1, ARCHIVE_DELIVERED = 2, ARCHIVE_READ = 4 };

struct archive_head {
	uint32_t device, number, pieces;
};
struct archived {
	uint64_t conversation, author, seq, lamport, time_ms;
	uint32_t device;
	uint8_t mid[CONTENT_MID];
	uint8_t cls, flags;
	struct span content; /* borrowed */
};

void archive_head_put(const struct archive_head *h, struct buf *out);
void archive_put(const struct archived *m, struct buf *out);

/* Reads the head; the cursor then stands before the messages.  ERR_FORMAT */
int archive_open(struct cursor *c, struct archive_head *h, const void *p, size_t n);
/* The next message; false at the end, or where the cursor is bad. */
bool archive_next(struct cursor *c, struct archived *m);

#endif
