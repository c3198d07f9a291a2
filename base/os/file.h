/* Blocking file helpers: complete writes, directory fsync and atomic file replacement.
 *
 * Every function returns 0, or the code that err_errno() derives from the failed system call, and
 * may be called from any thread. Code that runs in the simulator uses log/disk.h instead. */
#ifndef QUIPU_BASE_OS_FILE_H
#define QUIPU_BASE_OS_FILE_H

#include "base/buf.h"
#include "base/err.h"

#include <stdint.h>
#include <sys/types.h>

/* Appends the contents of a regular file to `out`, in one allocation. Returns ERR_FORMAT for any
 * other kind of file, and ERR_TOO_LARGE if it has more than `max` bytes. */
int file_read_all(const char *path, size_t max, struct buf *out, struct err *e);

/* Writes all n bytes, retrying after short writes and EINTR. `name` is for the error message. */
int file_write_all(int fd, const void *p, size_t n, const char *name, struct err *e);

/* Like file_write_all(), but writes at *offset. Advances *offset by the number of bytes written,
 * even on failure. */
int file_pwrite_all(int fd, const void *p, size_t n, uint64_t *offset, const char *name,
		    struct err *e);

/* Returns the directory that contains `path`, or "." if there is no slash. The caller frees it. */
char *file_parent_dir(const char *path);

/* Returns true for directory entries that a new volume may already contain: lost+found, and hidden
 * names such as .snapshot, .zfs and "..". A directory with only such entries counts as empty. */
bool file_is_volume_metadata(const char *name);

/* Fsyncs a directory, which makes the creation, renaming and removal of its entries durable. A
 * relative `dir` is resolved against at_fd, which may be AT_FDCWD. */
int file_sync_dir(int at_fd, const char *dir, struct err *e);

/* Fsyncs the directory that contains `path`. */
int file_sync_parent(const char *path, struct err *e);

enum file_flags {
	FILE_NO_REPLACE = 1 << 0,  /* Fail with ERR_EXISTS if the destination exists. */
	FILE_NO_DIR_SYNC = 1 << 1, /* Skip the directory fsync: a crash may restore the old file. */
	FILE_EXACT_MODE = 1 << 2,  /* Do not apply the umask to the mode. */
	FILE_KEEP_OWNER = 1 << 3,  /* Copy the owner and group of the file being replaced. */
};

/* Moves a fully written temporary file into place: fsyncs and closes `fd`, renames `temp` to
 * `path`, and fsyncs the directory. Accepts FILE_NO_REPLACE and FILE_NO_DIR_SYNC. On failure too,
 * `fd` is closed and `temp` is removed. */
int file_install(int fd, const char *temp, const char *path, unsigned flags, struct err *e);

/* Writes a file so that a crash leaves either its previous or its complete new contents.
 *
 * The temporary file is named `path` followed by temp_suffix. A stale file of that name is removed
 * first, so the caller must serialize writers of the same path. Accepts all file_flags. */
int file_write_atomic(const char *path, const char *temp_suffix, const void *p, size_t n,
		      mode_t mode, unsigned flags, struct err *e);

#endif
