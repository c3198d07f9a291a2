/* Decrypts a downloaded attachment into a file.
 *
 * The plaintext is written to DIR/quipu-OBJECT.part, from which a later attempt can resume.
 * Once the digest is verified, the file is renamed atomically to DIR/NAME, or to "NAME (2)" and
 * so on if that exists. The caller performs the network I/O. These functions block on the disk. */
#ifndef QUIPU_CLIENT_TRANSFER_DOWNLOAD_H
#define QUIPU_CLIENT_TRANSFER_DOWNLOAD_H

#include "client/e2ee/attachment.h"

#define LANDING_NAME_MAX 200 /* bytes; leaves space for a suffix such as " (2)" */

struct landing;

/* Creates or resumes the partial file. Returns ERR_LOCKED if the attachment is already being
 * downloaded into `dir`, or an I/O error. */
int landing_open(struct landing **out, const char *dir, const struct attachment *a, struct err *e);

/* Returns the offset of the next byte needed from the encrypted object. The download is
 * complete when this equals attachment_encrypted_len(). */
uint64_t landing_next(const struct landing *file);

/* Decrypts and writes the next n bytes of the object. Returns ERR_CHECKSUM or ERR_FORMAT if
 * they fail verification, or an I/O error. */
int landing_feed(struct landing *file, const void *p, size_t n, struct err *e);

/* Verifies, syncs and renames the file, and sets *path, which the caller frees. Returns
 * ERR_AGAIN if the file is incomplete, ERR_CHECKSUM if its digest is wrong, or an I/O error. */
int landing_end(struct landing *file, char **path, struct err *e);

/* Frees the download, and deletes the partial file if `discard` is set. */
void landing_close(struct landing *file, bool discard);

/* Makes a sender's file name safe to use. Path separators, control and bidirectional formatting
 * characters, and a leading dot, dash or space are replaced by '_'. */
void landing_name(char out[LANDING_NAME_MAX + 1], struct span name);

#endif
