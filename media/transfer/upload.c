/* Writes a media upload to its staging file. One operation runs at a time on the upload's I/O
 * worker, and incoming data is buffered meanwhile.
 *
 * The file's length cannot serve as the resume offset: after a power loss, it may include bytes
 * that were never written. The offset is therefore stored in the file, as a u64 at the first
 * multiple of eight after the object's bytes, where no sector boundary can tear it. It is written
 * only after the bytes before it are durable. A store may overwrite it with the trailer of the
 * complete object (media/store/store_fs.h), which makes the file longer.
 *
 * The digest is computed as the data arrives. A resumed upload rereads the file once, at the
 * end.
 *
 * For large bodies, the worker reads the socket directly. That saves a loop iteration, three
 * copies and two thread switches per 64 KiB. */
#include "base/alloc.h"
#include "base/assert.h"
#include "media/transfer/upload.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#define WRITEBACK_BYTES (8u << 20) /* start writeback after this many bytes, to keep syncs short */
#define SAVE_BYTES (64u << 20)	   /* store the offset after this many bytes of one request */
#define PULL_BUF (64u << 10)	   /* the worker's buffer for socket reads */

enum op { IDLE, OPEN, WRITE, PULL, SYNC, TRUNCATE, DIGEST, STORE, UNLOCK, CLOSE };

struct upload {
	struct disk_work work;
	struct io_workers *workers;
	struct media_store *store;
	struct media_store_call call;
	struct upload_callbacks callbacks;
	char name[MEDIA_NAME_SIZE];
	uint8_t digest[32];
	uint64_t size;
	uint64_t offset; /* end of the data that is written or being written */
	enum op running, requested;
	bool ended, remove_file, full; /* `full`: the caller is waiting for writable() */
	struct buf in, out;	       /* the buffer being filled; the buffer being written */
	uint64_t truncate_to;
	int status; /* the first error */
	/* The worker owns these fields while an operation runs. */
	int result;
	struct err err;
	int fd;
	int socket;		     /* the socket for PULL, or -1 */
	uint64_t pull_limit, pulled; /* bytes requested and read by PULL */
	bool disconnected;
	uint64_t saved;		  /* the offset that is stored in the file */
	uint64_t flushed, hashed; /* offsets reached by writeback and by `hash` */
	struct digest *hash;	  /* SHA-256 of the whole object */
	struct digest *sum;	  /* of the bytes since upload_start_checksum(), or NULL */
};

/* ---- Functions that run on the I/O worker ------------------------------------------------ */

static int set_io_error(struct upload *u, const char *action)
{
	return err_errno(&u->err, errno, "cannot %s upload %s", action, u->name);
}

/* The previous holder of the lock may have unlinked the file between open() and flock(). */
static bool is_still_linked(const struct upload *u, const struct stat *st)
{
	struct stat now;

	return !fstatat(u->workers->staging, u->name, &now, 0) && now.st_ino == st->st_ino;
}

static uint64_t saved_offset_position(const struct upload *u)
{
	return (u->size + 7) / 8 * 8;
}

static int load_offset(struct upload *u, uint64_t file_size)
{
	uint8_t saved[8] = { 0 };

	if (file_size > saved_offset_position(u) + sizeof saved)
		put_u64(saved, u->size);
	else if (pread(u->fd, saved, sizeof saved, (off_t)saved_offset_position(u)) < 0)
		return set_io_error(u, "read");
	/* A power loss can leave the start of a trailer in the file without extending it. */
	u->offset = u->flushed = u->saved = get_u64(saved) < u->size ? get_u64(saved) : u->size;
	return 0;
}

static int run_open(struct upload *u)
{
	struct stat st;

	u->fd = openat(u->workers->staging, u->name, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
	if (u->fd < 0)
		return set_io_error(u, "open");
	if (flock(u->fd, LOCK_EX | LOCK_NB))
		return errno == EWOULDBLOCK ?
			       err_set(&u->err, ERR_LOCKED,
				       "upload %s is being written by another request", u->name) :
			       set_io_error(u, "lock");
	if (fstat(u->fd, &st))
		return set_io_error(u, "stat");
	if (!is_still_linked(u, &st))
		return err_set(&u->err, ERR_LOCKED, "upload %s was removed by another request",
			       u->name);
	/* The previous writer may have crashed before its last offset was durable. */
	if (st.st_size ? fdatasync(u->fd) : fsync(u->workers->staging))
		return set_io_error(u, "sync");
	return load_offset(u, (uint64_t)st.st_size);
}

static int write_all(struct upload *u, const uint8_t *p, size_t n, uint64_t offset)
{
	while (n) {
		ssize_t got = pwrite(u->fd, p, n, (off_t)offset);

		if (got < 0 && errno == EINTR)
			continue;
		if (got <= 0)
			return set_io_error(u, "write");
		offset += (uint64_t)got;
		p += got;
		n -= (size_t)got;
	}
	return 0;
}

/* Makes the bytes before `offset` durable, and then stores the offset, without syncing it. */
static int save_offset(struct upload *u, uint64_t offset)
{
	uint8_t saved[8];

	if (offset == u->saved)
		return 0;
	if (fdatasync(u->fd))
		return set_io_error(u, "sync");
	put_u64(saved, offset);
	u->flushed = u->saved = offset;
	return write_all(u, saved, sizeof saved, saved_offset_position(u));
}

static int write_at(struct upload *u, uint64_t offset, const uint8_t *p, size_t n)
{
	int rv = write_all(u, p, n, offset);

	if (rv)
		return rv;
	if (u->hashed == offset) {
		if (!u->hash)
			u->hash = digest_new(DIGEST_SHA256);
		digest_put(u->hash, p, n);
		u->hashed = offset + n;
	}
	if (u->sum)
		digest_put(u->sum, p, n);
	offset += n;
	if (offset - u->saved >= SAVE_BYTES)
		return save_offset(u, offset);
	if (offset - u->flushed >= WRITEBACK_BYTES) {
		sync_file_range(u->fd, (off_t)u->flushed, (off_t)(offset - u->flushed),
				SYNC_FILE_RANGE_WRITE);
		u->flushed = offset;
	}
	return 0;
}

static int run_pull(struct upload *u)
{
	uint8_t *p = xmalloc(PULL_BUF);
	int rv = 0;

	while (!rv && u->pulled < u->pull_limit) {
		uint64_t left = u->pull_limit - u->pulled;
		ssize_t got = read(u->socket, p, left < PULL_BUF ? (size_t)left : PULL_BUF);

		if (got < 0 && errno == EINTR)
			continue;
		if (got <= 0) {
			u->disconnected = !got || errno != EAGAIN;
			break;
		}
		rv = write_at(u, u->offset, p, (size_t)got);
		u->pulled += (uint64_t)got;
		u->offset += (uint64_t)got;
	}
	free(p);
	return rv;
}

/* The offset of a complete upload is reported only after the store has the object, so it need not
 * be durable. */
static int run_sync(struct upload *u)
{
	int rv = save_offset(u, u->offset);

	if (!rv && u->offset < u->size && fdatasync(u->fd))
		return set_io_error(u, "sync");
	return rv;
}

static void reset_hash(struct upload *u)
{
	digest_free(u->hash);
	u->hash = NULL;
	u->hashed = 0;
}

static int run_truncate(struct upload *u)
{
	u->offset = u->truncate_to;
	reset_hash(u);
	return run_sync(u);
}

static int run_digest(struct upload *u)
{
	uint8_t *p = xmalloc(UPLOAD_BUF), got[DIGEST_LEN];

	if (!u->hash)
		u->hash = digest_new(DIGEST_SHA256);
	while (u->hashed < u->size) {
		uint64_t left = u->size - u->hashed;
		ssize_t n = pread(u->fd, p, left < UPLOAD_BUF ? (size_t)left : UPLOAD_BUF,
				  (off_t)u->hashed);

		if (n <= 0) {
			free(p);
			errno = n ? errno : EIO;
			return set_io_error(u, "read");
		}
		digest_put(u->hash, p, (size_t)n);
		u->hashed += (uint64_t)n;
	}
	free(p);
	digest_end(u->hash, got);
	u->hash = NULL;
	u->hashed = 0;
	if (!memcmp(got, u->digest, 32))
		return run_sync(u);
	unlinkat(u->workers->staging, u->name, 0);
	return err_set(&u->err, ERR_CHECKSUM, "upload %s does not match its declared digest",
		       u->name);
}

static void run_close(struct upload *u)
{
	/* Unlink while holding the lock, so that no other request can have restarted the
	 * upload. */
	if (u->remove_file && u->fd >= 0)
		unlinkat(u->workers->staging, u->name, 0);
	else if (!u->status && u->fd >= 0)
		save_offset(u, u->offset); /* on failure, the older offset stays */
	if (u->fd >= 0)
		close(u->fd);
	if (u->socket >= 0)
		close(u->socket);
	digest_free(u->hash);
	digest_free(u->sum);
}

static void run_operation(struct disk_work *w)
{
	struct upload *u = w->arg;
	int rv = 0;

	switch (u->running) {
	case OPEN:
		rv = run_open(u);
		break;
	case WRITE:
		rv = write_at(u, u->offset - u->out.len, u->out.data, u->out.len);
		break;
	case PULL:
		rv = run_pull(u);
		break;
	case SYNC:
		rv = run_sync(u);
		break;
	case TRUNCATE:
		rv = run_truncate(u);
		break;
	case DIGEST:
		rv = run_digest(u);
		break;
	case UNLOCK:
		rv = flock(u->fd, LOCK_UN) ? set_io_error(u, "unlock") : 0;
		break;
	case CLOSE:
		run_close(u);
		break;
	case STORE:
	case IDLE:
		WRONG("not an operation of the I/O worker");
	}
	u->result = rv;
}

/* ---- Functions that run on the event loop ------------------------------------------------ */

static void start_operation(struct upload *u, enum op op)
{
	u->running = op;
	io_workers_submit(u->workers, u->name, &u->work);
}

static void start_write(struct upload *u)
{
	struct buf b = u->out;

	u->out = u->in;
	u->in = b;
	buf_clear(&u->in);
	u->offset += u->out.len;
	start_operation(u, WRITE);
}

static void on_stored(struct media_store_call *c, int status, const struct err *e);

static void store_put(struct upload *u)
{
	struct media_store_call *c = &u->call;

	memset(c, 0, sizeof *c);
	memcpy(c->name, u->name, MEDIA_NAME_SIZE);
	memcpy(c->digest, u->digest, 32);
	c->fd = u->fd;
	c->file = u->name;
	c->len = u->size;
	c->done = on_stored;
	c->arg = u;
	u->running = STORE;
	u->store->ops->put(u->store, c);
}

static void upload_free(struct upload *u)
{
	buf_release(&u->in);
	buf_release(&u->out);
	free(u);
}

/* Starts the next operation if none is running. Buffered data is written first. */
static void start_next_operation(struct upload *u)
{
	enum op op = u->requested;

	if (u->running)
		return;
	if (u->in.len && !u->status &&
	    (u->ended || op != IDLE || u->in.len >= UPLOAD_BUF / 4 * 3)) {
		start_write(u);
	} else if (u->ended) {
		start_operation(u, CLOSE);
	} else if (op != IDLE) {
		if (u->status) { /* an earlier write failed */
			u->requested = IDLE;
			u->callbacks.done(u->callbacks.arg, u->status, &u->err);
		} else {
			start_operation(u, op);
		}
	}
}

/* Completes the operation that the caller requested. */
static void complete_request(struct upload *u)
{
	u->requested = IDLE;
	if (!u->ended)
		u->callbacks.done(u->callbacks.arg, u->status, u->status ? &u->err : NULL);
	else
		start_next_operation(u);
}

static void on_worker_done(struct disk_work *w)
{
	struct upload *u = w->arg;
	enum op op = u->running;
	bool notify_writable = u->full && !u->ended; /* implies that no operation is requested */

	u->running = IDLE;
	u->status = u->result;
	if (op == CLOSE) {
		upload_free(u);
	} else if (op == DIGEST && !u->status && !u->ended) {
		store_put(u);
	} else if (op == WRITE) {
		buf_clear(&u->out);
		u->full = false;
		start_next_operation(u);
		if (notify_writable)
			u->callbacks.writable(u->callbacks.arg);
	} else {
		complete_request(u);
	}
}

static void on_stored(struct media_store_call *c, int status, const struct err *e)
{
	struct upload *u = c->arg;

	u->running = IDLE;
	u->status = status;
	if (status)
		u->err = *e;
	complete_request(u);
}

struct upload *upload_new(struct io_workers *workers, struct media_store *s, const char *name,
			  uint64_t size, const uint8_t digest[32],
			  const struct upload_callbacks *callbacks)
{
	struct upload *u = xcalloc(1, sizeof *u);

	u->work = (struct disk_work){ .run = run_operation, .done = on_worker_done, .arg = u };
	u->workers = workers;
	u->store = s;
	u->callbacks = *callbacks;
	u->fd = u->socket = -1;
	u->size = size;
	memcpy(u->name, name, MEDIA_NAME_SIZE);
	memcpy(u->digest, digest, 32);
	return u;
}

static void request_operation(struct upload *u, enum op op)
{
	AN(!u->requested && !u->ended);
	u->requested = op;
	start_next_operation(u);
}

void upload_open(struct upload *u)
{
	request_operation(u, OPEN);
}

uint64_t upload_offset(const struct upload *u)
{
	return u->offset + u->in.len;
}

void upload_start_checksum(struct upload *u, enum digest_kind kind)
{
	AN(!u->running && !u->sum);
	u->sum = digest_new(kind);
}

bool upload_checksum_matches(struct upload *u, const uint8_t *sum, size_t n)
{
	uint8_t got[DIGEST_LEN];

	AN(!u->running && u->sum && n <= sizeof got);
	digest_end(u->sum, got);
	u->sum = NULL;
	return !memcmp(got, sum, n);
}

size_t upload_put(struct upload *u, const void *p, size_t n)
{
	size_t room = UPLOAD_BUF - u->in.len;

	AN(!u->requested && u->offset + u->in.len + n <= u->size);
	if (u->status) /* discard the data; the next operation reports the error */
		return n;
	if (n > room) {
		n = room;
		u->full = true;
	}
	buf_put(&u->in, p, n);
	start_next_operation(u);
	return n;
}

void upload_pull(struct upload *u, int fd, uint64_t n)
{
	if (u->socket < 0)
		u->socket = fcntl(fd, F_DUPFD_CLOEXEC, 3);
	u->pull_limit = n < UPLOAD_PULL_MAX ? n : UPLOAD_PULL_MAX;
	u->pulled = 0;
	request_operation(u, PULL);
}

uint64_t upload_pulled(const struct upload *u, bool *disconnected)
{
	*disconnected = u->disconnected;
	return u->pulled;
}

int upload_status(const struct upload *u, const struct err **e)
{
	*e = &u->err;
	return u->status;
}

void upload_sync(struct upload *u)
{
	request_operation(u, SYNC);
}

void upload_truncate(struct upload *u, uint64_t offset)
{
	u->truncate_to = offset;
	request_operation(u, TRUNCATE);
}

void upload_finish(struct upload *u)
{
	request_operation(u, DIGEST);
}

void upload_unlock(struct upload *u)
{
	request_operation(u, UNLOCK);
}

void upload_end(struct upload *u, bool remove_file)
{
	u->ended = true;
	u->remove_file = remove_file;
	start_next_operation(u);
}

/* ---- Garbage collection of staged files -------------------------------------------------- */

struct removal {
	struct disk_work work;
	struct io_workers *workers;
	char name[MEDIA_NAME_SIZE];
};

static void removal_run(struct disk_work *w)
{
	const struct removal *r = w->arg;

	unlinkat(r->workers->staging, r->name, 0); /* after a failure, the orphan scan retries */
}

static void removal_done(struct disk_work *w)
{
	free(w->arg);
}

void upload_remove(struct io_workers *workers, const char *name)
{
	struct removal *r = xcalloc(1, sizeof *r);

	r->work = (struct disk_work){ .run = removal_run, .done = removal_done, .arg = r };
	r->workers = workers;
	memcpy(r->name, name, MEDIA_NAME_SIZE);
	io_workers_submit(workers, r->name, &r->work);
}

static void list_run(struct disk_work *w)
{
	struct upload_list *list = w->arg;
	struct stat st;
	int fd = openat(list->workers->staging, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	DIR *d = fd < 0 ? NULL : fdopendir(fd);
	struct dirent *de;

	if (!d) {
		if (fd >= 0)
			close(fd);
		return;
	}
	while (list->names.len < UPLOAD_LIST_MAX * MEDIA_NAME_SIZE && (de = readdir(d)))
		if (strlen(de->d_name) != MEDIA_NAME_SIZE - 1)
			continue;
		else if (!fstatat(list->workers->staging, de->d_name, &st, 0) &&
			 st.st_mtime < list->cutoff_s)
			unlinkat(list->workers->staging, de->d_name, 0);
		else
			buf_put(&list->names, de->d_name, MEDIA_NAME_SIZE);
	closedir(d);
}

static void list_done(struct disk_work *w)
{
	struct upload_list *list = w->arg;

	list->done(list);
}

void upload_list(struct io_workers *workers, struct upload_list *list)
{
	list->work = (struct disk_work){ .run = list_run, .done = list_done, .arg = list };
	list->workers = workers;
	buf_clear(&list->names);
	io_workers_submit(workers, "00", &list->work);
}
