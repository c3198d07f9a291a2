/* One job at a time on the upload's lane; what is put meanwhile gathers for the next.
 *
 * A file system writes the data of a new block before it says that the file is longer.
 * In a block that was on the disk before it does not: after a power cut the file may be
 * longer by bytes that never came.  So while more is to come only whole blocks are written,
 * and an upload that goes on in the middle of one syncs the rest of it at once, before anything
 * follows.  What was told is never taken back (tests/scenario/test_media_power.py).
 *
 * The digest goes along with the bytes as long as they come in one piece from the first
 * one on.  After a break its beginning is read again, once, at the end.
 *
 * Long parts are pulled: the lane reads the socket itself.  Else each 64 KiB cost a turn of
 * the loop, three copies and two changes of thread. */
#include "media/upload.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define BLOCK 4096u	     /* of a file system */
#define FLUSH (8u << 20)     /* begin to write to the disk after so much: the sync is short */
#define PULL_BUF (64u << 10) /* of the lane, while it reads */

enum op { NOTHING, OPEN, WRITE, PULL, SYNC, CUT, DIGEST, STORE, UNLOCK, CLOSE };

struct upload {
	struct disk_work work;
	struct lanes *lanes;
	struct media_store *store;
	struct media_store_call call;
	struct upload_user user;
	char name[MEDIA_NAME];
	uint8_t digest[32];
	uint64_t size;
	uint64_t at; /* written or being written */
	enum op running, asked;
	bool ended, over, full; /* full: somebody waits for room */
	struct buf in, out;	/* being filled; being written */
	uint64_t cut;
	int status; /* of the first thing that failed */
	/* The lane's, while it works: */
	int result;
	struct err err;
	int fd;
	int from;	       /* PULL: the socket, or -1 */
	uint64_t want, pulled; /* bytes of it */
	bool gone;
	bool begun;		  /* something was written since it was opened */
	uint64_t flushed, hashed; /* bytes that `hash` has seen */
	struct digest *hash, *sum;
};

/* ---- on the lane ------------------------------------------------------------------- */

static int fail(struct upload *u, const char *what)
{
	return err_errno(&u->err, errno, "%s upload %s", what, u->name);
}

/* Whoever had it may have removed it between our open and our lock. */
static bool still_there(const struct upload *u, const struct stat *st)
{
	struct stat now;

	return !fstatat(u->lanes->staging, u->name, &now, 0) && now.st_ino == st->st_ino;
}

static int run_open(struct upload *u)
{
	struct stat st;

	u->fd = openat(u->lanes->staging, u->name, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
	if (u->fd < 0)
		return fail(u, "open");
	if (flock(u->fd, LOCK_EX | LOCK_NB))
		return errno == EWOULDBLOCK ?
			       err_set(&u->err, ERR_LOCKED, "upload %s is being written", u->name) :
			       fail(u, "lock");
	if (fstat(u->fd, &st))
		return fail(u, "look at");
	if (!still_there(u, &st))
		return err_set(&u->err, ERR_LOCKED, "upload %s was just removed", u->name);
	/* What is longer had its end already (media/store/store_fs.h). */
	u->at = (uint64_t)st.st_size < u->size ? (uint64_t)st.st_size : u->size;
	u->flushed = u->at;
	if (st.st_size ? fdatasync(u->fd) : fsync(u->lanes->staging))
		return fail(u, "sync");
	return 0;
}

static int write_all(struct upload *u, uint8_t *p, size_t n, uint64_t at, int flags)
{
	while (n) {
		struct iovec iov = { p, n };
		ssize_t got = pwritev2(u->fd, &iov, 1, (off_t)at, flags);

		if (got < 0 && errno == EINTR)
			continue;
		if (got <= 0)
			return fail(u, "write");
		at += (uint64_t)got;
		p += got;
		n -= (size_t)got;
	}
	return 0;
}

static int write_at(struct upload *u, uint64_t at, uint8_t *p, size_t n)
{
	size_t head = u->begun || at % BLOCK == 0 ? 0 : BLOCK - at % BLOCK;
	int rv = 0;

	if (head > n)
		head = n;
	if (head)
		rv = write_all(u, p, head, at, RWF_DSYNC);
	if (!rv && n > head)
		rv = write_all(u, p + head, n - head, at + head, 0);
	if (rv)
		return rv;
	u->begun = true;
	if (u->hashed == at) {
		if (!u->hash)
			u->hash = digest_new(DIGEST_SHA256);
		digest_put(u->hash, p, n);
		u->hashed = at + n;
	}
	if (u->sum)
		digest_put(u->sum, p, n);
	at += n;
	if (at - u->flushed >= FLUSH) {
		sync_file_range(u->fd, (off_t)u->flushed, (off_t)(at - u->flushed),
				SYNC_FILE_RANGE_WRITE);
		u->flushed = at;
	}
	return 0;
}

/* Nobody puts anything meanwhile, so u->in is ours: it has the beginning of a block, and in
 * the end again. */
static int run_pull(struct upload *u)
{
	size_t room = PULL_BUF + u->in.len, have = u->in.len, rest, n;
	uint8_t *p = xmalloc(room);
	int rv = 0;

	if (have)
		memcpy(p, u->in.data, have);
	while (!rv && u->pulled < u->want) {
		uint64_t left = u->want - u->pulled;
		ssize_t got = read(u->from, p + have,
				   left < room - have ? (size_t)left : room - have);

		if (got < 0 && errno == EINTR)
			continue;
		if (got <= 0) {
			u->gone = !got || errno != EAGAIN;
			break;
		}
		u->pulled += (uint64_t)got;
		have += (size_t)got;
		rest = (u->at + have) % BLOCK;
		if (have <= rest)
			continue;
		n = have - rest;
		rv = write_at(u, u->at, p, n);
		u->at += n;
		have -= n;
		memmove(p, p + n, have);
	}
	buf_clear(&u->in);
	buf_put(&u->in, p, have);
	free(p);
	return rv;
}

static void hash_forget(struct upload *u)
{
	digest_free(u->hash);
	u->hash = NULL;
	u->hashed = 0;
}

static int run_cut(struct upload *u)
{
	if (ftruncate(u->fd, (off_t)u->cut) || fdatasync(u->fd))
		return fail(u, "cut");
	u->at = u->flushed = u->cut;
	u->begun = false;
	hash_forget(u);
	return 0;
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
			return fail(u, "read");
		}
		digest_put(u->hash, p, (size_t)n);
		u->hashed += (uint64_t)n;
	}
	free(p);
	digest_end(u->hash, got);
	u->hash = NULL;
	u->hashed = 0;
	if (!memcmp(got, u->digest, 32))
		return 0;
	unlinkat(u->lanes->staging, u->name, 0);
	return err_set(&u->err, ERR_CHECKSUM, "upload %s has another digest", u->name);
}

static void run_close(struct upload *u)
{
	/* Under its lock: nobody else can have begun anew. */
	if (u->over && u->fd >= 0)
		unlinkat(u->lanes->staging, u->name, 0);
	if (u->fd >= 0)
		close(u->fd);
	if (u->from >= 0)
		close(u->from);
	digest_free(u->hash);
	digest_free(u->sum);
}

static void run(struct disk_work *w)
{
	struct upload *u = w->arg;
	int rv = 0;

	switch (u->running) {
	case OPEN:
		rv = run_open(u);
		break;
	case WRITE:
		rv = write_at(u, u->at - u->out.len, u->out.data, u->out.len);
		break;
	case PULL:
		rv = run_pull(u);
		break;
	case SYNC:
		rv = fdatasync(u->fd) ? fail(u, "sync") : 0;
		break;
	case CUT:
		rv = run_cut(u);
		break;
	case DIGEST:
		rv = run_digest(u);
		break;
	case UNLOCK:
		rv = flock(u->fd, LOCK_UN) ? fail(u, "unlock") : 0;
		break;
	case CLOSE:
		run_close(u);
		break;
	case STORE:
	case NOTHING:
		WRONG("no work of a lane");
	}
	u->result = rv;
}

/* ---- on the loop -------------------------------------------------------------------- */

static void begin(struct upload *u, enum op op)
{
	u->running = op;
	lanes_work(u->lanes, u->name, &u->work);
}

static void write_on(struct upload *u)
{
	size_t rest = u->ended || u->asked ? 0 : (u->at + u->in.len) % BLOCK;
	struct buf b = u->out;

	u->out = u->in;
	u->in = b;
	buf_clear(&u->in);
	u->out.len -= rest;
	buf_put(&u->in, u->out.data + u->out.len, rest);
	u->at += u->out.len;
	begin(u, WRITE);
}

static void stored(struct media_store_call *c, int status, const struct err *e);

static void store_put(struct upload *u)
{
	struct media_store_call *c = &u->call;

	memset(c, 0, sizeof *c);
	memcpy(c->name, u->name, MEDIA_NAME);
	memcpy(c->digest, u->digest, 32);
	c->fd = u->fd;
	c->file = u->name;
	c->len = u->size;
	c->done = stored;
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

/* What to do next, when nothing runs. */
static void turn(struct upload *u)
{
	enum op op = u->asked;

	if (u->running)
		return;
	if (u->in.len && !u->status && (op != PULL || u->ended) &&
	    (u->ended || op != NOTHING || u->in.len >= UPLOAD_BUF / 4 * 3)) {
		write_on(u);
	} else if (u->ended) {
		begin(u, CLOSE);
	} else if (op != NOTHING) {
		if (u->status) { /* of a write before */
			u->asked = NOTHING;
			u->user.done(u->user.arg, u->status, &u->err);
		} else {
			begin(u, op);
		}
	}
}

/* The operation that was asked for is over. */
static void answer(struct upload *u)
{
	u->asked = NOTHING;
	if (!u->ended)
		u->user.done(u->user.arg, u->status, u->status ? &u->err : NULL);
	else
		turn(u);
}

static void done(struct disk_work *w)
{
	struct upload *u = w->arg;
	enum op op = u->running;
	bool room = u->full && !u->ended; /* then nothing else was asked for */

	u->running = NOTHING;
	u->status = u->result;
	if (op == CLOSE) {
		upload_free(u);
	} else if (op == DIGEST && !u->status && !u->ended) {
		store_put(u);
	} else if (op == WRITE) {
		buf_clear(&u->out);
		u->full = false;
		turn(u);
		if (room)
			u->user.room(u->user.arg);
	} else {
		answer(u);
	}
}

static void stored(struct media_store_call *c, int status, const struct err *e)
{
	struct upload *u = c->arg;

	u->running = NOTHING;
	u->status = status;
	if (status)
		u->err = *e;
	answer(u);
}

struct upload *upload_new(struct lanes *l, struct media_store *s, const char *name, uint64_t size,
			  const uint8_t digest[32], const struct upload_user *user)
{
	struct upload *u = xcalloc(1, sizeof *u);

	u->work = (struct disk_work){ .run = run, .done = done, .arg = u };
	u->lanes = l;
	u->store = s;
	u->user = *user;
	u->fd = u->from = -1;
	u->size = size;
	memcpy(u->name, name, MEDIA_NAME);
	memcpy(u->digest, digest, 32);
	return u;
}

static void ask(struct upload *u, enum op op)
{
	AN(!u->asked && !u->ended);
	u->asked = op;
	turn(u);
}

void upload_open(struct upload *u)
{
	ask(u, OPEN);
}

uint64_t upload_at(const struct upload *u)
{
	return u->at + u->in.len;
}

void upload_sum(struct upload *u, enum digest_kind kind)
{
	AN(!u->running && !u->sum);
	u->sum = digest_new(kind);
}

bool upload_sum_is(struct upload *u, const uint8_t *sum, size_t n)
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

	AN(!u->asked && u->at + u->in.len + n <= u->size);
	if (u->status) /* it goes nowhere; the next operation says so */
		return n;
	if (n > room) {
		n = room;
		u->full = true;
	}
	buf_put(&u->in, p, n);
	turn(u);
	return n;
}

void upload_pull(struct upload *u, int fd, uint64_t n)
{
	if (u->from < 0)
		u->from = fcntl(fd, F_DUPFD_CLOEXEC, 3);
	u->want = n < UPLOAD_TURN ? n : UPLOAD_TURN;
	u->pulled = 0;
	ask(u, PULL);
}

uint64_t upload_pulled(const struct upload *u, bool *gone)
{
	*gone = u->gone;
	return u->pulled;
}

int upload_status(const struct upload *u, const struct err **e)
{
	*e = &u->err;
	return u->status;
}

void upload_sync(struct upload *u)
{
	ask(u, SYNC);
}

void upload_cut(struct upload *u, uint64_t at)
{
	u->cut = at;
	ask(u, CUT);
}

void upload_finish(struct upload *u)
{
	ask(u, DIGEST);
}

void upload_unlock(struct upload *u)
{
	ask(u, UNLOCK);
}

void upload_end(struct upload *u, bool over)
{
	u->ended = true;
	u->over = over;
	turn(u);
}

/* ---- for the collector ----------------------------------------------------------------- */

struct removal {
	struct disk_work work;
	struct lanes *lanes;
	char name[MEDIA_NAME];
};

static void removal_run(struct disk_work *w)
{
	const struct removal *r = w->arg;

	unlinkat(r->lanes->staging, r->name, 0); /* if not now, then with the next pass */
}

static void removal_done(struct disk_work *w)
{
	free(w->arg);
}

void upload_remove(struct lanes *l, const char *name)
{
	struct removal *r = xcalloc(1, sizeof *r);

	r->work = (struct disk_work){ .run = removal_run, .done = removal_done, .arg = r };
	r->lanes = l;
	memcpy(r->name, name, MEDIA_NAME);
	lanes_work(l, r->name, &r->work);
}

static void list_run(struct disk_work *w)
{
	struct upload_list *x = w->arg;
	struct stat st;
	int fd = openat(x->lanes->staging, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	DIR *d = fd < 0 ? NULL : fdopendir(fd);
	struct dirent *de;

	if (!d) {
		if (fd >= 0)
			close(fd);
		return;
	}
	while (x->names.len < UPLOAD_LIST_MAX * MEDIA_NAME && (de = readdir(d)))
		if (strlen(de->d_name) != MEDIA_NAME - 1)
			continue;
		else if (!fstatat(x->lanes->staging, de->d_name, &st, 0) && st.st_mtime < x->over_s)
			unlinkat(x->lanes->staging, de->d_name, 0);
		else
			buf_put(&x->names, de->d_name, MEDIA_NAME);
	closedir(d);
}

static void list_done(struct disk_work *w)
{
	struct upload_list *x = w->arg;

	x->done(x);
}

void upload_list(struct lanes *l, struct upload_list *x)
{
	x->work = (struct disk_work){ .run = list_run, .done = list_done, .arg = x };
	x->lanes = l;
	buf_clear(&x->names);
	lanes_work(l, "00", &x->work);
}
