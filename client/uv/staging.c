/* Encrypts attachments into staging files, and removes those that are no longer needed. */
#include "client/uv/staging.h"
#include "base/alloc.h"
#include "base/os/file.h"
#include "client/transfer/media_type.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#define STOP_CHECK_MS 100 /* how long an idle pipe can delay cancellation */

/* ---- The directory ----------------------------------------------------------------------- */

int staging_lock(const char *dir, struct err *e)
{
	int fd;

	if (mkdir(dir, 0700) == 0) {
		if (file_sync_parent(dir, e))
			return e->code;
	} else if (errno != EEXIST) {
		return err_errno(e, errno, "cannot create directory %s", dir);
	}
	fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (fd < 0)
		return err_errno(e, errno, "cannot open directory %s", dir);
	while (flock(fd, LOCK_SH)) {
		if (errno == EINTR)
			continue;
		err_errno(e, errno, "cannot lock directory %s", dir);
		close(fd);
		return e->code;
	}
	return fd;
}

static bool has_row(struct db *db, const char *file_name)
{
	return db && (pending_upload_exists(db, strtoull(file_name, NULL, 10)) || db_error(db));
}

void staging_sweep(const char *dir, struct db *db)
{
	DIR *entries = opendir(dir);
	const struct dirent *d;

	if (!entries)
		return;
	if (!db || flock(dirfd(entries), LOCK_EX | LOCK_NB) == 0)
		while ((d = readdir(entries)))
			if (d->d_name[0] != '.' && !has_row(db, d->d_name))
				unlinkat(dirfd(entries), d->d_name, 0);
	closedir(entries);
	if (!db)
		rmdir(dir);
}

char *staging_path(const char *dir, uint64_t id, unsigned index)
{
	return xasprintf("%s/%" PRIu64 "-%u", dir, id, index);
}

void staging_remove(const char *dir, uint64_t id)
{
	for (unsigned i = 0; i < CONTENT_ATTACHMENTS_MAX; i++) {
		char *path = staging_path(dir, id, i);

		unlink(path);
		free(path);
	}
}

/* ---- Encryption -------------------------------------------------------------------------- */

struct staging_buffers {
	struct attachment_encryptor encryptor;
	uint8_t in[ATTACHMENT_CHUNK], out[ATTACHMENT_ENCRYPTED_CHUNK];
};

/* Reads a full chunk, or less at the end of the input. Polling comes first, because a FIFO that
 * has had no writer yet reads as empty. */
static int read_chunk(struct staging_job *job, uint8_t *chunk, size_t *len, struct err *e)
{
	struct pollfd input = { .fd = job->fd, .events = POLLIN };

	for (*len = 0; *len < ATTACHMENT_CHUNK;) {
		ssize_t n;

		if (__atomic_load_n(&job->stop, __ATOMIC_RELAXED))
			return err_set(e, ERR_CLOSED, "the upload was canceled");
		if (poll(&input, 1, STOP_CHECK_MS) <= 0)
			continue;
		n = read(job->fd, chunk + *len, ATTACHMENT_CHUNK - *len);
		if (n == 0)
			break;
		if (n > 0)
			*len += (size_t)n;
		else if (errno != EINTR && errno != EAGAIN)
			return err_errno(e, errno, "cannot read the file");
	}
	__atomic_fetch_add(&job->done, (uint64_t)*len, __ATOMIC_RELAXED);
	return 0;
}

static int encrypt_chunk(struct staging_job *job, struct staging_buffers *buffers, size_t len,
			 int out_fd, struct err *e)
{
	size_t consumed, n;
	int rv = 0;

	for (size_t offset = 0; !rv && offset < len; offset += consumed) {
		n = attachment_encrypt_update(&buffers->encryptor, buffers->in + offset,
					      len - offset, &consumed, buffers->out);
		if (consumed == 0 && n == 0)
			return err_set(e, ERR_TOO_LARGE, "the file exceeds %llu bytes",
				       ATTACHMENT_LEN_MAX);
		rv = file_write_all(out_fd, buffers->out, n, job->path, e);
	}
	return rv;
}

static int encrypt_file(struct staging_job *job, struct staging_buffers *buffers, int out_fd,
			struct err *e)
{
	size_t n;
	int rv = read_chunk(job, buffers->in, &n, e);

	if (!rv && job->refuse_media && media_kind_of_content(buffers->in, n) != MEDIA_OTHER)
		return err_set(e, ERR_FORMAT,
			       "cannot remove metadata from a pipe, or from a file that is still "
			       "being written");
	attachment_encrypt_init(&buffers->encryptor, job->attachment, &rand_real);
	while (!rv) {
		rv = encrypt_chunk(job, buffers, n, out_fd, e);
		if (rv || n < ATTACHMENT_CHUNK)
			break;
		rv = read_chunk(job, buffers->in, &n, e);
	}
	while (!rv && (n = attachment_encrypt_final(&buffers->encryptor, buffers->out)) > 0)
		rv = file_write_all(out_fd, buffers->out, n, job->path, e);
	if (!rv && fsync(out_fd))
		rv = err_errno(e, errno, "cannot sync %s", job->path);
	return rv;
}

int staging_job_run(struct staging_job *job, struct err *e)
{
	int rv, out_fd = open(job->path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	struct staging_buffers *buffers;

	if (out_fd < 0)
		return err_errno(e, errno, "cannot create %s", job->path);
	buffers = xmalloc(sizeof *buffers);
	rv = encrypt_file(job, buffers, out_fd, e);
	close(out_fd);
	if (rv)
		unlink(job->path);
	prim_wipe(buffers, sizeof *buffers);
	free(buffers);
	return rv ? rv : file_sync_parent(job->path, e);
}
