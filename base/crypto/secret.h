/* Small files that contain keys or credentials. They are created with mode 0600, and rejected
 * if all users can access them. The functions block. */
#ifndef QUIPU_BASE_CRYPTO_SECRET_H
#define QUIPU_BASE_CRYPTO_SECRET_H

#include "base/buf.h"
#include "base/err.h"
#include "base/rand.h"

#include <sys/types.h>

#define SECRET_FILE_MAX 16384

/* Returns true if `mode`, the mode of the file at `path`, is too permissive for a secret.
 *
 * Any owner and any group permissions are accepted: Kubernetes (fsGroup) and systemd credentials
 * (ACLs) grant access that way. Permissions for other users are accepted on a read-only mount, and
 * read permission in /run/secrets. Container runtimes use mode 0644 or 0444 there, and restrict
 * access by mounting the file into one container only. */
bool secret_is_exposed(const char *path, mode_t mode);

/* Appends the contents of the file to `out`, following symbolic links. Returns 0, ERR_NOT_FOUND,
 * ERR_PERM (exposed, or not a regular file), ERR_FORMAT (empty or larger than SECRET_FILE_MAX), or
 * an I/O error. */
int secret_read(const char *path, struct buf *out, struct err *e);

/* Creates the file atomically and durably. If it already exists, it is kept and the call
 * succeeds, so processes that start concurrently agree on one secret. */
int secret_create(const char *path, const void *p, size_t n, struct err *e);

/* Creates or replaces the file atomically and durably, preserving its owner, its group and the
 * group's read permission. */
int secret_replace(const char *path, const void *p, size_t n, struct err *e);

/* Reads a 32-byte key stored as base64url. If the file is missing and `create` is set,
 * generates it first. Fails like secret_read(). */
int secret_load_key(const char *path, uint8_t out[32], bool create, struct rand *rand,
		    struct err *e);

/* Wipes and frees a buffer. */
void secret_release(struct buf *b);

#endif
