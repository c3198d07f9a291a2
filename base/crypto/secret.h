/* Small files that contain keys or credentials. They are created with mode 0600, and rejected
 * if other users can access them. The functions block. */
#ifndef QUIPU_BASE_CRYPTO_SECRET_H
#define QUIPU_BASE_CRYPTO_SECRET_H

#include "base/buf.h"
#include "base/err.h"
#include "base/rand.h"

#include <stdbool.h>

#define SECRET_FILE_MAX 16384

/* Appends the contents of the file to `out`. Returns 0, ERR_NOT_FOUND, ERR_PERM (wrong mode or
 * file type), ERR_FORMAT (empty or larger than SECRET_FILE_MAX), or an I/O error. */
int secret_read(const char *path, struct buf *out, struct err *e);

/* Creates the file atomically and durably. If it already exists, it is kept and the call
 * succeeds, so processes that start concurrently agree on one secret. */
int secret_create(const char *path, const void *p, size_t n, struct err *e);

/* Creates or replaces the file atomically and durably, preserving its owner. */
int secret_replace(const char *path, const void *p, size_t n, struct err *e);

/* Reads a 32-byte key stored as base64url. If the file is missing and `create` is set,
 * generates it first. Fails like secret_read(). */
int secret_load_key(const char *path, uint8_t out[32], bool create, struct rand *rand,
		    struct err *e);

/* Wipes and frees a buffer. */
void secret_release(struct buf *b);

#endif
