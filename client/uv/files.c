/* The files and requests of attachments on the native host. See files.h. */
#include "client/uv/files.h"
#include "base/alloc.h"
#include "base/os/file.h"
#include "client/uv/host.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

/* Outlives close() while the thread pool syncs it. */
struct file {
	struct runtime_host *host; /* NULL once closed */
	char *path;
	int fd;
	uv_work_t work;
	bool syncing, synced;
	struct err sync_error;
};

/* ---- The directory ----------------------------------------------------------------------- */

static const char *temporary_parent(void)
{
	const char *tmp = secure_getenv("TMPDIR");

	return tmp && *tmp ? tmp : "/tmp";
}

void file_directory_init(struct file_directory *d, const char *device_path)
{
	*d = (struct file_directory){
		.path = device_path ? xasprintf("%s/attachments", device_path) :
				      xasprintf("%s/quipu-XXXXXX", temporary_parent()),
		.temporary = !device_path
	};
}

int file_directory_create(struct file_directory *d, struct err *e)
{
	if (d->exists)
		return 0;
	if (d->temporary ? mkdtemp(d->path) != NULL : mkdir(d->path, 0700) == 0) {
		if (!d->temporary && file_sync_parent(d->path, e))
			return e->code;
	} else if (d->temporary || errno != EEXIST) {
		return err_errno(e, errno, "cannot create directory %s", d->path);
	}
	d->exists = true;
	return 0;
}

void file_directory_release(struct file_directory *d)
{
	DIR *entries = d->temporary && d->exists ? opendir(d->path) : NULL;

	if (entries) {
		for (const struct dirent *entry; (entry = readdir(entries));)
			/* NOLINTNEXTLINE(*.StdCLibraryFunctions): dirfd() cannot fail */
			unlinkat(dirfd(entries), entry->d_name, 0);
		closedir(entries);
		rmdir(d->path);
	}
	free(d->path);
}

static char *path_of(struct runtime_host *h, uint64_t name)
{
	return xasprintf("%s/%016" PRIx64, host_files(h)->path, name);
}

static void get_space(struct runtime_host *h, uint64_t *capacity, uint64_t *available)
{
	char *parent = file_parent_dir(host_files(h)->path);
	struct statvfs st;
	/* Some file systems report no size at all. Writing then shows whether there is space. */
	bool known = statvfs(parent, &st) == 0 && st.f_blocks;

	*capacity = known ? (uint64_t)st.f_blocks * st.f_frsize : INT64_MAX;
	*available = known ? (uint64_t)st.f_bavail * st.f_frsize : INT64_MAX;
	free(parent);
}

/* ---- Files ------------------------------------------------------------------------------- */

/* Returns a descriptor, or a negative error. */
static int open_path(const char *path, int flags, bool lock, struct err *e)
{
	int rv, fd = open(path, flags | O_CLOEXEC | O_NOFOLLOW, 0600);

	if (fd < 0)
		return err_errno(e, errno, "cannot open %s", path);
	if (!lock || flock(fd, LOCK_EX | LOCK_NB) == 0)
		return fd;
	rv = errno == EWOULDBLOCK ? err_set(e, ERR_LOCKED, "another process is writing %s", path) :
				    err_errno(e, errno, "cannot lock %s", path);
	close(fd);
	return rv;
}

static int open_file(struct runtime_host *h, uint64_t name, bool write, void **out, struct err *e)
{
	struct file *f;
	char *path;
	int fd = write ? file_directory_create(host_files(h), e) : 0;

	if (fd < 0)
		return fd;
	path = path_of(h, name);
	fd = open_path(path, write ? O_RDWR | O_CREAT : O_RDONLY, write, e);
	if (fd < 0) {
		free(path);
		return fd;
	}
	*out = f = xmalloc(sizeof *f);
	*f = (struct file){ .host = h, .path = path, .fd = fd };
	return 0;
}

static void close_file(struct runtime_host *h, void *file)
{
	struct file *f = file;

	(void)h;
	f->host = NULL;
	if (f->syncing) {
		flock(f->fd, LOCK_UN);
		return;
	}
	close(f->fd);
	free(f->path);
	free(f);
}

static int get_size(struct runtime_host *h, void *file, uint64_t *size, struct err *e)
{
	const struct file *f = file;
	struct stat st;

	(void)h;
	if (fstat(f->fd, &st))
		return err_errno(e, errno, "cannot examine %s", f->path);
	*size = (uint64_t)st.st_size;
	return 0;
}

static int read_file(struct runtime_host *h, void *file, uint64_t at, void *p, size_t n,
		     struct err *e)
{
	const struct file *f = file;

	(void)h;
	for (size_t done = 0; done < n;) {
		ssize_t r = pread(f->fd, (uint8_t *)p + done, n - done, (off_t)(at + done));

		if (r == 0)
			return err_set(e, ERR_CORRUPT, "cannot read %s: it is too short", f->path);
		if (r > 0)
			done += (size_t)r;
		else if (errno != EINTR)
			return err_errno(e, errno, "cannot read %s", f->path);
	}
	return 0;
}

static int write_file(struct runtime_host *h, void *file, uint64_t at, const void *p, size_t n,
		      struct err *e)
{
	struct file *f = file;

	(void)h;
	f->synced = false;
	return file_pwrite_all(f->fd, p, n, &at, f->path, e);
}

static int clear_file(struct runtime_host *h, void *file, struct err *e)
{
	const struct file *f = file;

	(void)h;
	return ftruncate(f->fd, 0) ? err_errno(e, errno, "cannot truncate %s", f->path) : 0;
}

static void sync_in_thread(uv_work_t *work)
{
	struct file *f = work->data;

	if (fdatasync(f->fd))
		err_errno(&f->sync_error, errno, "cannot sync %s", f->path);
	else
		file_sync_parent(f->path, &f->sync_error);
}

static void on_synced(uv_work_t *work, int status)
{
	struct file *f = work->data;

	(void)status;
	f->syncing = false;
	f->synced = true;
	if (f->host)
		f->host->ops->wake(f->host);
	else
		close_file(NULL, f);
}

static int sync_file(struct runtime_host *h, void *file, struct err *e)
{
	struct file *f = file;

	if (f->synced) {
		*e = f->sync_error;
		return e->code;
	}
	if (!f->syncing) {
		f->syncing = true;
		f->work.data = f;
		AZ(uv_queue_work(host_loop(h), &f->work, sync_in_thread, on_synced));
	}
	return ERR_AGAIN;
}

static int remove_file(struct runtime_host *h, uint64_t name, struct err *e)
{
	char *path = path_of(h, name);
	int fd = open_path(path, O_RDWR, true, e), rv = fd == ERR_NOT_FOUND ? 0 : fd;

	if (fd >= 0) {
		rv = unlink(path) ? err_errno(e, errno, "cannot delete %s", path) :
				    file_sync_parent(path, e);
		close(fd);
	}
	free(path);
	return rv;
}

/* ---- Requests ---------------------------------------------------------------------------- */

struct request {
	struct client_rest *rest;
	struct attachment_stream stream;
	uint64_t sent;
};

static void cancel_request(struct runtime_host *h, void *request)
{
	struct request *r = request;

	(void)h;
	client_rest_close(r->rest, NULL, NULL);
	free(r);
}

static bool read_body(void *arg, void *p, size_t n)
{
	struct request *r = arg;

	r->stream.on_sent(r->stream.arg, r->sent);
	r->sent += n;
	return r->stream.read_body(r->stream.arg, p, n);
}

static bool on_body(void *arg, const struct client_response *response, const void *p, size_t n)
{
	const struct request *r = arg;

	return r->stream.on_body(r->stream.arg, response, p, n);
}

static void on_response(void *arg, const struct client_response *response, const char *error)
{
	struct request *r = arg;

	r->stream.done(r->stream.arg, response, error);
	cancel_request(NULL, r);
}

static void *start_request(struct runtime_host *h, const struct client_request *request,
			   const struct attachment_stream *stream)
{
	struct request *r = xmalloc(sizeof *r);
	const struct client_stream bodies = { .read_body = stream->read_body ? read_body : NULL,
					      .on_body = stream->on_body ? on_body : NULL,
					      .arg = r };

	*r = (struct request){ .rest = host_open_rest(h), .stream = *stream };
	if (bodies.read_body || bodies.on_body)
		AN(client_rest_stream(r->rest, request, &bodies, on_response, r));
	else
		AN(client_rest_call(r->rest, request, on_response, r));
	return r;
}

const struct attachment_host_ops native_attachment_ops = {
	.open = open_file,
	.size = get_size,
	.read = read_file,
	.write = write_file,
	.clear = clear_file,
	.sync = sync_file,
	.close = close_file,
	.remove = remove_file,
	.space = get_space,
	.request = start_request,
	.cancel = cancel_request,
};
