/* Keeps a cluster backup in a directory. A file is written as PATH.part and then renamed.
 * Other users may be able to write there, so writes follow no symbolic link below the directory. */
#include "base/alloc.h"
#include "base/os/file.h"
#include "tools/backup/backend.h"
#include "tools/backup/catalog.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

struct dir_backend {
	struct backup_backend backend; /* must be first */
	int lock_fd;
	int fd;	       /* the file that is being written, or -1 */
	int parent_fd; /* its directory, or -1 */
	char *path, *temp_path;
};

static struct dir_backend *to_dir(struct backup_backend *b)
{
	return (struct dir_backend *)(void *)b;
}

static bool is_backup_directory(const char *path)
{
	return !strcmp(path, "log") ||
	       (strspn(path, "0123456789") == 4 && (!path[4] || !strcmp(path + 4, "/seg")));
}

/* `prefix` is empty or ends with a slash. */
static int list_below(struct backup_backend *b, const char *prefix, backup_list_cb *cb, void *arg,
		      struct err *e)
{
	char *dir = xasprintf("%s/%s", b->name, prefix);
	DIR *d = opendir(dir);
	const struct dirent *de;
	int rv = d || errno == ENOENT ? 0 : err_errno(e, errno, "cannot read directory %s", dir);

	while (d && !rv && (de = readdir(d))) {
		char *path = xasprintf("%s%s", prefix, de->d_name), *below = xasprintf("%s/", path);
		struct stat st;

		if (is_backup_directory(path) &&
		    /* NOLINTNEXTLINE(*.StdCLibraryFunctions): dirfd() cannot fail */
		    !fstatat(dirfd(d), de->d_name, &st, AT_SYMLINK_NOFOLLOW) && S_ISDIR(st.st_mode))
			rv = list_below(b, below, cb, arg, e);
		else if (!file_is_volume_metadata(de->d_name))
			rv = cb(arg, path, e);
		free(below);
		free(path);
	}
	if (d)
		closedir(d);
	free(dir);
	return rv;
}

static int dir_list(struct backup_backend *b, backup_list_cb *cb, void *arg, struct err *e)
{
	return list_below(b, "", cb, arg, e);
}

static int dir_read(struct backup_backend *b, const char *name, uint64_t offset, size_t max,
		    struct buf *out, uint64_t *size, struct err *e)
{
	char *path = xasprintf("%s/%s", b->name, name);
	int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC), rv = 0; /* it could be a FIFO */
	struct stat st;
	ssize_t n;

	if (fd < 0 && errno == ENOENT) {
		rv = err_set(e, ERR_NOT_FOUND, "%s is missing", path);
	} else if (fd >= 0 && !fstat(fd, &st) && !S_ISREG(st.st_mode)) {
		rv = err_set(e, ERR_FORMAT, "cannot read %s: it is not a regular file", path);
	} else if (fd < 0 || fstat(fd, &st) ||
		   (n = pread(fd, buf_reserve(out, max), max, (off_t)offset)) < 0) {
		rv = err_errno(e, errno, "cannot read %s", path);
	} else {
		out->len += (size_t)n;
		*size = (uint64_t)st.st_size;
	}
	if (fd >= 0)
		close(fd);
	free(path);
	return rv;
}

/* Durably creates the directory unless it exists. */
static int create_directory(const char *path, struct err *e)
{
	if (!mkdir(path, 0700))
		return file_sync_parent(path, e);
	return errno == EEXIST ? 0 : err_errno(e, errno, "cannot create directory %s", path);
}

static int dir_lock(struct backup_backend *b, struct err *e)
{
	struct dir_backend *d = to_dir(b);
	char *path = xasprintf("%s/" BACKUP_LOCK, b->name);
	int rv = create_directory(b->name, e);

	if (!rv && (d->lock_fd = open(path, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600)) < 0)
		rv = err_errno(e, errno, "cannot open %s", path);
	if (!rv && flock(d->lock_fd, LOCK_EX | LOCK_NB))
		rv = err_set(e, ERR_LOCKED, "cannot lock %s: another backup is writing to it",
			     b->name);
	free(path);
	return rv;
}

static const char *last_component(const char *path)
{
	return strrchr(path, '/') ? strrchr(path, '/') + 1 : path;
}

/* Opens the directory of a file in the backup. Returns -1 and sets errno on failure. */
static int open_parent(const struct backup_backend *b, const char *name, bool create)
{
	int fd = open(b->name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

	for (const char *slash; fd >= 0 && (slash = strchr(name, '/')); name = slash + 1) {
		char *child = xasprintf("%.*s", (int)(slash - name), name);
		int parent = fd, error;

		if (create && (mkdirat(parent, child, 0700) ? errno != EEXIST : fsync(parent)))
			fd = -1;
		else
			fd = openat(parent, child, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
		error = errno;
		close(parent);
		free(child);
		errno = error;
	}
	return fd;
}

static int dir_create(struct backup_backend *b, const char *name, uint64_t size, struct err *e)
{
	struct dir_backend *d = to_dir(b);

	(void)size;
	d->path = xasprintf("%s/%s", b->name, name);
	d->temp_path = xasprintf("%s.part", d->path);
	d->parent_fd = open_parent(b, name, true);
	if (d->parent_fd >= 0) {
		unlinkat(d->parent_fd, last_component(d->temp_path), 0);
		d->fd = openat(d->parent_fd, last_component(d->temp_path),
			       O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	}
	return d->fd < 0 ? err_errno(e, errno, "cannot create %s", d->temp_path) : 0;
}

static int dir_append(struct backup_backend *b, const void *p, size_t n, struct err *e)
{
	return file_write_all(to_dir(b)->fd, p, n, to_dir(b)->temp_path, e);
}

static int dir_commit(struct backup_backend *b, struct err *e)
{
	struct dir_backend *d = to_dir(b);

	if (fsync(d->fd) ||
	    renameat(d->parent_fd, last_component(d->temp_path), d->parent_fd,
		     last_component(d->path)) ||
	    fsync(d->parent_fd))
		return err_errno(e, errno, "cannot store %s", d->path);
	close(d->fd);
	d->fd = -1;
	return 0;
}

static void dir_discard(struct backup_backend *b)
{
	struct dir_backend *d = to_dir(b);

	if (d->fd >= 0) {
		close(d->fd);
		unlinkat(d->parent_fd, last_component(d->temp_path), 0);
	}
	if (d->parent_fd >= 0)
		close(d->parent_fd);
	free(d->path);
	free(d->temp_path);
	d->path = d->temp_path = NULL;
	d->fd = d->parent_fd = -1;
}

static int dir_remove(struct backup_backend *b, const char *name, struct err *e)
{
	int parent = open_parent(b, name, false), rv = 0;

	if ((parent < 0 || unlinkat(parent, last_component(name), 0)) && errno != ENOENT)
		rv = err_errno(e, errno, "cannot delete %s/%s", b->name, name);
	if (parent >= 0)
		close(parent);
	return rv;
}

static void dir_close(struct backup_backend *b)
{
	if (to_dir(b)->lock_fd >= 0)
		close(to_dir(b)->lock_fd);
	free(b->name);
	free(b);
}

struct backup_backend *backup_backend_dir(const char *path)
{
	static const struct backup_backend_ops ops = {
		.list = dir_list,
		.read = dir_read,
		.lock = dir_lock,
		.create = dir_create,
		.append = dir_append,
		.commit = dir_commit,
		.discard = dir_discard,
		.remove = dir_remove,
		.close = dir_close,
	};
	struct dir_backend *d = xcalloc(1, sizeof *d);

	d->backend.ops = &ops;
	d->backend.name = xstrdup(path);
	d->lock_fd = d->fd = d->parent_fd = -1;
	return &d->backend;
}
