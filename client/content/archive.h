/* Format of the message history that an account transfers to a newly linked device. The history
 * is sent in chunks, newest first, so that recent messages appear early.
 *
 * A chunk is the data of a CONTENT_HISTORY message. It is a sequence of CBOR maps (notation in
 * fields.h): one header, then one map per message.
 *
 *   header   {1 target device u, 2 chunk index u, 3 chunk count u}
 *   message  {1 conversation u, 2 author u, 3 device u, 4 seq u, 5 lamport u,
 *             6 time in ms u, 7 message ID b16, 8 class u (1 or 3), 9 flags u, 10 content b}
 *
 * The content is encoded as in content.h, or is the raw text of an unencrypted message. */
#ifndef QUIPU_CLIENT_CONTENT_ARCHIVE_H
#define QUIPU_CLIENT_CONTENT_ARCHIVE_H

#include "client/content/content.h"

enum {
	ARCHIVE_CHUNK_MAX = 60000, /* bytes; fits a message body once encrypted */
	ARCHIVE_CHUNKS_MAX = 2048, /* 117 MiB; older messages are omitted */
	ARCHIVE_CONTENT_MAX = ARCHIVE_CHUNK_MAX - 256 /* longer messages are omitted */
};
enum { ARCHIVE_PLAIN = 1, ARCHIVE_DELIVERED = 2, ARCHIVE_READ = 4 };

struct archive_header {
	uint32_t device, index, n_chunks;
};
struct archive_message {
	uint64_t conversation, author, seq, lamport, time_ms;
	uint32_t device;
	uint8_t mid[CONTENT_MID_LEN];
	uint8_t cls, flags;
	struct span content; /* points into the input */
};

/* Append a chunk header and a message, respectively. */
void archive_encode_header(const struct archive_header *h, struct buf *out);
void archive_encode_message(const struct archive_message *m, struct buf *out);

/* Decodes a chunk header and positions `c` at the first message. Returns 0 or ERR_FORMAT. */
int archive_open(struct cursor *c, struct archive_header *h, const void *p, size_t n);

/* Decodes the next message. Returns false at the end, or with c->bad set on malformed input. */
bool archive_next(struct cursor *c, struct archive_message *m);

#endif
