/* The two implementations of a bucket. In a directory, an object is written as NAME.THREAD.part and
 * then renamed. Such a file is listed, so that it is deleted along with the object. */
#include "media/bucket.h"
#include "base/alloc.h"
#include "base/os/file.h"
#include "media/s3/blocking.h"
#include "media/s3/config.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

struct connection {
	struct bucket bucket; /* must be first */
	struct disk *thread;  /* only its helper thread is used */
	char *location;
	struct s3_client *s3;
	atomic_bool interrupted;
};

static struct connection *to_connection(struct bucket *b)
{
	return (struct connection *)(void *)b;
}

static int check_interrupted(struct connection *c, struct err *e)
{
	return c->interrupted ? err_set(e, ERR_CLOSED, "the node is shutting down") : 0;
}

static void submit_work(struct bucket *b, struct disk_work *w)
{
	to_connection(b)->thread->ops->work(to_connection(b)->thread, w);
}

/* ---- S3 ---------------------------------------------------------------------------------- */

static void on_wait(void *arg)
{
	struct connection *c = arg;

	if (c->interrupted)
		s3_client_abort(c->s3);
}

/* The operator may have replaced the key. */
static int finish_request(struct connection *c, int status)
{
	if (status)
		s3_client_reload(c->s3, NULL);
	return status;
}

/* A deletion would only hide the object, so nothing may be uploaded, or reported as deleted. */
static int check_versioning(struct connection *c, struct err *e)
{
	bool enabled;
	int rv = check_interrupted(c, e);

	if (!rv)
		rv = s3_client_has_versioning(c->s3, &enabled, e);
	return rv || !enabled ?
		       rv :
		       err_set(e, ERR_CONFIG,
			       "cannot use the bucket: its versioning would keep erased payloads");
}

static int s3_get(struct bucket *b, const char *name, uint64_t offset, size_t n, struct buf *out,
		  struct err *e)
{
	struct connection *c = to_connection(b);
	int rv = check_interrupted(c, e);
	uint64_t size;

	return rv ? rv : finish_request(c, s3_client_get(c->s3, name, offset, n, out, &size, e));
}

static int s3_put(struct bucket *b, const char *name, uint64_t size, bucket_source_fn *source,
		  void *arg, struct err *e)
{
	struct connection *c = to_connection(b);
	struct buf part = BUF_INIT;
	int rv = check_versioning(c, e);

	s3_upload_begin(c->s3, name, size);
	for (uint64_t at = 0; !rv && at < size; at += part.len) {
		buf_clear(&part);
		if (!(rv = check_interrupted(c, e)) && !(rv = source(arg, &part, e)))
			rv = s3_upload_append(c->s3, part.data, part.len, e);
	}
	if (!rv)
		rv = s3_upload_finish(c->s3, e);
	s3_upload_discard(c->s3);
	buf_release(&part);
	return finish_request(c, rv);
}

static int s3_remove(struct bucket *b, const char *name, struct err *e)
{
	struct connection *c = to_connection(b);
	int rv = check_interrupted(c, e);

	return rv ? rv : finish_request(c, s3_client_delete(c->s3, name, e));
}

static int s3_list(struct bucket *b, const char *directory, bucket_list_fn *cb, void *arg,
		   struct err *e)
{
	struct connection *c = to_connection(b);
	char *prefix = xasprintf("%s/", directory);
	int rv = check_versioning(c, e);

	if (!rv)
		rv = s3_client_list(c->s3, prefix, cb, arg, e);
	free(prefix);
	return finish_request(c, rv);
}

/* ---- A directory ------------------------------------------------------------------------- */

static char *path_of(struct bucket *b, const char *name)
{
	return xasprintf("%s/%s", to_connection(b)->location, name);
}

static int dir_get(struct bucket *b, const char *name, uint64_t offset, size_t n, struct buf *out,
		   struct err *e)
{
	char *path = path_of(b, name);
	int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC); /* it could be a FIFO */
	ssize_t n_read = fd < 0 ? -1 : pread(fd, buf_reserve(out, n), n, (off_t)offset);
	int rv = n_read < 0 ? err_errno(e, errno, "cannot read %s", path) : 0;

	if (!rv)
		out->len += (size_t)n_read;
	if (fd >= 0)
		close(fd);
	free(path);
	return rv ? rv : check_interrupted(to_connection(b), e);
}

static int create_directory(const char *path, struct err *e)
{
	if (mkdir(path, 0700) && errno != EEXIST)
		return err_errno(e, errno, "cannot create directory %s", path);
	return file_sync_parent(path, e);
}

static int write_file(struct bucket *b, const char *path, uint64_t size, bucket_source_fn *source,
		      void *arg, struct err *e)
{
	int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600), rv = 0;
	struct buf part = BUF_INIT;

	if (fd < 0)
		return err_errno(e, errno, "cannot create %s", path);
	for (uint64_t at = 0; !rv && at < size; at += part.len) {
		buf_clear(&part);
		if (!(rv = check_interrupted(to_connection(b), e)) && !(rv = source(arg, &part, e)))
			rv = file_write_all(fd, part.data, part.len, path, e);
	}
	if (!rv && fsync(fd))
		rv = err_errno(e, errno, "cannot write %s", path);
	close(fd);
	buf_release(&part);
	return rv;
}

static int dir_put(struct bucket *b, const char *name, uint64_t size, bucket_source_fn *source,
		   void *arg, struct err *e)
{
	char *path = path_of(b, name), *directory = file_parent_dir(path);
	char *part = xasprintf("%s.%d.part", path, (int)gettid());
	int rv = create_directory(directory, e);

	if (!rv)
		rv = write_file(b, part, size, source, arg, e);
	if (!rv)
		rv = rename(part, path) ? err_errno(e, errno, "cannot create %s", path) :
					  file_sync_parent(path, e);
	if (rv)
		unlink(part);
	free(part);
	free(directory);
	free(path);
	return rv;
}

static int dir_remove(struct bucket *b, const char *name, struct err *e)
{
	char *path = path_of(b, name);
	int rv = unlink(path) && errno != ENOENT ? err_errno(e, errno, "cannot delete %s", path) :
						   file_sync_parent(path, e);

	free(path);
	return rv;
}

static int dir_list(struct bucket *b, const char *directory, bucket_list_fn *cb, void *arg,
		    struct err *e)
{
	char *path = path_of(b, directory);
	DIR *d = opendir(path);
	const struct dirent *entry;
	int rv = 0;

	while (d && ((void)(errno = 0), (entry = readdir(d))))
		if ((rv = cb(arg, entry->d_name, e)))
			break;
	if (!rv && errno && (errno != ENOENT || access(to_connection(b)->location, F_OK)))
		rv = err_errno(e, errno, "cannot list directory %s", path);
	if (d)
		closedir(d);
	free(path);
	return rv;
}

/* ---- Opening ----------------------------------------------------------------------------- */

int bucket_open(struct bucket **out, const char *location, void *loop, struct err *e)
{
	static const struct bucket_ops s3_ops = { s3_get, s3_put, s3_remove, s3_list, submit_work };
	static const struct bucket_ops dir_ops = { dir_get, dir_put, dir_remove, dir_list,
						   submit_work };
	struct connection *c = xcalloc(1, sizeof *c);
	int rv = disk_uv_open_existing(&c->thread, loop, "/", e);

	c->bucket.ops = s3_is_url(location) ? &s3_ops : &dir_ops;
	c->location = xstrdup(location);
	if (!rv && s3_is_url(location))
		rv = s3_client_open(&c->s3, location, on_wait, c, e);
	if (rv)
		bucket_close(&c->bucket);
	else
		*out = &c->bucket;
	return rv;
}

void bucket_interrupt(struct bucket *b)
{
	if (b)
		to_connection(b)->interrupted = true;
}

void bucket_close(struct bucket *b)
{
	struct connection *c = to_connection(b);

	if (!c)
		return;
	bucket_interrupt(b);
	if (c->thread) {
		disk_uv_stop(c->thread);
		disk_uv_close(c->thread);
	}
	if (c->s3)
		s3_client_close(c->s3);
	free(c->location);
	free(c);
}
