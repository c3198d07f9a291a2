/* Implements struct disk, the storage layer's file system, with real files and a libuv loop.
 *
 * Each kind of work has its own thread, so that it never waits behind another kind. The writer
 * executes write_sync(), the helper runs background jobs, the flusher empties write-behind buffers,
 * and the loader waits for the reads that try_pread() has started. Each starts on first use.
 * Completed jobs are queued under a mutex and signaled through one uv_async handle, so a burst of
 * completions wakes the loop once. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "base/os/file.h"
#include "base/os/process.h"
#include "log/disk.h"
#include "log/write_buffer.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include <uv.h>

#define LOADS_MAX 256		 /* queued loads, each of which may keep a descriptor open */
#define FLUSH_DELAY_NS 500000000 /* for a buffer that does not fill up */
#define LOAD_CHUNK (64u << 10)

struct disk_file {
	int fd;
	char *path; /* For error messages. */
	struct disk_uv *disk;
	struct write_buffer *buffer; /* NULL without DISK_WRITE_BEHIND. */
	atomic_uint refs;	     /* The owner, and each queued flush or load. */
	atomic_uint fd_refs; /* The owner and each load. A flush has no work after close(). */
};

/* A request for a worker thread. Exactly one of `write`, `work` and `file` is set. */
struct job {
	struct job *next;
	struct disk_write *write;
	struct disk_work *work;
	struct disk_file *file; /* To load, or to flush if `len` is 0. There is no callback. */
	struct disk_uv *probed; /* With `work`: the disk whose device to read first. */
	uint64_t offset, len;
	uint64_t due_ns; /* The uv_hrtime() before which it does not run, or 0. */
	int status;
	struct err err;
};

struct job_queue {
	struct job *head, *last;
};

struct worker {
	const char *name; /* Of the thread. */
	pthread_t thread;
	bool started, stop;
	uv_cond_t wake;
	struct job_queue ready, delayed; /* All delays are equal, so both are FIFO. */
	struct disk_uv *disk;
};

struct disk_uv {
	struct disk disk; /* Must be first; see to_disk_uv(). */
	uv_loop_t *loop;
	uv_async_t async;
	pthread_mutex_t mutex;
	struct worker writer, helper, flusher, loader;
	atomic_uint loads;	 /* Queued at the loader. */
	atomic_bool load_failed; /* Makes try_pread() block until it has reported an error. */
	struct job *done, **done_tail;
	unsigned pending; /* Jobs whose callback has not run. They keep the loop alive. */
	int lock_fd;
	bool closing;
};

static struct disk_uv *to_disk_uv(struct disk *d)
{
	return (struct disk_uv *)(void *)d;
}

/* Resolves `path` against the root directory. */
static int full_path(struct disk *d, const char *path, char out[PATH_MAX], struct err *e)
{
	int n = snprintf(out, PATH_MAX, "%s/%s", d->root, path);

	if (n < 0 || n >= PATH_MAX)
		return err_set(e, ERR_TOO_LARGE, "path too long: %s", path);
	return 0;
}

/* ---- Files ------------------------------------------------------------------------------- */

static void worker_enqueue(struct disk_uv *u, struct worker *w, struct job *j);

static void submit_file_job(struct disk_file *f, struct worker *w, struct job job)
{
	struct job *j = xmalloc(sizeof *j);

	*j = job;
	j->file = f;
	f->refs++;
	worker_enqueue(f->disk, w, j);
}

static int flush_file(struct disk_file *f, struct err *e)
{
	int error = f->buffer ? write_buffer_flush(f->buffer) : 0;

	return error ? err_errno(e, error, "cannot write %s", f->path) : 0;
}

static uint64_t buffered_end(struct disk_file *f)
{
	return f->buffer ? write_buffer_end(f->buffer) : 0;
}

static int uv_open_file(struct disk *d, const char *path, int flags, struct disk_file **out,
			struct err *e)
{
	char full[PATH_MAX];
	int fl = flags & DISK_WRITE ? O_RDWR : O_RDONLY, fd, rv;

	if (flags & DISK_CREATE)
		fl |= O_CREAT;
	if (flags & DISK_EXCL)
		fl |= O_EXCL;
	rv = full_path(d, path, full, e);
	if (rv)
		return rv;
	fd = open(full, fl | O_CLOEXEC, 0600);
	if (fd < 0)
		return err_errno(e, errno, "cannot open %s", full);
	*out = xmalloc(sizeof **out);
	**out = (struct disk_file){
		.fd = fd, .path = xstrdup(full), .disk = to_disk_uv(d), .refs = 1, .fd_refs = 1
	};
	if (flags & DISK_WRITE_BEHIND)
		(*out)->buffer = write_buffer_new(fd);
	return 0;
}

static void fd_unref(struct disk_file *f)
{
	if (!--f->fd_refs)
		close(f->fd);
}

static void file_unref(struct disk_file *f)
{
	if (--f->refs)
		return;
	if (f->buffer)
		write_buffer_free(f->buffer);
	free(f->path);
	free(f);
}

static void uv_close_file(struct disk_file *f)
{
	if (!f)
		return;
	flush_file(f, NULL);
	fd_unref(f);
	file_unref(f);
}

static int uv_size(struct disk_file *f, uint64_t *size, struct err *e)
{
	uint64_t end = buffered_end(f);
	struct stat st;

	if (fstat(f->fd, &st) < 0)
		return err_errno(e, errno, "cannot stat %s", f->path);
	*size = max_u64(end, (uint64_t)st.st_size);
	return 0;
}

/* Reads from the file itself. With RWF_NOWAIT, the kernel starts to read missing pages and this
 * returns ERR_AGAIN. */
static int read_range(struct disk_file *f, uint8_t *p, size_t n, uint64_t off, int flags,
		      size_t *n_read, struct err *e)
{
	*n_read = 0;
	while (*n_read < n) {
		struct iovec iov = { p + *n_read, n - *n_read };
		off_t at = (off_t)(off + *n_read);
		ssize_t k = flags ? preadv2(f->fd, &iov, 1, at, flags) :
				    pread(f->fd, iov.iov_base, iov.iov_len, at);

		if (k > 0)
			*n_read += (size_t)k;
		else if (flags && k < 0 && errno == EAGAIN)
			return ERR_AGAIN;
		else if (flags) /* Unsupported, or a false end of file; see preadv2(2), BUGS. */
			flags = 0;
		else if (k == 0)
			break;
		else if (errno != EINTR)
			return err_errno(e, errno, "cannot read %s at offset %llu", f->path,
					 (unsigned long long)off);
	}
	return 0;
}

static int read_through_buffer(struct disk_file *f, void *p, size_t n, uint64_t off, int flags,
			       size_t *n_read, struct err *e)
{
	size_t in_file = f->buffer ? write_buffer_read(f->buffer, p, n, off) : n;
	int rv = read_range(f, p, in_file, off, flags, n_read, e);

	if (rv == ERR_AGAIN && f->disk->loads < LOADS_MAX) {
		f->disk->loads++;
		f->fd_refs++;
		submit_file_job(f, &f->disk->loader, (struct job){ .offset = off, .len = in_file });
	}
	if (!rv && *n_read == in_file)
		*n_read = n;
	return rv;
}

static int uv_pread(struct disk_file *f, void *p, size_t n, uint64_t off, size_t *n_read,
		    struct err *e)
{
	return read_through_buffer(f, p, n, off, 0, n_read, e);
}

static int uv_try_pread(struct disk_file *f, void *p, size_t n, uint64_t off, size_t *n_read,
			struct err *e)
{
	bool block = f->disk->load_failed || f->disk->loader.stop;
	int rv = read_through_buffer(f, p, n, off, block ? 0 : RWF_NOWAIT, n_read, e);

	if (rv && block)
		f->disk->load_failed = false;
	return rv;
}

static void load_range(struct disk_file *f, uint64_t off, uint64_t len)
{
	uint8_t *scratch = xmalloc(min_u64(len, LOAD_CHUNK));
	size_t n_read;

	for (uint64_t at = 0; at < len; at += LOAD_CHUNK)
		if (read_range(f, scratch, min_u64(len - at, LOAD_CHUNK), off + at, 0, &n_read,
			       NULL))
			f->disk->load_failed = true;
	free(scratch);
	fd_unref(f);
	f->disk->loads--;
}

/* Writes all buffers. After a short write, finishes the partial buffer separately so that the
 * caller's iovec array is not modified. */
static int write_vectored(struct disk_file *f, const struct iovec *iov, int iovcnt, uint64_t off,
			  struct err *e)
{
	struct iovec part;

	while (iovcnt > 0) {
		int n = iovcnt > IOV_MAX ? IOV_MAX : iovcnt;
		ssize_t k = pwritev(f->fd, iov, n, (off_t)off);

		if (k < 0 && errno == EINTR)
			continue;
		if (k < 0)
			return err_errno(e, errno, "cannot write %s at offset %llu", f->path,
					 (unsigned long long)off);
		off += (uint64_t)k;
		while (iovcnt > 0 && (size_t)k >= iov->iov_len) {
			k -= (ssize_t)iov->iov_len;
			iov++;
			iovcnt--;
		}
		if (!k)
			continue;
		part.iov_base = (uint8_t *)iov->iov_base + k;
		part.iov_len = iov->iov_len - (size_t)k;
		while (part.iov_len) {
			k = pwrite(f->fd, part.iov_base, part.iov_len, (off_t)off);
			if (k < 0 && errno == EINTR)
				continue;
			if (k < 0)
				return err_errno(e, errno, "cannot write %s", f->path);
			off += (uint64_t)k;
			part.iov_base = (uint8_t *)part.iov_base + k;
			part.iov_len -= (size_t)k;
		}
		iov++;
		iovcnt--;
	}
	return 0;
}

static int uv_pwritev(struct disk_file *f, const struct iovec *iov, int iovcnt, uint64_t off,
		      struct err *e)
{
	enum flush_request flush;
	uint64_t due_ns;
	int error;

	if (!f->buffer)
		return write_vectored(f, iov, iovcnt, off, e);
	error = write_buffer_append(f->buffer, iov, iovcnt, off, &flush);
	if (error)
		return err_errno(e, error, "cannot write %s", f->path);
	if (flush == FLUSH_NONE || f->disk->flusher.stop)
		return 0;
	due_ns = flush == FLUSH_SOON ? uv_hrtime() + FLUSH_DELAY_NS : 0;
	submit_file_job(f, &f->disk->flusher, (struct job){ .due_ns = due_ns });
	return 0;
}

static int uv_fdatasync(struct disk_file *f, struct err *e)
{
	int rv = flush_file(f, e);

	if (rv)
		return rv;
	if (fdatasync(f->fd) < 0)
		return err_errno(e, errno, "cannot fdatasync %s", f->path);
	return 0;
}

static int uv_truncate(struct disk_file *f, uint64_t size, struct err *e)
{
	int rv = size < buffered_end(f) ? flush_file(f, e) : 0;

	if (rv)
		return rv;
	if (ftruncate(f->fd, (off_t)size) < 0)
		return err_errno(e, errno, "cannot truncate %s", f->path);
	return 0;
}

/* ---- Directories ------------------------------------------------------------------------- */

static int compare_names(const void *a, const void *b)
{
	return strcmp(*(char *const *)a, *(char *const *)b);
}

static int uv_list(struct disk *d, const char *dir,
		   void (*cb)(void *arg, const char *name, bool is_dir), void *arg, struct err *e)
{
	char full[PATH_MAX], **names = NULL;
	size_t n = 0, cap = 0, i;
	struct dirent *de;
	DIR *dp;
	int rv = full_path(d, dir, full, e);

	if (rv)
		return rv;
	dp = opendir(full);
	if (!dp)
		return err_errno(e, errno, "cannot list directory %s", full);
	/* Only errno distinguishes a read error from the end of the directory. */
	while ((void)(errno = 0), (de = readdir(dp))) {
		if (!strcmp(de->d_name, ".") || !strcmp(de->d_name, ".."))
			continue;
		ARRAY_MAKE_ROOM(names, n, cap, 32);
		names[n++] = xstrdup(de->d_name);
	}
	if (errno)
		rv = err_errno(e, errno, "cannot list directory %s", full);
	if (n)
		qsort(names, n, sizeof *names, compare_names);
	for (i = 0; i < n; i++) {
		struct stat st;

		if (!rv)
			cb(arg, names[i],
			   /* NOLINTNEXTLINE(*.StdCLibraryFunctions): dirfd() cannot fail */
			   !fstatat(dirfd(dp), names[i], &st, 0) && S_ISDIR(st.st_mode));
		free(names[i]);
	}
	free(names);
	closedir(dp);
	return rv;
}

static int uv_fsync_dir(struct disk *d, const char *dir, struct err *e)
{
	char full[PATH_MAX];
	int rv = full_path(d, dir, full, e);

	return rv ? rv : file_sync_dir(AT_FDCWD, full, e);
}

static int uv_mkdir(struct disk *d, const char *dir, struct err *e)
{
	char full[PATH_MAX], *slash;
	int rv = full_path(d, dir, full, e);

	if (rv)
		return rv;
	if (mkdir(full, 0700) < 0 && errno != EEXIST)
		return err_errno(e, errno, "cannot create directory %s", full);
	/* Sync the parent even if the directory existed: an earlier process may have crashed
	 * between creating and syncing it. */
	slash = strrchr(dir, '/');
	if (!slash)
		return uv_fsync_dir(d, ".", e);
	snprintf(full, sizeof full, "%.*s", (int)(slash - dir), dir);
	return uv_fsync_dir(d, full, e);
}

static int uv_unlink_file(struct disk *d, const char *path, struct err *e)
{
	char full[PATH_MAX];
	int rv = full_path(d, path, full, e);

	if (!rv && unlink(full) < 0)
		rv = err_errno(e, errno, "cannot remove %s", full);
	return rv;
}

static int uv_rename_file(struct disk *d, const char *from, const char *to, struct err *e)
{
	char a[PATH_MAX], b[PATH_MAX];
	int rv = full_path(d, from, a, e);

	if (!rv)
		rv = full_path(d, to, b, e);
	if (!rv && rename(a, b) < 0)
		rv = err_errno(e, errno, "cannot rename %s to %s", a, b);
	return rv;
}

static int uv_lock(struct disk *d, const char *path, struct err *e)
{
	struct disk_uv *u = to_disk_uv(d);
	char full[PATH_MAX], pid[24] = "";
	int fd, rv = full_path(d, path, full, e);
	ssize_t n;

	if (rv)
		return rv;
	fd = open(full, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
	if (fd < 0)
		return err_errno(e, errno, "cannot open %s", full);
	if (flock(fd, LOCK_EX | LOCK_NB) < 0) {
		n = read(fd, pid, sizeof pid - 1);
		pid[n > 0 ? strcspn(pid, "\n") : 0] = 0;
		close(fd);
		return err_set(e, ERR_LOCKED, "the directory is in use by process %s", pid);
	}
	snprintf(pid, sizeof pid, "%d\n", (int)getpid());
	if (ftruncate(fd, 0) < 0 || write(fd, pid, strlen(pid)) < 0) {
		rv = err_errno(e, errno, "cannot write %s", full);
		close(fd);
		return rv;
	}
	u->lock_fd = fd;
	return 0;
}

static int uv_space(struct disk *d, uint64_t *free_bytes, uint64_t *total_bytes, struct err *e)
{
	struct statvfs st;

	if (statvfs(d->root, &st) < 0)
		return err_errno(e, errno, "cannot get the free space of %s", d->root);
	*free_bytes = (uint64_t)st.f_bavail * st.f_frsize;
	/* Like df, exclude the blocks that are reserved for root. */
	*total_bytes = (uint64_t)(st.f_blocks - st.f_bfree + st.f_bavail) * st.f_frsize;
	return 0;
}

/* ---- Worker threads ---------------------------------------------------------------------- */

/* Evicts the lock file from the page cache and reads it again. Errors are left for real reads to
 * report. */
static void read_device(const struct disk_uv *u)
{
	char byte;

	if (u->lock_fd < 0 || posix_fadvise(u->lock_fd, 0, 0, POSIX_FADV_DONTNEED))
		return;
	while (pread(u->lock_fd, &byte, 1, 0) < 0 && errno == EINTR)
		;
}

static void run_write(struct job *j)
{
	struct disk_write *w = j->write;
	uint64_t start_ns = uv_hrtime();

	j->status = write_vectored(w->file, w->iov, w->iovcnt, w->offset, &j->err);
	if (!j->status)
		j->status = uv_fdatasync(w->file, &j->err);
	w->io_us = (uv_hrtime() - start_ns) / 1000;
}

static void job_run(struct job *j)
{
	if (j->probed)
		read_device(j->probed);
	if (j->file) {
		if (j->len)
			load_range(j->file, j->offset, j->len);
		else
			flush_file(j->file, NULL); /* The buffer keeps the error. */
		file_unref(j->file);
		return;
	}
	if (j->work) {
		if (j->work->run)
			j->work->run(j->work);
		return;
	}
	run_write(j);
}

/* Waits for a job, with the mutex held. Returns NULL once a stopped worker has none left. */
static struct job *next_job(struct worker *w)
{
	for (;;) {
		uint64_t now_ns = w->delayed.head ? uv_hrtime() : 0;
		bool due = w->delayed.head && (w->stop || w->delayed.head->due_ns <= now_ns);
		struct job_queue *q = due ? &w->delayed : &w->ready;
		struct job *j = q->head;

		if (j)
			q->head = j->next;
		if (j || w->stop)
			return j;
		if (w->delayed.head)
			uv_cond_timedwait(&w->wake, &w->disk->mutex,
					  w->delayed.head->due_ns - now_ns);
		else
			uv_cond_wait(&w->wake, &w->disk->mutex);
	}
}

static void *worker_main(void *arg)
{
	struct worker *w = arg;
	struct disk_uv *u = w->disk;

	prctl(PR_SET_NAME, w->name);
	pthread_mutex_lock(&u->mutex);
	for (struct job *j; (j = next_job(w));) {
		pthread_mutex_unlock(&u->mutex);
		job_run(j);
		pthread_mutex_lock(&u->mutex);
		if (j->file) {
			free(j);
			continue;
		}
		j->next = NULL;
		*u->done_tail = j;
		u->done_tail = &j->next;
		/* The loop needs the mutex as soon as it wakes up. */
		pthread_mutex_unlock(&u->mutex);
		uv_async_send(&u->async);
		pthread_mutex_lock(&u->mutex);
	}
	pthread_mutex_unlock(&u->mutex);
	return NULL;
}

static void worker_enqueue(struct disk_uv *u, struct worker *w, struct job *j)
{
	struct job_queue *q = j->due_ns ? &w->delayed : &w->ready;
	bool first;

	AN(!w->stop);
	pthread_mutex_lock(&u->mutex);
	if (!w->started) {
		w->started = true;
		w->disk = u;
		AZ(uv_cond_init(&w->wake));
		AZ(pthread_create(&w->thread, NULL, worker_main, w));
	}
	first = !q->head;
	*(first ? &q->head : &q->last->next) = j;
	q->last = j;
	pthread_mutex_unlock(&u->mutex);
	if (first)
		uv_cond_signal(&w->wake);
}

/* Queues a job that has a callback. */
static void worker_submit(struct disk_uv *u, struct worker *w, struct job *j)
{
	worker_enqueue(u, w, j);
	if (!u->pending++)
		uv_ref((uv_handle_t *)&u->async);
}

static void on_async(uv_async_t *a)
{
	struct disk_uv *u = a->data;
	struct job *j;

	pthread_mutex_lock(&u->mutex);
	j = u->done;
	u->done = NULL;
	u->done_tail = &u->done;
	pthread_mutex_unlock(&u->mutex);
	while (j) {
		struct job *next = j->next;

		if (!--u->pending)
			uv_unref((uv_handle_t *)&u->async);
		if (j->work)
			j->work->done(j->work);
		else
			j->write->cb(j->write, j->status, j->status ? &j->err : NULL);
		free(j);
		j = next;
	}
}

static void uv_write_sync(struct disk *d, struct disk_write *w)
{
	struct job *j = xcalloc(1, sizeof *j);

	j->write = w;
	worker_submit(to_disk_uv(d), &to_disk_uv(d)->writer, j);
}

static void uv_work_submit(struct disk *d, struct disk_work *w)
{
	struct job *j = xcalloc(1, sizeof *j);

	j->work = w;
	worker_submit(to_disk_uv(d), &to_disk_uv(d)->helper, j);
}

static void uv_after_loads(struct disk *d, struct disk_work *w)
{
	struct job *j = xcalloc(1, sizeof *j);

	j->work = w;
	worker_submit(to_disk_uv(d), &to_disk_uv(d)->loader, j);
}

static void uv_probe_read(struct disk *d, struct disk_work *w)
{
	struct job *j = xcalloc(1, sizeof *j);

	j->work = w;
	j->probed = to_disk_uv(d);
	worker_submit(to_disk_uv(d), &to_disk_uv(d)->loader, j);
}

static void uv_after_flushes(struct disk *d, struct disk_work *w)
{
	struct job *j = xcalloc(1, sizeof *j);

	j->work = w;
	worker_submit(to_disk_uv(d), &to_disk_uv(d)->flusher, j);
}

static const struct disk_ops disk_uv_ops = {
	.open = uv_open_file,
	.close = uv_close_file,
	.size = uv_size,
	.pread = uv_pread,
	.try_pread = uv_try_pread,
	.pwritev = uv_pwritev,
	.fdatasync = uv_fdatasync,
	.truncate = uv_truncate,
	.list = uv_list,
	.mkdir = uv_mkdir,
	.unlink = uv_unlink_file,
	.rename = uv_rename_file,
	.fsync_dir = uv_fsync_dir,
	.lock = uv_lock,
	.space = uv_space,
	.write_sync = uv_write_sync,
	.work = uv_work_submit,
	.after_loads = uv_after_loads,
	.probe_read = uv_probe_read,
	.after_flushes = uv_after_flushes,
};

/* Makes the root's own directory entry durable. If the root already existed, its parent may be
 * inaccessible to this user, so only an I/O error is reported. */
static int sync_parent(const char *root, bool created, struct err *e)
{
	char parent[PATH_MAX + 4];
	int fd, rv = 0;

	snprintf(parent, sizeof parent, "%s/..", root);
	fd = open(parent, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (fd < 0)
		return created ? err_errno(e, errno, "cannot open directory %s", parent) : 0;
	if (fsync(fd) < 0 && (created || errno == EIO))
		rv = err_errno(e, errno, "cannot fsync directory %s", parent);
	close(fd);
	return rv;
}

/* Resolves `root` to `full`, and checks that it is a directory with the access(2) rights `mode`. */
static int check_root(const char *root, char full[PATH_MAX], int mode, struct err *e)
{
	struct stat st;

	if (!realpath(root, full) || stat(full, &st))
		return err_errno(e, errno, "cannot open directory %s", root);
	if (!S_ISDIR(st.st_mode))
		return err_errno(e, ENOTDIR, "cannot use directory %s", full);
	if (access(full, mode) < 0)
		return err_errno(e, errno,
				 "cannot access directory %s (owner %u:%u, mode %04o) as user %u",
				 full, st.st_uid, st.st_gid, st.st_mode & 07777, geteuid());
	return 0;
}

int disk_uv_open(struct disk **out, void *loop, const char *root, struct err *e)
{
	char full[PATH_MAX];
	bool created = mkdir(root, 0700) == 0;
	int rv;

	if (!created && errno != EEXIST)
		return err_errno(e, errno, "cannot create directory %s", root);
	rv = check_root(root, full, R_OK | W_OK | X_OK, e);
	if (!rv)
		rv = sync_parent(full, created, e);
	if (!rv)
		rv = process_check_threads(4, e); /* the workers */
	return rv ? rv : disk_uv_open_existing(out, loop, full, e);
}

int disk_uv_open_existing(struct disk **out, void *loop, const char *root, struct err *e)
{
	struct disk_uv *u;
	char full[PATH_MAX];
	int rv = check_root(root, full, R_OK | X_OK, e);

	if (rv)
		return rv;
	u = xcalloc(1, sizeof *u);
	u->disk.ops = &disk_uv_ops;
	u->disk.root = xstrdup(full);
	u->loop = loop;
	u->lock_fd = -1;
	u->writer.name = "disk-writer";
	u->helper.name = "disk-helper";
	u->flusher.name = "disk-flusher";
	u->loader.name = "disk-loader";
	u->done_tail = &u->done;
	AZ(pthread_mutex_init(&u->mutex, NULL));
	AZ(uv_async_init(u->loop, &u->async, on_async));
	u->async.data = u;
	uv_unref((uv_handle_t *)&u->async); /* An idle disk must not keep the loop alive. */
	*out = &u->disk;
	return 0;
}

static void worker_stop(struct disk_uv *u, struct worker *w)
{
	if (!w->started)
		return;
	pthread_mutex_lock(&u->mutex);
	w->stop = true;
	uv_cond_signal(&w->wake);
	pthread_mutex_unlock(&u->mutex);
	pthread_join(w->thread, NULL);
	uv_cond_destroy(&w->wake);
	w->started = false;
}

static void stop_workers(struct disk_uv *u)
{
	worker_stop(u, &u->writer);
	worker_stop(u, &u->helper); /* Before the flusher, because its jobs may write. */
	worker_stop(u, &u->flusher);
	worker_stop(u, &u->loader);
	u->flusher.stop = u->loader.stop = true;
}

static void on_closed(uv_handle_t *h)
{
	struct disk_uv *u = h->data;

	pthread_mutex_destroy(&u->mutex);
	free(u->disk.root);
	free(u);
}

void disk_uv_stop(struct disk *d)
{
	struct disk_uv *u = to_disk_uv(d);
	struct job *j;

	stop_workers(u);
	while ((j = u->done)) {
		u->done = j->next;
		free(j);
	}
	u->done_tail = &u->done;
	if (u->pending)
		uv_unref((uv_handle_t *)&u->async);
	u->pending = 0;
}

void disk_uv_close(struct disk *d)
{
	struct disk_uv *u = to_disk_uv(d);

	stop_workers(u);
	while (u->done) { /* Run the callbacks of the last completed jobs. */
		on_async(&u->async);
	}
	if (u->lock_fd >= 0)
		close(u->lock_fd);
	uv_close((uv_handle_t *)&u->async, on_closed);
}
