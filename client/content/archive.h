/* Format of the message history that an account transfers to a newly linked device. The history
 * is sent in chunks, newest first, so that recent messages appear early.
 *
 * A chunk is the data of a CONTENT_HISTORY message. It is a sequence of CBOR maps (notation in
 * fields.h): one header, then one map per message.
 *
 *   header   {1 target device u, 2 chunk index u, 3 chunk count u}
 *   message  {1 conversation u, 2 author u, 3 device u, 4 seq u, 5 lamport u,
 *             6 time in ms u, 7 message ID b16, 8 record class u, 9 flags u, 10 content b}
 *
 * The content is encoded as in content.h, or is the raw text of an unencrypted message. */
#ifndef QUIPU_CLIENT_CONTENT_ARCHIVE_H
#define QUIPU_CLIENT_CONTENT_ARCHIVE_H

#include "base/proto/message_class.h"
#include "client/content/content.h"

enum {
	ARCHIVE_CHUNK_MAX = 60000, /* bytes; fits a message body once encrypted */
	ARCHIVE_CHUNKS_MAX = 2048, /* 117 MiB; older messages are omitted */
	ARCHIVE_CONTENT_MAX = ARCHIVE_CHUNK_MAX - 256 /* longer messages are omitted */
};
/* Flags of a message. ARCHIVE_PLAIN means that it was sent without end-to-end encryption. */
enum { ARCHIVE_PLAIN = 1, ARCHIVE_DELIVERED = 2, ARCHIVE_READ = 4 };

struct archive_header {
	uint32_t device;	  /* the newly linked device */
	uint32_t index, n_chunks; /* position of this chunk, from 0, and the total */
};
struct archive_message {
	uint64_t conversation;	      /* the other account, or the group */
	uint64_t author, seq;	      /* sending account, and its device's sequence number */
	uint64_t lamport, time_ms;    /* Lamport timestamp and Unix time */
	uint32_t device;	      /* sending device */
	uint8_t mid[CONTENT_MID_LEN]; /* message ID */
	uint8_t cls;		      /* CLASS_MESSAGE or CLASS_CONTROL */
	uint8_t flags;		      /* ARCHIVE_PLAIN and so on */
	struct span content;	      /* points into the input */
};

/* Append a chunk header and a message, respectively. */
void archive_encode_header(const struct archive_header *h, struct buf *out);
void archive_encode_message(const struct archive_message *m, struct buf *out);

/* Decodes a chunk header and positions `c` at the first message. Returns 0 or ERR_FORMAT. */
int archive_open(struct cursor *c, struct archive_header *h, const void *p, size_t n);

/* Decodes the next message. Returns false at the end, or with c->bad set on malformed input. */
bool archive_next(struct cursor *c, struct archive_message *m);

#endif
