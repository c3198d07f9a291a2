/* Each call is one job on the object's lane; a GET is one for each part, and reads the
 * next part while somebody carries the last one away.  What is put into a published folder
 * comes from elsewhere, and is copied in several jobs. */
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

#define COPY_BYTES (8u << 20) /* in one job: others wait for so long */
#define COPY_OLD_S 86400      /* what a copy left that is that old is nobody's */

struct folder {
	struct media_store store; /* first */
	struct lanes *lanes;
	bool published;
};

enum folder_op { PUT, UNDO, GET, HEAD, DEL, LIST };

struct job {
	struct disk_work work;
	struct folder *f;
	struct media_store_call *c; /* NULL: cancelled */
	enum folder_op op;
	bool running;
	char name[MEDIA_NAME], file[MEDIA_NAME];
	int fd; /* PUT: the caller's, borrowed; else its own */
	uint8_t digest[32];
	uint64_t size, at, end; /* GET: next byte to be read, behind the last */
	struct buf names;
	bool more;
	int status;
	struct err err;
	/* GET: a part that was read, and whether it was asked for. */
	size_t n;
	bool go;
	uint8_t *part;
	/* PUT into a published folder: the copy, up to `at` */
	int copy;
	char copy_name[MEDIA_NAME + 17];
	struct digest *hash;
};

void folder_tail_put(uint8_t tail[FOLDER_TAIL], uint64_t size, const uint8_t digest[32])
{
	memcpy(tail, "quipumo1", 8);
	put_u64(tail + 8, size);
	memcpy(tail + 16, digest, 32);
	memset(tail + 48, 0, 8);
	put_u64(tail + 56, xxh3(tail, 56));
}

bool folder_tail_get(const uint8_t tail[FOLDER_TAIL], uint64_t *size, uint8_t digest[32])
{
	if (memcmp(tail, "quipumo1", 8) || get_u64(tail + 48) ||
	    get_u64(tail + 56) != xxh3(tail, 56))
		return false;
	*size = get_u64(tail + 8);
	memcpy(digest, tail + 16, 32);
	return true;
}

/* ---- on the lane ---------------------------------------------------------------- */

/* Nothing but its bytes says what it is. */
static int read_published(struct job *j, int fd)
{
	uint8_t *p = xmalloc(MEDIA_PART_MAX);
	struct digest *hash = digest_new(DIGEST_SHA256);
	ssize_t n;

	j->size = 0;
	while ((n = pread(fd, p, MEDIA_PART_MAX, (off_t)j->size)) > 0) {
		digest_put(hash, p, (size_t)n);
		j->size += (uint64_t)n;
	}
	digest_end(hash, j->digest);
	free(p);
	return n < 0 ? err_errno(&j->err, errno, "object %s", j->name) : 0;
}

static int open_object(struct job *j)
{
	char path[3 + MEDIA_NAME];
	uint8_t tail[FOLDER_TAIL];
	struct stat st;
	int fd, rv;

	snprintf(path, sizeof path, "%.2s/%s", j->name, j->name);
	fd = openat(j->f->lanes->objects, path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
	if (fd < 0)
		return err_errno(&j->err, errno, "object %s", j->name);
	if (j->f->published) {
		rv = read_published(j, fd);
		if (rv)
			close(fd);
		else
			j->fd = fd;
		return rv;
	}
	if (fstat(fd, &st) || st.st_size < FOLDER_TAIL ||
	    pread(fd, tail, sizeof tail, st.st_size - FOLDER_TAIL) != FOLDER_TAIL ||
	    !folder_tail_get(tail, &j->size, j->digest) ||
	    j->size != (uint64_t)st.st_size - FOLDER_TAIL) {
		close(fd);
		return err_set(&j->err, ERR_DAMAGED, "object %s has no end", j->name);
	}
	j->fd = fd;
	return 0;
}

static int sync_folder(struct job *j)
{
	char dir[3] = { j->name[0], j->name[1], 0 };

	if (file_sync_dir(j->f->lanes->objects, dir, &j->err))
		return err_wrap(&j->err, "object %s", j->name);
	return 0;
}

/* The staged file gets its tail and a second name.  The first one goes when the log knows
 * the object: until then an upload that was cut off here finds its way again. */
static int put(struct job *j)
{
	struct lanes *l = j->f->lanes;
	char path[3 + MEDIA_NAME];
	uint8_t tail[FOLDER_TAIL], want[32];
	int rv;

	folder_tail_put(tail, j->size, j->digest);
	if (pwrite(j->fd, tail, sizeof tail, (off_t)j->size) != FOLDER_TAIL || fdatasync(j->fd))
		return err_errno(&j->err, errno, "object %s", j->name);
	snprintf(path, sizeof path, "%.2s/%s", j->name, j->name);
	if (linkat(l->staging, j->file, l->objects, path, 0)) {
		if (errno != EEXIST)
			return err_errno(&j->err, errno, "object %s", j->name);
		memcpy(want, j->digest, 32);
		rv = open_object(j);
		if (rv)
			return rv;
		close(j->fd);
		if (memcmp(want, j->digest, 32))
			return err_set(&j->err, ERR_EXISTS, "object %s is another", j->name);
	}
	return sync_folder(j);
}

static int copy_begin(struct job *j)
{
	snprintf(j->copy_name, sizeof j->copy_name, "%s-%016" PRIx64, j->name,
		 rand_u64(&rand_real)); /* another node may copy it, too */
	j->copy = openat(j->f->lanes->staging, j->copy_name,
			 O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	j->hash = digest_new(DIGEST_SHA256);
	return j->copy < 0 ? err_errno(&j->err, errno, "copy object %s", j->name) : 0;
}

static int copy_some(struct job *j)
{
	uint8_t *p = xmalloc(MEDIA_PART_MAX);
	uint64_t end = j->size - j->at < COPY_BYTES ? j->size : j->at + COPY_BYTES;
	int rv = 0;

	while (!rv && j->at < end) {
		size_t most = end - j->at < MEDIA_PART_MAX ? (size_t)(end - j->at) : MEDIA_PART_MAX;
		ssize_t n = pread(j->fd, p, most, (off_t)j->at), put = 0;

		if (n > 0)
			put = write(j->copy, p, (size_t)n);
		if (n < 0 || put < 0)
			rv = err_errno(&j->err, errno, "copy object %s", j->name);
		else if (n == 0)
			rv = err_set(&j->err, ERR_DAMAGED, "object %s is cut", j->name);
		/* What was not written is next, and will say why. */
		digest_put(j->hash, p, put > 0 ? (size_t)put : 0);
		j->at += put > 0 ? (uint64_t)put : 0;
	}
	free(p);
	return rv;
}

/* It takes its place when it is whole and on the disk.  There may be one already, of which
 * nobody knows what became of it. */
static int copy_end(struct job *j)
{
	struct lanes *l = j->f->lanes;
	char path[3 + MEDIA_NAME];
	uint8_t got[DIGEST_LEN];

	digest_end(j->hash, got);
	j->hash = NULL;
	if (memcmp(got, j->digest, 32))
		return err_set(&j->err, ERR_CHECKSUM, "object %s has other bytes", j->name);
	snprintf(path, sizeof path, "%.2s/%s", j->name, j->name);
	if (fchmod(j->copy, 0644) || fdatasync(j->copy) ||
	    renameat(l->staging, j->copy_name, l->objects, path))
		return err_errno(&j->err, errno, "copy object %s", j->name);
	j->copy_name[0] = 0;
	return sync_folder(j);
}

static void copy_undo(struct job *j)
{
	if (j->copy_name[0])
		unlinkat(j->f->lanes->staging, j->copy_name, 0);
	j->copy_name[0] = 0;
}

static int put_published(struct job *j)
{
	int rv = j->hash ? 0 : copy_begin(j);

	if (!rv)
		rv = copy_some(j);
	if (!rv && j->at == j->size)
		rv = copy_end(j);
	if (rv)
		copy_undo(j);
	return rv;
}

static int get(struct job *j)
{
	size_t n;
	ssize_t got;
	int rv = j->fd < 0 ? open_object(j) : 0;

	if (rv)
		return rv;
	if (j->end > j->size)
		return err_set(&j->err, ERR_INVALID, "object %s is shorter", j->name);
	n = j->end - j->at < MEDIA_PART_MAX ? (size_t)(j->end - j->at) : MEDIA_PART_MAX;
	got = n ? pread(j->fd, j->part, n, (off_t)j->at) : 0;
	if (got < 0 || (size_t)got != n)
		return got < 0 ? err_errno(&j->err, errno, "object %s", j->name) :
				 err_set(&j->err, ERR_DAMAGED, "object %s is cut", j->name);
	j->at += n;
	j->n = n;
	return 0;
}

static int del(struct job *j)
{
	char path[3 + MEDIA_NAME];

	snprintf(path, sizeof path, "%.2s/%s", j->name, j->name);
	if (unlinkat(j->f->lanes->objects, path, 0) && errno != ENOENT)
		return err_errno(&j->err, errno, "remove object %s", j->name);
	return 0;
}

static int by_name(const void *a, const void *b)
{
	return memcmp(a, b, MEDIA_NAME);
}

/* What is no object's name is none of ours. */
static bool is_name(const char *s)
{
	return strspn(s, "0123456789abcdef") == MEDIA_NAME - 1 && !s[MEDIA_NAME - 1];
}

/* Names of one folder behind `after`, sorted, appended to `out`. */
static int list_one(struct job *j, const char *dir, struct buf *out)
{
	int fd = openat(j->f->lanes->objects, dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	DIR *d = fd < 0 ? NULL : fdopendir(fd);
	size_t from = out->len;
	struct dirent *de;
	int rv = 0;

	if (!d) {
		rv = err_errno(&j->err, errno, "list objects/%s", dir);
		if (fd >= 0)
			close(fd);
		return rv;
	}
	while ((void)(errno = 0), (de = readdir(d)))
		if (is_name(de->d_name) && strcmp(de->d_name, j->name) > 0)
			buf_put(out, de->d_name, MEDIA_NAME);
	if (errno)
		rv = err_errno(&j->err, errno, "list objects/%s", dir);
	closedir(d);
	if (out->len > from)
		qsort(out->data + from, (out->len - from) / MEDIA_NAME, MEDIA_NAME, by_name);
	return rv;
}

/* What copies left that were not finished. */
static void remove_copies(struct lanes *l)
{
	int fd = openat(l->staging, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	DIR *d = fd < 0 ? NULL : fdopendir(fd);
	struct dirent *de;
	struct stat st;

	if (!d) {
		if (fd >= 0)
			close(fd);
		return;
	}
	while ((de = readdir(d)))
		if (de->d_name[0] != '.' && !fstatat(l->staging, de->d_name, &st, 0) &&
		    st.st_mtime + COPY_OLD_S < time(NULL))
			unlinkat(l->staging, de->d_name, 0);
	closedir(d);
}

static int list(struct job *j)
{
	unsigned i = j->name[0] ?
			     (unsigned)strtoul((char[]){ j->name[0], j->name[1], 0 }, NULL, 16) :
			     0;
	char dir[12];
	int rv = 0;

	if (j->f->published && !j->name[0])
		remove_copies(j->f->lanes);
	for (; i < 256 && !rv && j->names.len <= MEDIA_LIST_MAX * MEDIA_NAME; i++) {
		snprintf(dir, sizeof dir, "%02x", i);
		rv = list_one(j, dir, &j->names);
	}
	j->more = j->names.len > MEDIA_LIST_MAX * MEDIA_NAME;
	if (j->more)
		j->names.len = MEDIA_LIST_MAX * MEDIA_NAME;
	return rv;
}

static void run(struct disk_work *w)
{
	struct job *j = w->arg;

	switch (j->op) {
	case PUT:
		j->status = j->f->published ? put_published(j) : put(j);
		break;
	case UNDO:
		copy_undo(j);
		break;
	case GET:
		j->status = get(j);
		break;
	case HEAD:
		j->status = open_object(j);
		break;
	case DEL:
		j->status = del(j);
		break;
	case LIST:
		j->status = list(j);
		break;
	}
}

/* ---- on the loop ------------------------------------------------------------------ */

static void job_free(struct job *j)
{
	if ((j->op > UNDO || j->f->published) && j->fd >= 0)
		close(j->fd);
	if (j->copy >= 0)
		close(j->copy);
	digest_free(j->hash);
	buf_release(&j->names);
	free(j->part);
	free(j);
}

static void job_run(struct job *j)
{
	j->running = true;
	lanes_work(j->f->lanes, j->name, &j->work);
}

static void finish(struct job *j)
{
	struct media_store_call *c = j->c;
	struct err e = j->err;
	int status = j->status;

	c->size = j->size;
	if (j->op == HEAD) {
		memcpy(c->digest, j->digest, 32);
		c->fd = c->open ? j->fd : -1;
		j->fd = c->open ? -1 : j->fd;
	}
	if (j->op == LIST) {
		buf_clear(&c->names);
		buf_put(&c->names, j->names.data, j->names.len);
		c->more = j->more;
	}
	c->priv[0] = NULL;
	job_free(j);
	c->done(c, status, status ? &e : NULL);
}

/* A part goes out, and the next one is read meanwhile. */
static void give(struct job *j)
{
	struct media_store_call *c = j->c;
	size_t n = j->n;
	bool more;

	j->n = 0;
	j->go = false;
	c->size = j->size;
	memcpy(c->digest, j->digest, 32);
	more = !n || c->part(c, j->part, n);
	if (!j->c) { /* cancelled in there */
		job_free(j);
		return;
	}
	j->go |= more;
	if (j->at == j->end)
		finish(j);
	else
		job_run(j);
}

static void done(struct disk_work *w)
{
	struct job *j = w->arg;

	j->running = false;
	if (!j->c && j->copy_name[0]) {
		j->op = UNDO;
		job_run(j);
	} else if (!j->c)
		job_free(j);
	else if (j->op == PUT && j->copy_name[0])
		job_run(j);
	else if (j->op != GET || j->status)
		finish(j);
	else if (j->go)
		give(j);
}

static struct job *begin(struct media_store *s, struct media_store_call *c, enum folder_op op)
{
	struct job *j = xcalloc(1, sizeof *j);

	j->f = (struct folder *)(void *)s;
	j->c = c;
	j->op = op;
	j->fd = j->copy = -1;
	memcpy(j->name, c->name, MEDIA_NAME);
	j->work = (struct disk_work){ .run = run, .done = done, .arg = j };
	c->priv[0] = j;
	return j;
}

static void folder_put(struct media_store *s, struct media_store_call *c)
{
	struct job *j = begin(s, c, PUT);

	if (j->f->published) { /* who gives it up closes it */
		j->fd = fcntl(c->fd, F_DUPFD_CLOEXEC, 0);
	} else {
		AN(strlen(c->file) < sizeof j->file);
		memcpy(j->file, c->file, strlen(c->file) + 1);
		j->fd = c->fd;
	}
	j->size = c->len;
	memcpy(j->digest, c->digest, 32);
	job_run(j);
}

static void folder_get(struct media_store *s, struct media_store_call *c)
{
	struct job *j = begin(s, c, GET);

	j->at = c->from;
	j->end = c->from + c->len;
	j->part = xmalloc(MEDIA_PART_MAX);
	j->go = true;
	job_run(j);
}

static void folder_head(struct media_store *s, struct media_store_call *c)
{
	job_run(begin(s, c, HEAD));
}

static void folder_del(struct media_store *s, struct media_store_call *c)
{
	job_run(begin(s, c, DEL));
}

static void folder_list(struct media_store *s, struct media_store_call *c)
{
	job_run(begin(s, c, LIST));
}

static void folder_go(struct media_store *s, struct media_store_call *c)
{
	struct job *j = c->priv[0];

	(void)s;
	if (!j || j->go)
		return;
	j->go = true;
	if (!j->running && j->n)
		give(j);
}

static void folder_cancel(struct media_store *s, struct media_store_call *c)
{
	struct job *j = c->priv[0];

	(void)s;
	if (!j)
		return;
	c->priv[0] = NULL;
	j->c = NULL;
	if (!j->running && j->n)
		job_free(j);
}

static bool folder_url(struct media_store *s, const char *name, uint32_t seconds, struct buf *out)
{
	(void)s;
	(void)name;
	(void)seconds;
	(void)out;
	return false;
}

static void folder_close(struct media_store *s)
{
	free(s);
}

static const struct media_store_ops folder_ops = {
	.put = folder_put,
	.get = folder_get,
	.head = folder_head,
	.del = folder_del,
	.list = folder_list,
	.go = folder_go,
	.cancel = folder_cancel,
	.url = folder_url,
	.close = folder_close,
};

struct media_store *folder_store(struct lanes *l)
{
	struct folder *f = xcalloc(1, sizeof *f);

	f->store.ops = &folder_ops;
	f->lanes = l;
	return &f->store;
}

struct media_store *folder_published(struct lanes *l)
{
	struct media_store *s = folder_store(l);

	((struct folder *)(void *)s)->published = true;
	return s;
}
