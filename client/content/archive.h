/* The compressed container in which a device's history reaches a linked device or a backup.
 *
 * A block is a raw DEFLATE stream (RFC 1951) of records. A record is its kind (1 byte), the length
 * of its data (unsigned LEB128) and the data. Readers skip records of unknown kinds.
 *
 * A chunk is the data of a CONTENT_HISTORY message: a CBOR map (notation in fields.h), followed
 * by a block.
 *
 *   {1 target device u, 2 transfer ID u, 3 chunk index u, 4 last chunk u (0 or 1)}
 *
 * Compression makes the size of a block depend on its text. A block is written once and holds
 * hundreds of messages, so an attacker who can insert messages cannot probe it adaptively. */
#ifndef QUIPU_CLIENT_CONTENT_ARCHIVE_H
#define QUIPU_CLIENT_CONTENT_ARCHIVE_H

#include "base/err.h"
#include "client/e2ee/fields.h"

enum {
	ARCHIVE_RAW_MAX = 2 << 20,	 /* bytes in a block before compression */
	ARCHIVE_CHUNK_BLOCK_MAX = 60000, /* bytes in the block of a chunk; fits a message body */
};

enum archive_kind {
	ARCHIVE_MESSAGE = 1,   /* a chat message (client/timeline/export.h) */
	ARCHIVE_TIMELINE = 2,  /* another record of the timeline, such as an edit */
	ARCHIVE_CONTACT = 3,   /* a pin, a profile or a group's title; see contacts_export() */
	ARCHIVE_STATE = 4,     /* the account state (crdt.h); not in history transfers */
	ARCHIVE_CONTINUED = 5, /* the start of the next chunk's first record; only in chunks */
	ARCHIVE_MANIFEST = 6,  /* the chunks of a backup (backup.h) */
};

struct archive_record {
	uint8_t kind; /* enum archive_kind */
	struct bytes data;
};

/* ---- Blocks ------------------------------------------------------------------------------ */

struct archive_writer;

/* Starts a block that will have at most `limit` bytes, which must be at least 1024. */
struct archive_writer *archive_begin(size_t limit);
/* Adds a record. Returns false, without adding it, if it might not fit. */
bool archive_add(struct archive_writer *w, enum archive_kind kind, struct bytes data);
/* Appends the block to `out`, which the caller wipes, and frees the writer. */
void archive_finish(struct archive_writer *w, struct buf *out);

/* Replaces the content of `records`, which the caller wipes, with the decompressed block. Returns
 * ERR_FORMAT if the block or the framing of its records is malformed, or if it is too large. */
int archive_unpack(struct bytes block, struct buf *records);
/* Appends a record in the form that archive_unpack() returns. */
void archive_put(struct buf *records, enum archive_kind kind, struct bytes data);
/* Decodes the next record of an unpacked block. Returns false at the end. */
bool archive_next(struct cursor *c, struct archive_record *r);

/* ---- Chunks ------------------------------------------------------------------------------ */

struct archive_header {
	uint32_t device;   /* the device that the chunk is for */
	uint64_t transfer; /* random; the same in all chunks of a transfer */
	uint32_t index;	   /* from 0 */
	bool last;
};

void archive_encode_header(const struct archive_header *h, struct buf *out);

/* Decodes a chunk's header and positions `c` at its block. Returns 0 or ERR_FORMAT. */
int archive_open(struct cursor *c, struct archive_header *h, const void *p, size_t n);

#endif
