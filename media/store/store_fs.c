/* The file system media store. Each call is a job that runs on the object's I/O worker. A GET
 * runs once per part and reads one part ahead of the caller. A PUT into a published store (one
 * that a web server serves; see store_fs.h) copies the file in several steps. */
#include "media/store/store_fs.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "base/os/file.h"
#include "base/rand.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define COPY_BYTES (8u << 20)  /* per step, which limits how long other jobs wait */
#define COPY_ABANDONED_S 86400 /* age at which a temporary copy counts as abandoned */

struct store_fs {
	struct media_store store; /* must be first */
	struct io_workers *workers;
	bool published;
};

/* UNDO deletes the temporary copy of a cancelled PUT. */
enum job_op { PUT, UNDO, GET, HEAD, DEL, LINK, LIST };

struct job {
	struct disk_work work;
	struct store_fs *fs;
	struct media_store_call *call; /* NULL after cancellation */
	enum job_op op;
	bool running;
	char name[MEDIA_NAME_SIZE], file[MEDIA_NAME_SIZE];
	int fd; /* borrowed for a PUT into an unpublished store; otherwise owned */
	uint8_t digest[32];
	uint64_t size, offset, end; /* next offset to read; GET: end of the range, exclusive */
	struct buf names;
	bool more;
	int status;
	struct err err;
	/* GET: the part that was read ahead, and whether the caller is ready for it. */
	size_t part_len;
	bool caller_ready;
	uint8_t *part;
	/* PUT into a published store: the temporary copy, written up to `offset`. */
	int copy_fd;
	char copy_name[MEDIA_NAME_SIZE + 17];
	struct digest *hash;
};

void store_fs_encode_trailer(uint8_t trailer[STORE_FS_TRAILER_LEN], uint64_t size,
			     const uint8_t digest[32])
{
	memcpy(trailer, "quipumo1", 8);
	put_u64(trailer + 8, size);
	memcpy(trailer + 16, digest, 32);
	memset(trailer + 48, 0, 8);
	put_u64(trailer + 56, xxh3(trailer, 56));
}

bool store_fs_decode_trailer(const uint8_t trailer[STORE_FS_TRAILER_LEN], uint64_t *size,
			     uint8_t digest[32])
{
	if (memcmp(trailer, "quipumo1", 8) || get_u64(trailer + 48) ||
	    get_u64(trailer + 56) != xxh3(trailer, 56))
		return false;
	*size = get_u64(trailer + 8);
	memcpy(digest, trailer + 16, 32);
	return true;
}

/* ---- Functions that run on an I/O worker ------------------------------------------------- */

/* Computes the size and digest of a published file, which has no trailer. */
static int read_published(struct job *job, int fd)
{
	uint8_t *p = xmalloc(MEDIA_PART_MAX);
	struct digest *hash = digest_new(DIGEST_SHA256);
	ssize_t n;

	job->size = 0;
	while ((n = pread(fd, p, MEDIA_PART_MAX, (off_t)job->size)) > 0) {
		digest_put(hash, p, (size_t)n);
		job->size += (uint64_t)n;
	}
	digest_end(hash, job->digest);
	free(p);
	return n < 0 ? err_errno(&job->err, errno, "cannot read object %s", job->name) : 0;
}

static int open_object(struct job *job)
{
	char path[3 + MEDIA_NAME_SIZE];
	uint8_t trailer[STORE_FS_TRAILER_LEN];
	struct stat st;
	int fd, rv;

	snprintf(path, sizeof path, "%.2s/%s", job->name, job->name);
	fd = openat(job->fs->workers->objects, path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
	if (fd < 0)
		return err_errno(&job->err, errno, "cannot open object %s", job->name);
	if (job->fs->published) {
		rv = read_published(job, fd);
		if (rv)
			close(fd);
		else
			job->fd = fd;
		return rv;
	}
	if (fstat(fd, &st) || st.st_size < STORE_FS_TRAILER_LEN ||
	    pread(fd, trailer, sizeof trailer, st.st_size - STORE_FS_TRAILER_LEN) !=
		    STORE_FS_TRAILER_LEN ||
	    !store_fs_decode_trailer(trailer, &job->size, job->digest) ||
	    job->size != (uint64_t)st.st_size - STORE_FS_TRAILER_LEN) {
		close(fd);
		return err_set(&job->err, ERR_CORRUPT, "object %s has a missing or corrupt trailer",
			       job->name);
	}
	job->fd = fd;
	return 0;
}

static int sync_object_dir(struct job *job)
{
	char dir[3] = { job->name[0], job->name[1], 0 };

	if (file_sync_dir(job->fs->workers->objects, dir, &job->err))
		return err_wrap(&job->err, "object %s", job->name);
	return 0;
}

/* Appends the trailer to the staged file and hard-links it into objects/. The staged name stays
 * until the object is committed to the log, so that an interrupted upload can resume. */
static int link_object(struct job *job)
{
	struct io_workers *workers = job->fs->workers;
	char path[3 + MEDIA_NAME_SIZE];
	uint8_t trailer[STORE_FS_TRAILER_LEN], expected[32];
	int rv;

	store_fs_encode_trailer(trailer, job->size, job->digest);
	if (pwrite(job->fd, trailer, sizeof trailer, (off_t)job->size) != STORE_FS_TRAILER_LEN ||
	    fdatasync(job->fd))
		return err_errno(&job->err, errno, "cannot write object %s", job->name);
	snprintf(path, sizeof path, "%.2s/%s", job->name, job->name);
	if (linkat(workers->staging, job->file, workers->objects, path, 0)) {
		if (errno != EEXIST)
			return err_errno(&job->err, errno, "cannot link object %s", job->name);
		memcpy(expected, job->digest, 32);
		rv = open_object(job);
		if (rv)
			return rv;
		close(job->fd);
		if (memcmp(expected, job->digest, 32))
			return err_set(&job->err, ERR_EXISTS,
				       "object %s already exists with different content",
				       job->name);
	}
	return sync_object_dir(job);
}

static int copy_begin(struct job *job)
{
	snprintf(job->copy_name, sizeof job->copy_name, "%s-%016" PRIx64, job->name,
		 rand_u64(&rand_real)); /* another node may be copying the same object */
	job->copy_fd = openat(job->fs->workers->staging, job->copy_name,
			      O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	job->hash = digest_new(DIGEST_SHA256);
	return job->copy_fd < 0 ? err_errno(&job->err, errno, "cannot copy object %s", job->name) :
				  0;
}

static int copy_some(struct job *job)
{
	uint8_t *p = xmalloc(MEDIA_PART_MAX);
	uint64_t end = job->size - job->offset < COPY_BYTES ? job->size : job->offset + COPY_BYTES;
	int rv = 0;

	while (!rv && job->offset < end) {
		size_t len = end - job->offset < MEDIA_PART_MAX ? (size_t)(end - job->offset) :
								  MEDIA_PART_MAX;
		ssize_t n = pread(job->fd, p, len, (off_t)job->offset), written = 0;

		if (n > 0)
			written = write(job->copy_fd, p, (size_t)n);
		if (n < 0 || written < 0)
			rv = err_errno(&job->err, errno, "cannot copy object %s", job->name);
		else if (n == 0)
			rv = err_set(&job->err, ERR_CORRUPT, "object %s is truncated", job->name);
		/* After a short write, the next iteration writes the rest or gets the error. */
		digest_put(job->hash, p, written > 0 ? (size_t)written : 0);
		job->offset += written > 0 ? (uint64_t)written : 0;
	}
	free(p);
	return rv;
}

/* Verifies and syncs the copy, then renames it into place. An existing file is replaced,
 * because it may be corrupt. */
static int copy_end(struct job *job)
{
	struct io_workers *workers = job->fs->workers;
	char path[3 + MEDIA_NAME_SIZE];
	uint8_t actual[DIGEST_LEN];

	digest_end(job->hash, actual);
	job->hash = NULL;
	if (memcmp(actual, job->digest, 32))
		return err_set(&job->err, ERR_CHECKSUM, "object %s does not match its digest",
			       job->name);
	snprintf(path, sizeof path, "%.2s/%s", job->name, job->name);
	if (fchmod(job->copy_fd, 0644) || fdatasync(job->copy_fd) ||
	    renameat(workers->staging, job->copy_name, workers->objects, path))
		return err_errno(&job->err, errno, "cannot copy object %s", job->name);
	job->copy_name[0] = 0;
	return sync_object_dir(job);
}

static void copy_undo(struct job *job)
{
	if (job->copy_name[0])
		unlinkat(job->fs->workers->staging, job->copy_name, 0);
	job->copy_name[0] = 0;
}

static int put_published(struct job *job)
{
	int rv = job->hash ? 0 : copy_begin(job);

	if (!rv)
		rv = copy_some(job);
	if (!rv && job->offset == job->size)
		rv = copy_end(job);
	if (rv)
		copy_undo(job);
	return rv;
}

static int read_part(struct job *job)
{
	size_t n;
	ssize_t got;
	int rv = job->fd < 0 ? open_object(job) : 0;

	if (rv)
		return rv;
	if (job->end > job->size)
		return err_set(&job->err, ERR_INVALID,
			       "the requested range exceeds the size of object %s", job->name);
	n = job->end - job->offset < MEDIA_PART_MAX ? (size_t)(job->end - job->offset) :
						      MEDIA_PART_MAX;
	got = n ? pread(job->fd, job->part, n, (off_t)job->offset) : 0;
	if (got < 0 || (size_t)got != n)
		return got < 0 ?
			       err_errno(&job->err, errno, "cannot read object %s", job->name) :
			       err_set(&job->err, ERR_CORRUPT, "object %s is truncated", job->name);
	job->offset += n;
	job->part_len = n;
	return 0;
}

static int delete_object(struct job *job)
{
	char path[3 + MEDIA_NAME_SIZE];

	snprintf(path, sizeof path, "%.2s/%s", job->name, job->name);
	if (unlinkat(job->fs->workers->objects, path, 0) && errno != ENOENT)
		return err_errno(&job->err, errno, "cannot remove object %s", job->name);
	return 0;
}

static int add_name(struct job *job)
{
	int objects = job->fs->workers->objects;
	char from[3 + MEDIA_NAME_SIZE], to[3 + MEDIA_NAME_SIZE];

	snprintf(from, sizeof from, "%.2s/%s", job->file, job->file);
	snprintf(to, sizeof to, "%.2s/%s", job->name, job->name);
	if (linkat(objects, from, objects, to, 0) && errno != EEXIST)
		return err_errno(&job->err, errno, "cannot link object %s", job->file);
	return sync_object_dir(job);
}

static int compare_names(const void *a, const void *b)
{
	return memcmp(a, b, MEDIA_NAME_SIZE);
}

static bool is_object_name(const char *s)
{
	return strspn(s, "0123456789abcdef") == MEDIA_NAME_SIZE - 1 && !s[MEDIA_NAME_SIZE - 1];
}

/* Appends the object names in one subdirectory that sort after job->name, in order. */
static int list_subdir(struct job *job, const char *dir, struct buf *out)
{
	int fd = openat(job->fs->workers->objects, dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	DIR *d = fd < 0 ? NULL : fdopendir(fd);
	size_t from = out->len;
	struct dirent *de;
	int rv = 0;

	if (!d) {
		rv = err_errno(&job->err, errno, "cannot list objects/%s", dir);
		if (fd >= 0)
			close(fd);
		return rv;
	}
	while ((void)(errno = 0), (de = readdir(d)))
		if (is_object_name(de->d_name) && strcmp(de->d_name, job->name) > 0)
			buf_put(out, de->d_name, MEDIA_NAME_SIZE);
	if (errno)
		rv = err_errno(&job->err, errno, "cannot list objects/%s", dir);
	closedir(d);
	if (out->len > from)
		qsort(out->data + from, (out->len - from) / MEDIA_NAME_SIZE, MEDIA_NAME_SIZE,
		      compare_names);
	return rv;
}

/* Deletes the temporary files of abandoned copies. */
static void remove_copies(struct io_workers *workers)
{
	int fd = openat(workers->staging, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	DIR *d = fd < 0 ? NULL : fdopendir(fd);
	struct dirent *de;
	struct stat st;

	if (!d) {
		if (fd >= 0)
			close(fd);
		return;
	}
	while ((de = readdir(d)))
		if (de->d_name[0] != '.' && !fstatat(workers->staging, de->d_name, &st, 0) &&
		    st.st_mtime + COPY_ABANDONED_S < time(NULL))
			unlinkat(workers->staging, de->d_name, 0);
	closedir(d);
}

static int list_objects(struct job *job)
{
	unsigned i = job->name[0] ? (unsigned)strtoul((char[]){ job->name[0], job->name[1], 0 },
						      NULL, 16) :
				    0;
	char dir[12];
	int rv = 0;

	if (job->fs->published && !job->name[0])
		remove_copies(job->fs->workers);
	for (; i < 256 && !rv && job->names.len <= MEDIA_LIST_MAX * MEDIA_NAME_SIZE; i++) {
		snprintf(dir, sizeof dir, "%02x", i);
		rv = list_subdir(job, dir, &job->names);
	}
	job->more = job->names.len > MEDIA_LIST_MAX * MEDIA_NAME_SIZE;
	if (job->more)
		job->names.len = MEDIA_LIST_MAX * MEDIA_NAME_SIZE;
	return rv;
}

static void execute_job(struct disk_work *w)
{
	struct job *job = w->arg;

	switch (job->op) {
	case PUT:
		job->status = job->fs->published ? put_published(job) : link_object(job);
		break;
	case UNDO:
		copy_undo(job);
		break;
	case GET:
		job->status = read_part(job);
		break;
	case HEAD:
		job->status = open_object(job);
		break;
	case DEL:
		job->status = delete_object(job);
		break;
	case LINK:
		job->status = add_name(job);
		break;
	case LIST:
		job->status = list_objects(job);
		break;
	}
}

/* ---- Functions that run on the event loop ------------------------------------------------ */

static void job_free(struct job *job)
{
	if ((job->op > UNDO || job->fs->published) && job->fd >= 0)
		close(job->fd);
	if (job->copy_fd >= 0)
		close(job->copy_fd);
	digest_free(job->hash);
	buf_release(&job->names);
	free(job->part);
	free(job);
}

static void submit_job(struct job *job)
{
	job->running = true;
	io_workers_submit(job->fs->workers, job->name, &job->work);
}

static void finish_job(struct job *job)
{
	struct media_store_call *c = job->call;
	struct err e = job->err;
	int status = job->status;

	c->size = job->size;
	if (job->op == HEAD) {
		memcpy(c->digest, job->digest, 32);
		c->fd = c->open ? job->fd : -1;
		job->fd = c->open ? -1 : job->fd;
	}
	if (job->op == LIST) {
		buf_clear(&c->names);
		buf_put(&c->names, job->names.data, job->names.len);
		c->more = job->more;
	}
	c->priv[0] = NULL;
	job_free(job);
	c->done(c, status, status ? &e : NULL);
}

/* Passes the buffered part to the caller and starts to read the next one. */
static void deliver_part(struct job *job)
{
	struct media_store_call *c = job->call;
	size_t n = job->part_len;
	bool more;

	job->part_len = 0;
	job->caller_ready = false;
	c->size = job->size;
	memcpy(c->digest, job->digest, 32);
	more = !n || c->part(c, job->part, n);
	if (!job->call) { /* cancelled inside part() */
		job_free(job);
		return;
	}
	job->caller_ready |= more;
	if (job->offset == job->end)
		finish_job(job);
	else
		submit_job(job);
}

static void on_job_done(struct disk_work *w)
{
	struct job *job = w->arg;

	job->running = false;
	if (!job->call && job->copy_name[0]) {
		job->op = UNDO;
		submit_job(job);
	} else if (!job->call)
		job_free(job);
	else if (job->op == PUT && job->copy_name[0])
		submit_job(job);
	else if (job->op != GET || job->status)
		finish_job(job);
	else if (job->caller_ready)
		deliver_part(job);
}

static struct job *job_new(struct media_store *s, struct media_store_call *c, enum job_op op)
{
	struct job *job = xcalloc(1, sizeof *job);

	job->fs = (struct store_fs *)(void *)s;
	job->call = c;
	job->op = op;
	job->fd = job->copy_fd = -1;
	memcpy(job->name, c->name, MEDIA_NAME_SIZE);
	job->work = (struct disk_work){ .run = execute_job, .done = on_job_done, .arg = job };
	c->priv[0] = job;
	return job;
}

static void fs_put(struct media_store *s, struct media_store_call *c)
{
	struct job *job = job_new(s, c, PUT);

	if (job->fs->published) { /* a caller that cancels may close its descriptor */
		job->fd = fcntl(c->fd, F_DUPFD_CLOEXEC, 0);
	} else {
		AN(strlen(c->file) < sizeof job->file);
		memcpy(job->file, c->file, strlen(c->file) + 1);
		job->fd = c->fd;
	}
	job->size = c->len;
	memcpy(job->digest, c->digest, 32);
	submit_job(job);
}

static void fs_get(struct media_store *s, struct media_store_call *c)
{
	struct job *job = job_new(s, c, GET);

	job->offset = c->from;
	job->end = c->from + c->len;
	job->part = xmalloc(MEDIA_PART_MAX);
	job->caller_ready = true;
	submit_job(job);
}

static void fs_head(struct media_store *s, struct media_store_call *c)
{
	submit_job(job_new(s, c, HEAD));
}

static void fs_del(struct media_store *s, struct media_store_call *c)
{
	submit_job(job_new(s, c, DEL));
}

static void fs_link(struct media_store *s, struct media_store_call *c)
{
	struct job *job = job_new(s, c, LINK);

	memcpy(job->file, c->source, MEDIA_NAME_SIZE);
	submit_job(job);
}

static void fs_list(struct media_store *s, struct media_store_call *c)
{
	submit_job(job_new(s, c, LIST));
}

static void fs_resume(struct media_store *s, struct media_store_call *c)
{
	struct job *job = c->priv[0];

	(void)s;
	if (!job || job->caller_ready)
		return;
	job->caller_ready = true;
	if (!job->running && job->part_len)
		deliver_part(job);
}

static void fs_cancel(struct media_store *s, struct media_store_call *c)
{
	struct job *job = c->priv[0];

	(void)s;
	if (!job)
		return;
	c->priv[0] = NULL;
	job->call = NULL;
	if (!job->running && job->part_len)
		job_free(job);
}

static bool fs_url(struct media_store *s, const char *name, uint32_t seconds, struct buf *out)
{
	(void)s;
	(void)name;
	(void)seconds;
	(void)out;
	return false;
}

static void fs_close(struct media_store *s)
{
	free(s);
}

static const struct media_store_ops fs_ops = {
	.put = fs_put,
	.get = fs_get,
	.head = fs_head,
	.del = fs_del,
	.link = fs_link,
	.list = fs_list,
	.resume = fs_resume,
	.cancel = fs_cancel,
	.url = fs_url,
	.close = fs_close,
};

struct media_store *store_fs_new(struct io_workers *workers)
{
	struct store_fs *f = xcalloc(1, sizeof *f);

	f->store.ops = &fs_ops;
	f->workers = workers;
	return &f->store;
}

struct media_store *store_fs_new_published(struct io_workers *workers)
{
	struct media_store *s = store_fs_new(workers);

	((struct store_fs *)(void *)s)->published = true;
	return s;
}
