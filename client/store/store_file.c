/* Opens, recovers and appends to the device store file. store_file.h describes the format. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/clock.h"
#include "base/crypto/hash.h"
#include "base/os/file.h"
#include "client/store/store_file_impl.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

static struct store_file *as_file(struct client_store *s)
{
	return (struct store_file *)s;
}

/* ---- writing -------------------------------------------------------------- */

static int set_failed(struct store_file *f, int err_no, const char *operation, struct err *e)
{
	err_errno(&f->failed, err_no, "cannot %s %s", operation, f->path);
	return err_set(e, f->failed.code, "%s", f->failed.msg);
}

static int append_bytes(struct store_file *f, const uint8_t *p, size_t n, struct err *e)
{
	struct err cause;

	if (file_pwrite_all(f->fd, p, n, &f->size, f->path, &cause))
		return set_failed(f, cause.sys, "write", e);
	return 0;
}

static int flush(struct store_file *f, struct err *e)
{
	int rv;

	if (f->failed.code)
		return err_set(e, f->failed.code, "%s", f->failed.msg);
	rv = append_bytes(f, f->pending.data, f->pending.len, e);
	buf_clear(&f->pending);
	return rv;
}

static size_t begin_record(struct store_file *f)
{
	size_t offset = f->pending.len;
	uint8_t *h;

	if (f->batch)
		return store_batch_op(&f->pending);
	h = buf_extend(&f->pending, STORE_FILE_RECORD);
	put_u32(h, STORE_FILE_MAGIC);
	put_u64(h + 8, f->durable);
	return offset;
}

static int end_record(struct store_file *f, size_t offset, struct err *e)
{
	size_t n = f->pending.len - offset - STORE_FILE_RECORD;
	uint8_t *h = f->pending.data + offset;
	static const uint8_t zeros[8];

	if (f->batch) {
		store_batch_op_done(&f->pending, offset);
		return 0;
	}
	AN(n > 0 && n <= STORE_OP_MAX);
	put_u32(h + 4, (uint32_t)n);
	put_u64(h + 16, store_file_checksum(f->size + offset, h, h + STORE_FILE_RECORD, n));
	buf_put(&f->pending, zeros, -n & 7);
	f->needs_close_marker = true;
	if (f->failed.code)
		return err_set(e, f->failed.code, "%s", f->failed.msg);
	return f->pending.len > STORE_FILE_PENDING_MAX ? flush(f, e) : 0;
}

static void file_begin(struct client_store *s)
{
	struct store_file *f = as_file(s);

	AZ(f->batch);
	f->batch_offset = begin_record(f);
	store_batch_open(&f->pending);
	f->batch = true;
}

static int file_commit(struct client_store *s, struct err *e)
{
	struct store_file *f = as_file(s);

	AN(f->batch);
	f->batch = false;
	if (f->pending.len > f->batch_offset + STORE_FILE_RECORD + 1)
		return end_record(f, f->batch_offset, e);
	f->pending.len = f->batch_offset;
	return 0;
}

static int file_sync(struct client_store *s, struct err *e)
{
	struct store_file *f = as_file(s);
	int rv;

	AZ(f->batch);
	rv = flush(f, e);

	if (rv || f->durable == f->size)
		return rv;
	/* After a failed sync the contents on disk are unknown, so the error is permanent. */
	if (fdatasync(f->fd))
		return set_failed(f, errno, "sync", e);
	f->durable = f->size;
	return 0;
}

static int file_put(struct client_store *s, const struct client_entry *entry, struct err *e)
{
	size_t offset = begin_record(as_file(s));

	store_encode_put(&as_file(s)->pending, entry);
	return end_record(as_file(s), offset, e);
}

static int file_settle(struct client_store *s, const struct client_settled *d, struct err *e)
{
	size_t offset = begin_record(as_file(s));

	store_encode_settle(&as_file(s)->pending, d);
	return end_record(as_file(s), offset, e);
}

static int file_record(struct client_store *s, const struct client_record *r, struct err *e)
{
	size_t offset = begin_record(as_file(s));

	store_encode_record(&as_file(s)->pending, r);
	return end_record(as_file(s), offset, e);
}

static int file_meta(struct client_store *s, const struct client_meta *m, struct err *e)
{
	size_t offset = begin_record(as_file(s));

	store_encode_meta(&as_file(s)->pending, m);
	return end_record(as_file(s), offset, e);
}

static int file_envelope(struct client_store *s, uint64_t seq, const struct client_out_envelope *p,
			 struct err *e)
{
	size_t offset = begin_record(as_file(s));

	store_encode_envelope(&as_file(s)->pending, seq, p);
	return end_record(as_file(s), offset, e);
}

static int file_row(struct client_store *s, const struct client_row *r, struct err *e)
{
	size_t offset = begin_record(as_file(s));

	AN(r->len <= CLIENT_ROW_MAX);
	store_encode_row(&as_file(s)->pending, r);
	return end_record(as_file(s), offset, e);
}

static int file_erase(struct client_store *s, uint64_t n, uint64_t seq, struct err *e)
{
	size_t offset = begin_record(as_file(s));

	store_encode_erase(&as_file(s)->pending, n, seq);
	as_file(s)->has_erased = true;
	return end_record(as_file(s), offset, e);
}

/* Hands over the rows read on opening and frees them, so it works only once. */
static void file_rows(struct client_store *s, void (*row)(void *arg, const struct client_row *r),
		      void *arg)
{
	key_rows_each(&as_file(s)->state.rows, row, arg);
	key_rows_release(&as_file(s)->state.rows);
	key_rows_init(&as_file(s)->state.rows);
}

/* Hands over the state read on opening. The engine calls this once, before any write. */
static int file_load(struct client_store *s, struct client_meta *m,
		     void (*entry)(void *arg, const struct client_entry *e), void *arg,
		     struct err *e)
{
	struct store_file *f = as_file(s);

	(void)e;
	store_state_load(&f->state, m, entry, arg);
	store_state_release_entries(&f->state);
	return 0;
}

const struct client_store_ops store_file_ops = {
	.load = file_load,
	.put = file_put,
	.settle = file_settle,
	.record = file_record,
	.meta = file_meta,
	.sync = file_sync,
	.envelope = file_envelope,
	.row = file_row,
	.rows = file_rows,
	.erase = file_erase,
	.begin = file_begin,
	.commit = file_commit,
};

/* ---- opening -------------------------------------------------------------- */

int store_file_write_header(struct store_file *f, uint64_t account, uint32_t device,
			    uint64_t created_ms, struct err *e)
{
	uint8_t h[STORE_FILE_HEADER] = "quipudev";
	int rv;

	put_u32(h + 8, STORE_FILE_VERSION);
	put_u32(h + 12, STORE_FILE_HEADER);
	put_u64(h + 16, account);
	put_u32(h + 24, device);
	put_u64(h + 32, created_ms);
	put_u64(h + 56, xxh3(h, 56));
	f->size = 0;
	rv = append_bytes(f, h, sizeof h, e);
	if (rv == 0 && fsync(f->fd))
		rv = set_failed(f, errno, "sync", e);
	if (rv == 0)
		rv = file_sync_parent(f->path, e);
	f->durable = f->size;
	return rv;
}

static bool apply_op(void *arg, const struct store_op *op)
{
	store_state_apply(arg, op);
	return true;
}

/* Reads the entire file. A mapping could fault if another process truncated the file. */
static int read_file(int fd, const char *path, uint8_t **p, size_t *n, struct err *e)
{
	struct stat st;
	ssize_t r;

	*p = NULL;
	*n = 0;
	if (fstat(fd, &st))
		return err_errno(e, errno, "cannot read %s", path);
	if (!S_ISREG(st.st_mode))
		return err_set(e, ERR_INVALID, "cannot read %s: not a regular file", path);
	*p = xmalloc((size_t)st.st_size + 1);
	while (*n < (size_t)st.st_size) {
		r = pread(fd, *p + *n, (size_t)st.st_size - *n, (off_t)*n);
		if (r == 0)
			break;
		if (r < 0 && errno != EINTR) {
			free(*p);
			return err_errno(e, errno, "cannot read %s", path);
		}
		*n += r > 0 ? (size_t)r : 0;
	}
	return 0;
}

/* Returns true if a crash interrupted the writing of the header, so the file holds no data. */
static bool header_is_torn(const uint8_t *p, size_t n)
{
	static const uint8_t zeros[STORE_FILE_HEADER];

	if (n > STORE_FILE_HEADER)
		return false;
	if (memcmp(p, zeros, n) == 0)
		return true;
	return n < STORE_FILE_HEADER && memcmp(p, "quipudev", n < 8 ? n : 8) == 0;
}

static int recover_file(struct store_file *f, uint64_t account, uint32_t device, const uint8_t *p,
			size_t n, struct err *e)
{
	uint64_t file_account;
	uint32_t file_device;
	size_t valid_len;
	int rv = store_file_parse(p, n, &file_account, &file_device, apply_op, &f->state,
				  &valid_len, e);

	if (rv) {
		err_wrap(e, "%s", f->path);
		return rv;
	}
	if (file_account != account || file_device != device)
		return err_set(e, ERR_INVALID,
			       "cannot open %s: it belongs to device %u of account %016" PRIx64,
			       f->path, file_device, file_account);
	f->truncated_bytes = n - valid_len;
	/* Restore any missing padding, so that the next record is aligned. */
	f->size = (valid_len + 7) & ~(size_t)7;
	if (f->size != n &&
	    (ftruncate(f->fd, (off_t)valid_len) || ftruncate(f->fd, (off_t)f->size)))
		return err_errno(e, errno, "cannot truncate %s", f->path);
	/* The previous process may have left unsynced writes. */
	if (fsync(f->fd))
		return err_errno(e, errno, "cannot sync %s", f->path);
	f->durable = f->size;
	if (get_u32(p + 8) < STORE_FILE_VERSION)
		return store_file_compact(f, p, valid_len, e);
	f->has_erased = store_state_has_erased(&f->state);
	if ((f->has_erased ||
	     (f->state.dead_bytes > STORE_FILE_DEAD_MIN && f->state.dead_bytes > valid_len / 2)) &&
	    store_file_compact(f, p, valid_len, e) == 0)
		f->has_erased = false;
	return f->failed.code;
}

/* A compaction in another process may replace the file between open() and flock(). */
static bool path_matches_fd(const struct store_file *f)
{
	struct stat a, b;

	return fstat(f->fd, &a) == 0 && stat(f->path, &b) == 0 && a.st_ino == b.st_ino &&
	       a.st_dev == b.st_dev;
}

static int open_locked(struct store_file *f, struct err *e)
{
	do {
		if (f->fd >= 0)
			close(f->fd);
		f->fd = open(f->path, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600);
		if (f->fd < 0)
			return err_errno(e, errno, "%s", f->path);
		if (flock(f->fd, LOCK_EX | LOCK_NB))
			return errno == EWOULDBLOCK ?
				       err_set(e, ERR_LOCKED,
					       "cannot lock %s: another program "
					       "is using this device",
					       f->path) :
				       err_errno(e, errno, "cannot lock %s", f->path);
	} while (!path_matches_fd(f));
	return 0;
}

int store_file_open(struct store_file **out, const char *path, uint64_t account, uint32_t device,
		    struct err *e)
{
	struct store_file *f = xcalloc(1, sizeof *f);
	uint8_t *p;
	size_t n;
	int rv;

	f->store.ops = &store_file_ops;
	store_state_init(&f->state);
	f->path = xstrdup(path);
	f->fd = -1;
	rv = open_locked(f, e);
	if (rv)
		goto failed;
	rv = read_file(f->fd, path, &p, &n, e);
	if (rv)
		goto failed;
	rv = header_is_torn(p, n) ?
		     store_file_write_header(f, account, device, clock_wall_ms(&clock_real), e) :
		     recover_file(f, account, device, p, n, e);
	free(p);
	if (rv)
		goto failed;
	*out = f;
	return 0;
failed:
	if (f->fd >= 0)
		close(f->fd);
	store_state_release(&f->state);
	buf_release(&f->pending);
	free(f->path);
	free(f);
	return rv;
}

struct client_store *store_file_store(struct store_file *f)
{
	return &f->store;
}

uint64_t store_file_truncated_bytes(const struct store_file *f)
{
	return f->truncated_bytes;
}

int store_file_purge_erased(struct store_file *f, struct err *e)
{
	uint64_t account;
	uint32_t device;
	size_t n, valid_len;
	uint8_t *p;
	int rv = file_sync(&f->store, e);

	if (rv || !f->has_erased)
		return rv;
	rv = read_file(f->fd, f->path, &p, &n, e);
	if (rv)
		return rv;
	store_state_release(&f->state);
	store_state_init(&f->state);
	rv = store_file_parse(p, n, &account, &device, apply_op, &f->state, &valid_len, e);
	if (!rv)
		rv = store_file_compact(f, p, valid_len, e);
	free(p);
	/* The engine has already loaded this state, so free it. */
	store_state_release(&f->state);
	store_state_init(&f->state);
	f->has_erased = rv;
	return rv;
}

int store_file_close(struct store_file *f, struct err *e)
{
	int rv;

	if (!f)
		return 0;
	rv = file_sync(&f->store, e);
	if (rv == 0)
		store_file_purge_erased(f, NULL);
	if (rv == 0 && f->needs_close_marker) {
		size_t offset = begin_record(f);

		buf_u8(&f->pending, STORE_FILE_CLOSE_MARKER);
		rv = end_record(f, offset, e);
		if (rv == 0)
			rv = file_sync(&f->store, e);
	}
	close(f->fd);
	store_state_release(&f->state);
	buf_release(&f->pending);
	free(f->path);
	free(f);
	return rv;
}

int store_file_scan(const char *path, bool (*op)(void *arg, const struct store_op *op), void *arg,
		    struct err *e)
{
	int fd = open(path, O_RDONLY | O_CLOEXEC), rv;
	uint64_t account;
	uint32_t device;
	uint8_t *p;
	size_t n, valid_len;

	if (fd < 0)
		return err_errno(e, errno, "%s", path);
	rv = read_file(fd, path, &p, &n, e);
	close(fd);
	if (rv)
		return rv;
	if (!header_is_torn(p, n))
		rv = store_file_parse(p, n, &account, &device, op, arg, &valid_len, e);
	if (rv)
		err_wrap(e, "%s", path);
	free(p);
	return rv;
}
