#include "base/crypto/secret.h"
#include "base/alloc.h"
#include "base/codec/base64.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

void secret_release(struct buf *b)
{
	if (b->data)
		explicit_bzero(b->data, b->cap);
	buf_release(b);
}

static int write_all(int fd, const void *p, size_t n, const char *path, struct err *e)
{
	while (n) {
		ssize_t w = write(fd, p, n);

		if (w < 0 && errno == EINTR)
			continue;
		if (w < 0)
			return err_errno(e, errno, "write %s", path);
		p = (const char *)p + w;
		n -= (size_t)w;
	}
	return fsync(fd) ? err_errno(e, errno, "fsync %s", path) : 0;
}

/* The folder of a file, locked: two starts at once take turns (not on file systems that
 * lock no folders; there one of them may fail). */
static int folder_open(int *fd, const char *path, struct err *e)
{
	char *dir = xstrdup(path), *slash = strrchr(dir, '/');
	int rv = 0;

	if (slash == dir)
		slash++;
	if (slash)
		*slash = 0;
	*fd = open(slash ? dir : ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (*fd < 0)
		rv = err_errno(e, errno, "open the folder of %s", path);
	else
		flock(*fd, LOCK_EX);
	free(dir);
	return rv;
}

/* The server must be able to read what an operator replaced as root. */
static int keep_owner(int fd, const char *path, struct err *e)
{
	struct stat st;

	if (stat(path, &st))
		return errno == ENOENT ? 0 : err_errno(e, errno, "stat %s", path);
	if (fchown(fd, st.st_uid, st.st_gid) && st.st_uid != geteuid())
		return err_errno(e, errno, "keep the owner of %s", path);
	return 0;
}

/* Under a temporary name, synced, then in its place.  What a crash left under that name
 * goes first. */
static int put_in(int folder, const char *path, const void *p, size_t n, bool replace,
		  struct err *e)
{
	char *tmp = xasprintf("%s.tmp", path);
	int fd, rv;

	unlink(tmp);
	fd = open(tmp, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	if (fd < 0) {
		rv = err_errno(e, errno, "create %s", tmp);
		free(tmp);
		return rv;
	}
	rv = replace ? keep_owner(fd, path, e) : 0;
	if (!rv)
		rv = write_all(fd, p, n, tmp, e);
	close(fd);
	if (!rv && (replace ? rename(tmp, path) : link(tmp, path) && errno != EEXIST))
		rv = err_errno(e, errno, "create %s", path);
	if (rv || !replace)
		unlink(tmp);
	free(tmp);
	if (!rv && fsync(folder))
		rv = err_errno(e, errno, "fsync the folder of %s", path);
	return rv;
}

static int put(const char *path, const void *p, size_t n, bool replace, struct err *e)
{
	int folder, rv = folder_open(&folder, path, e);

	if (rv)
		return rv;
	rv = put_in(folder, path, p, n, replace, e);
	close(folder);
	return rv;
}

int secret_make(const char *path, const void *p, size_t n, struct err *e)
{
	return put(path, p, n, false, e);
}

int secret_replace(const char *path, const void *p, size_t n, struct err *e)
{
	return put(path, p, n, true, e);
}

int secret_read(const char *path, struct buf *out, struct err *e)
{
	int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW), rv = 0;
	struct stat st;

	if (fd < 0)
		return errno == ENOENT ? err_set(e, ERR_NOT_FOUND, "%s: no such file", path) :
					 err_errno(e, errno, "open %s", path);
	if (fstat(fd, &st))
		rv = err_errno(e, errno, "stat %s", path);
	else if (!S_ISREG(st.st_mode) || (st.st_mode & 077))
		rv = err_set(e, ERR_PERM,
			     "%s: must be a file of mode 0600, for "
			     "secrets are in it",
			     path);
	else if (st.st_size <= 0 || st.st_size > SECRET_FILE_MAX)
		rv = err_set(e, ERR_FORMAT, "%s: empty or over %d bytes", path, SECRET_FILE_MAX);
	else if (read(fd, buf_extend(out, (size_t)st.st_size), (size_t)st.st_size) != st.st_size)
		rv = err_set(e, ERR_IO, "%s: read cut short", path);
	close(fd);
	return rv;
}

static int key_make(const char *path, struct rand *rand, struct err *e)
{
	struct buf b = BUF_INIT;
	uint8_t key[32];
	int rv;

	rand_fill(rand, key, sizeof key);
	base64url_put(&b, key, sizeof key);
	buf_u8(&b, '\n');
	explicit_bzero(key, sizeof key);
	rv = secret_make(path, b.data, b.len, e);
	secret_release(&b);
	return rv;
}

int secret_key(const char *path, uint8_t out[32], bool create, struct rand *rand, struct err *e)
{
	struct buf text = BUF_INIT, key = BUF_INIT;
	int rv = secret_read(path, &text, e);

	if (rv == ERR_NOT_FOUND && create) {
		rv = key_make(path, rand, e);
		if (!rv)
			rv = secret_read(path, &text, e);
	}
	while (!rv && text.len && strchr(" \r\n", text.data[text.len - 1]))
		text.len--;
	if (!rv && (!base64url_get(&key, (const char *)text.data, text.len) || key.len != 32))
		rv = err_set(e, ERR_FORMAT, "%s: not 32 bytes in base64url", path);
	if (!rv)
		memcpy(out, key.data, 32);
	secret_release(&text);
	secret_release(&key);
	return rv;
}
