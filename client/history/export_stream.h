/* The encrypted stream of an export file (docs/reference/disk-format.md). Integers are big-endian.
 *
 *   file    "QUIPUBAK" | version (4) = 4 | length (4) | wrapped secret | frame... | empty frame
 *   secret  file key (32) | account (8), wrapped with the passphrase (client/e2ee/key_wrap.h)
 *   frame   length (4) | XChaCha20-Poly1305 ciphertext and tag of a block
 *
 * client/content/archive.h defines blocks. The file key is random, and a frame's nonce is its
 * number, so frames cannot be reordered, repeated or moved to another file. Only the last frame
 * has no plaintext, which makes truncation evident.
 *
 * Functions that return int return 0, an error of the callback or one of those listed. */
#ifndef QUIPU_CLIENT_HISTORY_EXPORT_STREAM_H
#define QUIPU_CLIENT_HISTORY_EXPORT_STREAM_H

#include "client/content/archive.h"
#include "client/e2ee/key_wrap.h"

/* The host's access to the file. Each callback returns 0 or an error code. */
struct export_file {
	int (*append)(void *arg, const void *p, size_t n, struct err *e);
	/* Sets *got to less than n only at the end of the file. */
	int (*read)(void *arg, uint64_t offset, void *p, size_t n, size_t *got, struct err *e);
	void *arg;
};

/* The caller zeroes it and sets `file`, and finally calls export_stream_release(). */
struct export_stream {
	const struct export_file *file;
	uint64_t account;
	uint8_t key[PRIM_KEY];
	uint64_t frames;	       /* number of the next frame */
	uint64_t offset, first_offset; /* when reading: of the next and of the first frame */
	struct archive_writer *block;  /* when writing */
	struct buf frame;
};
void export_stream_release(struct export_stream *s);

/* Writes the header. The passphrase is as in key_wrap_encrypt(), whose errors this returns. */
int export_stream_create(struct export_stream *s, uint64_t account, struct bytes passphrase,
			 struct key_wrap_cost cost, struct rand *r, struct err *e);
/* Adds a record of at most ARCHIVE_RAW_MAX - 16 bytes. */
int export_stream_add(struct export_stream *s, enum archive_kind kind, struct bytes data,
		      struct err *e);
int export_stream_finish(struct export_stream *s, struct err *e);

/* Reads the header and sets s->account. Returns ERR_VERSION if the file is not an export of a
 * supported version, ERR_PERM for a wrong passphrase, ERR_CORRUPT or ERR_NOMEM. */
int export_stream_open(struct export_stream *s, struct bytes passphrase, struct err *e);
/* Unpacks the next block as archive_unpack() does, or sets *end after the last one and returns
 * to the first. Returns ERR_CORRUPT if the file is damaged, truncated or extended. */
int export_stream_next(struct export_stream *s, struct buf *records, bool *end, struct err *e);

#endif
