/* Complete writes, directory fsync and atomic file replacement, using POSIX calls. */
#include "base/os/file.h"
#include "base/alloc.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static int read_fully(int fd, size_t n, const char *path, struct buf *out, struct err *e)
{
	buf_reserve(out, n);
	while (n) {
		ssize_t got = read(fd, out->data + out->len, n);

		if (got < 0 && errno == EINTR)
			continue;
		if (got <= 0)
			return got ? err_errno(e, errno, "cannot read %s", path) : 0;
		out->len += (size_t)got;
		n -= (size_t)got;
	}
	return 0;
}

int file_read_all(const char *path, size_t max, struct buf *out, struct err *e)
{
	int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK), rv; /* a FIFO must not block */
	struct stat st;

	if (fd < 0)
		return err_errno(e, errno, "cannot read %s", path);
	if (fstat(fd, &st))
		rv = err_errno(e, errno, "cannot read %s", path);
	else if (!S_ISREG(st.st_mode))
		rv = err_set(e, ERR_FORMAT, "cannot read %s: it is not a regular file", path);
	else if ((uint64_t)st.st_size > max)
		rv = err_set(e, ERR_TOO_LARGE, "cannot read %s: it exceeds %zu bytes", path, max);
	else
		rv = read_fully(fd, (size_t)st.st_size, path, out, e);
	close(fd);
	return rv;
}

/* Writes at *offset, or at the file position if `offset` is NULL. */
static int write_fully(int fd, const uint8_t *p, size_t n, uint64_t *offset, const char *name,
		       struct err *e)
{
	while (n) {
		ssize_t written = offset ? pwrite(fd, p, n, (off_t)*offset) : write(fd, p, n);

		if (written < 0 && errno == EINTR)
			continue;
		if (written <= 0)
			return err_errno(e, written < 0 ? errno : EIO, "cannot write %s", name);
		p += written;
		n -= (size_t)written;
		if (offset)
			*offset += (uint64_t)written;
	}
	return 0;
}

int file_write_all(int fd, const void *p, size_t n, const char *name, struct err *e)
{
	return write_fully(fd, p, n, NULL, name, e);
}

int file_pwrite_all(int fd, const void *p, size_t n, uint64_t *offset, const char *name,
		    struct err *e)
{
	return write_fully(fd, p, n, offset, name, e);
}

char *file_parent_dir(const char *path)
{
	const char *slash = strrchr(path, '/');

	if (!slash)
		return xstrdup(".");
	return xasprintf("%.*s", slash == path ? 1 : (int)(slash - path), path);
}

bool file_is_volume_metadata(const char *name)
{
	return *name == '.' || !strcmp(name, "lost+found");
}

int file_sync_dir(int at_fd, const char *dir, struct err *e)
{
	int fd = openat(at_fd, dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC), rv = 0;

	if (fd < 0)
		return err_errno(e, errno, "cannot open directory %s", dir);
	if (fsync(fd))
		rv = err_errno(e, errno, "cannot fsync directory %s", dir);
	close(fd);
	return rv;
}

int file_sync_parent(const char *path, struct err *e)
{
	char *dir = file_parent_dir(path);
	int rv = file_sync_dir(AT_FDCWD, dir, e);

	free(dir);
	return rv;
}

int file_install(int fd, const char *temp, const char *path, unsigned flags, struct err *e)
{
	bool replace = !(flags & FILE_NO_REPLACE);
	int rv = 0;

	if (fsync(fd))
		rv = err_errno(e, errno, "cannot fsync %s", temp);
	if (close(fd) && !rv)
		rv = err_errno(e, errno, "cannot close %s", temp);
	/* Unlike rename(), link() fails if the destination exists. */
	if (!rv && (replace ? rename(temp, path) : link(temp, path)))
		rv = err_errno(e, errno, "cannot create %s", path);
	if (rv || !replace)
		unlink(temp);
	if (rv || (flags & FILE_NO_DIR_SYNC))
		return rv;
	return file_sync_parent(path, e);
}

/* Gives `fd` the owner and group of `path`, if that exists. Failure is tolerated when only the
 * group would have changed. */
static int copy_owner(int fd, const char *path, struct err *e)
{
	struct stat st;

	if (stat(path, &st))
		return errno == ENOENT ? 0 : err_errno(e, errno, "cannot stat %s", path);
	if (fchown(fd, st.st_uid, st.st_gid) && st.st_uid != geteuid())
		return err_errno(e, errno, "cannot preserve the owner of %s", path);
	return 0;
}

int file_write_atomic(const char *path, const char *temp_suffix, const void *p, size_t n,
		      mode_t mode, unsigned flags, struct err *e)
{
	char *temp = xasprintf("%s%s", path, temp_suffix);
	int fd, rv = 0;

	/* A stale file is never reused: it could be a symbolic link or have a wider mode. */
	unlink(temp);
	fd = open(temp, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode);
	if (fd < 0)
		rv = err_errno(e, errno, "cannot create %s", temp);
	if (!rv && (flags & FILE_EXACT_MODE) && fchmod(fd, mode))
		rv = err_errno(e, errno, "cannot set the mode of %s", temp);
	if (!rv && (flags & FILE_KEEP_OWNER))
		rv = copy_owner(fd, path, e);
	if (!rv)
		rv = file_write_all(fd, p, n, temp, e);
	if (!rv) {
		rv = file_install(fd, temp, path, flags, e);
	} else if (fd >= 0) {
		close(fd);
		unlink(temp);
	}
	free(temp);
	return rv;
}
