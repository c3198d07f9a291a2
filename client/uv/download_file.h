/* Saves a decrypted attachment as a file, for quipu_download() in libquipu's native host.
 *
 * It is written to DIR/quipu-OBJECT.part, and then renamed atomically to DIR/NAME, or to "NAME (2)"
 * and so on if that exists. These functions block on the disk. */
#ifndef QUIPU_CLIENT_UV_DOWNLOAD_FILE_H
#define QUIPU_CLIENT_UV_DOWNLOAD_FILE_H

#include "client/content/attachment.h"

#define DOWNLOAD_NAME_MAX 200 /* bytes; leaves space for a suffix such as " (2)" */

struct download_file;

/* Creates the partial file, or empties the one that a crash has left. Returns ERR_LOCKED if the
 * attachment is already being saved in `dir`, or an I/O error. */
int download_file_open(struct download_file **out, const char *dir, const struct attachment *a,
		       struct err *e);

int download_file_write(struct download_file *file, const void *p, size_t n, struct err *e);

/* Syncs and renames the file, and sets *path, which the caller frees. */
int download_file_finish(struct download_file *file, char **path, struct err *e);

/* Frees the file, and deletes it unless it was finished. Accepts NULL. */
void download_file_close(struct download_file *file);

/* Makes a sender's file name safe to use. Path separators, control and bidirectional formatting
 * characters, and a leading dot, dash or space are replaced by '_'. */
void download_sanitize_name(char out[DOWNLOAD_NAME_MAX + 1], struct bytes name);

#endif
