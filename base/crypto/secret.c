/* Reads and atomically writes files that contain keys or credentials. */
#include "base/crypto/secret.h"
#include "base/codec/base64.h"
#include "base/os/file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

void secret_release(struct buf *b)
{
	if (b->data)
		explicit_bzero(b->data, b->cap);
	buf_release(b);
}

/* A server may read a file of root through its group, so a replacement stays group-readable. */
static mode_t replacement_mode(const char *path)
{
	struct stat st;

	return stat(path, &st) || (st.st_mode & S_IRWXO) ? 0600 : 0600 | (st.st_mode & S_IRGRP);
}

static int write_secret(const char *path, const void *p, size_t n, bool replace, struct err *e)
{
	char *dir = file_parent_dir(path);
	int rv, lock = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

	free(dir);
	if (lock < 0)
		return err_errno(e, errno, "cannot open the directory of %s", path);
	/* Serialize concurrent writers. Without directory locks, one of them may fail. */
	flock(lock, LOCK_EX);
	/* Keep the owner, so that the server can read a file that root has replaced. */
	rv = file_write_atomic(path, ".tmp", p, n, replacement_mode(path),
			       FILE_EXACT_MODE | (replace ? FILE_KEEP_OWNER : FILE_NO_REPLACE), e);
	if (rv == ERR_EXISTS && !replace && access(path, F_OK) == 0)
		rv = file_sync_parent(path, e);
	close(lock);
	return rv;
}

int secret_create(const char *path, const void *p, size_t n, struct err *e)
{
	return write_secret(path, p, n, false, e);
}

int secret_replace(const char *path, const void *p, size_t n, struct err *e)
{
	return write_secret(path, p, n, true, e);
}

bool secret_is_exposed(const char *path, mode_t mode)
{
	static const char container_secrets[] = "/run/secrets/";
	struct statvfs fs;

	if (!(mode & (S_IROTH | S_IWOTH)))
		return false;
	if (!statvfs(path, &fs) && (fs.f_flag & ST_RDONLY))
		return false;
	return (mode & S_IWOTH) || strncmp(path, container_secrets, sizeof container_secrets - 1);
}

int secret_read(const char *path, struct buf *out, struct err *e)
{
	int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK), rv = 0; /* a FIFO must not block */
	struct stat st;

	if (fd < 0)
		return errno == ENOENT ? err_set(e, ERR_NOT_FOUND, "%s: no such file", path) :
					 err_errno(e, errno, "cannot open %s", path);
	if (fstat(fd, &st))
		rv = err_errno(e, errno, "cannot stat %s", path);
	else if (!S_ISREG(st.st_mode))
		rv = err_set(e, ERR_PERM, "%s is not a regular file", path);
	else if (secret_is_exposed(path, st.st_mode))
		rv = err_set(e, ERR_PERM,
			     "%s contains secrets, but all users can access it (mode %04o): "
			     "change its mode to 0600 or 0640",
			     path, st.st_mode & 07777);
	else if (st.st_size <= 0 || st.st_size > SECRET_FILE_MAX)
		rv = err_set(e, ERR_FORMAT, "%s is empty or larger than %d bytes", path,
			     SECRET_FILE_MAX);
	else if (read(fd, buf_extend(out, (size_t)st.st_size), (size_t)st.st_size) != st.st_size)
		rv = err_set(e, ERR_IO, "cannot read %s: the read failed or was incomplete", path);
	close(fd);
	return rv;
}

static int generate_key_file(const char *path, struct rand *rand, struct err *e)
{
	struct buf b = BUF_INIT;
	uint8_t key[32];
	int rv;

	rand_fill(rand, key, sizeof key);
	base64url_put(&b, key, sizeof key);
	buf_u8(&b, '\n');
	explicit_bzero(key, sizeof key);
	rv = secret_create(path, b.data, b.len, e);
	secret_release(&b);
	return rv;
}

int secret_load_key(const char *path, uint8_t out[32], bool create, struct rand *rand,
		    struct err *e)
{
	struct buf text = BUF_INIT, key = BUF_INIT;
	int rv = secret_read(path, &text, e);

	if (rv == ERR_NOT_FOUND && create) {
		rv = generate_key_file(path, rand, e);
		if (!rv)
			rv = secret_read(path, &text, e);
	}
	while (!rv && text.len && strchr(" \r\n", text.data[text.len - 1]))
		text.len--;
	if (!rv && (!base64url_get(&key, (const char *)text.data, text.len) || key.len != 32))
		rv = err_set(e, ERR_FORMAT, "%s must contain 32 bytes in base64url", path);
	if (!rv)
		memcpy(out, key.data, 32);
	secret_release(&text);
	secret_release(&key);
	return rv;
}
