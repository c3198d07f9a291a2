/* Decrypts a downloaded attachment into a file.
 *
 * The plaintext is written to DIR/quipu-OBJECT.part, from which a later attempt can resume.
 * Once the digest is verified, the file is renamed atomically to DIR/NAME, or to "NAME (2)" and
 * so on if that exists. The caller performs the network I/O. These functions block on the disk. */
#ifndef QUIPU_CLIENT_UV_DOWNLOAD_FILE_H
#define QUIPU_CLIENT_UV_DOWNLOAD_FILE_H

#include "client/content/attachment.h"

#define DOWNLOAD_NAME_MAX 200 /* bytes; leaves space for a suffix such as " (2)" */

struct download_file;

/* Creates or resumes the partial file. Returns ERR_LOCKED if the attachment is already being
 * downloaded into `dir`, or an I/O error. */
int download_file_open(struct download_file **out, const char *dir, const struct attachment *a,
		       struct err *e);

/* Returns the offset of the next byte needed from the encrypted object. The download is
 * complete when this equals attachment_encrypted_len(). */
uint64_t download_file_offset(const struct download_file *file);

/* Decrypts and writes the next n bytes of the object. Returns ERR_CHECKSUM or ERR_FORMAT if
 * they fail verification, or an I/O error. */
int download_file_feed(struct download_file *file, const void *p, size_t n, struct err *e);

/* Verifies, syncs and renames the file, and sets *path, which the caller frees. Returns
 * ERR_AGAIN if the file is incomplete, ERR_CHECKSUM if its digest is wrong, or an I/O error. */
int download_file_finish(struct download_file *file, char **path, struct err *e);

/* Frees the download, and deletes the partial file if `discard` is set. */
void download_file_close(struct download_file *file, bool discard);

/* Makes a sender's file name safe to use. Path separators, control and bidirectional formatting
 * characters, and a leading dot, dash or space are replaced by '_'. */
void download_sanitize_name(char out[DOWNLOAD_NAME_MAX + 1], struct span name);

#endif
