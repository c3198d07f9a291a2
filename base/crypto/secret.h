/* Small files with secrets: keys, and what providers know us by.  Mode 0600, a regular
 * file; one that others may read is refused, for it may have been read. */
#ifndef QUIPU_BASE_CRYPTO_SECRET_H
#define QUIPU_BASE_CRYPTO_SECRET_H

#include "base/buf.h"
#include "base/err.h"
#include "base/rand.h"

#include <stdbool.h>

#define SECRET_FILE_MAX 16384

/* Append what the file holds: 1 to SECRET_FILE_MAX bytes.  ERR_NOT_FOUND, ERR_PERM,
 * ERR_FORMAT. */
int secret_read(const char *path, struct buf *out, struct err *e);
/* Make the file, whole or not at all, synced.  One that is there already stays, and
 * that is no error: two starts at once end up with the same. */
int secret_make(const char *path, const void *p, size_t n, struct err *e);
/* The same in the place of what is there, whose owner it keeps. */
int secret_replace(const char *path, const void *p, size_t n, struct err *e);
/* A secret of 32 bytes, which stands in its file in base64url; with `create` it is made
 * where there is none. */
int secret_key(const char *path, uint8_t out[32], bool create, struct rand *rand, struct err *e);
/* Wipe, then release. */
void secret_release(struct buf *b);

#endif
