/* The checksum that all state files of quipu-audit share. The last line of a file is `sha256 HEX`,
 * the hash of all bytes before that line. It detects accidental damage, which could otherwise skip
 * records or look like tampering with the log. It does not authenticate the file. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_READER_STATE_FILE_H
#define QUIPU_TOOLS_QUIPU_AUDIT_READER_STATE_FILE_H

#include "base/os/file.h"

/* Returns false if `path` is NULL or does not exist. Other errors are left to state_file_read(). */
bool state_file_exists(const char *path);

/* Reads at most `max` bytes of contents into the empty buffer `text`, without the checksum line.
 * Returns 0, an error of file_read_all(), or ERR_FORMAT if the checksum is missing or wrong. */
int state_file_read(const char *path, size_t max, struct buf *text, struct err *e);

/* Appends the checksum line to `text`, which must end with a newline, and replaces the file
 * atomically and durably. Returns 0 or an I/O error. */
int state_file_write(const char *path, struct buf *text, struct err *e);

/* Verifies and removes the checksum line. Returns 0 or ERR_FORMAT. */
int state_file_strip_checksum(struct buf *text, struct err *e);

#endif
