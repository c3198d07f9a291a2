/* Implements struct kv_ops with one LMDB environment per shard and synchronous commits. The
 * event loop keeps one read transaction open and renews it after each checkpoint, so LMDB can
 * reuse old pages.
 *
 * A transaction cannot outgrow the memory map, and the map can be replaced only while no
 * transaction is open. It is therefore enlarged ahead of need, when the read transaction is
 * renewed.
 *
 * LMDB keeps the memory for the pages of its largest transaction until the environment is closed.
 * With many cold accounts that is a page per row in every shard, so the environment is reopened
 * after a transaction that has written many pages.
 *
 * LMDB does not validate its pages. A read that crashes is abandoned and reports corruption. A
 * write cannot be abandoned, and a failed checkpoint terminates the process. Such a write leaves a
 * marker file, so that the next start repairs the replica instead of repeating the write. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "log/kv/fault_guard.h"
#include "log/kv/kv.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <lmdb.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

/* Room in the map for new rows. It reserves address space, not memory or disk. */
#define HEADROOM_MIN (64ull << 20)
#define HEADROOM_MAX (2ull << 30)
#define HEADROOM_SHARE 128 /* a shard reserves this fraction of RLIMIT_AS */
#define ADDRESS_SPACE_HINT "raise the address space limit (ulimit -v, LimitAS=)"
#define MARKER_SUFFIX "-corrupt"
#define UNWRITTEN_MAX (1ull << 30) /* plausible size of the free pages beyond the file's end */
#define PAGE_SIZE_MIN 4096
#define FULL_DISK_BYTES (1 << 20) /* a write can fail with this much still available */
#define KEPT_PAGES_MAX 2048	  /* written pages that do not justify a reopening */
#define REOPEN_ATTEMPTS 100
#define REOPEN_RETRY_US 10000
#define FREE_LIST_DBI 0 /* LMDB's own database of free pages */

struct kv {
	MDB_env *env;
	MDB_dbi dbi;
	MDB_txn *read, *write;
	pthread_mutex_t map_lock; /* held during walk_all(), and while the map is replaced */
	bool overflowed;	  /* a transaction has filled the map */
	bool commit_failed;	  /* kv_renew() must keep the read transaction */
	size_t pages_before;	  /* rows_pages() when the last write began */
	char path[PATH_MAX];
	char marker[PATH_MAX + sizeof MARKER_SUFFIX]; /* exists if a write has met corruption */
};

/* Returns true for the statuses that, given valid arguments, only a damaged file can cause. */
static bool indicates_corruption(int rc)
{
	switch (rc) {
	case MDB_CORRUPTED:
	case MDB_PAGE_NOTFOUND:
	case MDB_INVALID:
	case MDB_VERSION_MISMATCH:
	case MDB_MAP_RESIZED: /* no other process writes the file */
	case MDB_CURSOR_FULL:
	case MDB_PAGE_FULL:
	case MDB_INCOMPATIBLE:
	case MDB_BAD_VALSIZE:
	case MDB_KEYEXIST:
	case EFAULT:
		return true;
	default:
		return false;
	}
}

static int lmdb_err(struct kv *kv, int rc, const char *operation, struct err *e)
{
	int code = rc == ENOSPC || rc == MDB_MAP_FULL ? ERR_NOSPACE :
		   rc == MDB_NOTFOUND		      ? ERR_NOT_FOUND :
		   indicates_corruption(rc)	      ? ERR_CORRUPT :
							ERR_IO;

	err_set(e, code, "%s: LMDB %s failed: %s", kv->path, operation,
		rc == MDB_MAP_FULL ? "the map is full; " ADDRESS_SPACE_HINT : mdb_strerror(rc));
	if (rc == MDB_MAP_FULL) {
		kv->overflowed = true;
		kv->commit_failed = false;
	}
	if (e && rc > 0)
		e->sys = rc;
	return code;
}

static void kv_close_env(struct kv *kv)
{
	if (kv->write)
		mdb_txn_abort(kv->write);
	if (kv->read)
		mdb_txn_abort(kv->read);
	if (kv->env)
		mdb_env_close(kv->env);
	pthread_mutex_destroy(&kv->map_lock);
	free(kv);
}

static uint64_t headroom(void)
{
	struct rlimit limit;

	if (getrlimit(RLIMIT_AS, &limit))
		return HEADROOM_MAX;
	return min_u64(max_u64(limit.rlim_cur / HEADROOM_SHARE, HEADROOM_MIN), HEADROOM_MAX);
}

/* A transaction copies each page at most once, so it needs twice the used size, plus its new rows.
 * The third share makes resizing rare. */
static size_t map_size_for(uint64_t used_bytes)
{
	return (size_t)((3 * used_bytes + headroom()) >> 20 << 20);
}

static bool has_address_space(size_t bytes)
{
	void *p = mmap(NULL, bytes, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);

	return p != MAP_FAILED && !munmap(p, bytes);
}

/* Enlarges the map if the last transaction filled it, or the next one might. No transaction may be
 * open, except that of walk_all(), which postpones this until the next call. */
static void grow_map(struct kv *kv)
{
	MDB_envinfo info;
	MDB_stat stat;
	uint64_t used;
	size_t more;

	mdb_env_info(kv->env, &info);
	mdb_env_stat(kv->env, &stat);
	used = (info.me_last_pgno + 1) * stat.ms_psize;
	if (kv->overflowed) /* the map grows by half, plus the headroom */
		used = max_u64(used, info.me_mapsize / 2);
	if (info.me_mapsize >= 2 * used + headroom() / 2 || pthread_mutex_trylock(&kv->map_lock))
		return;
	/* LMDB cannot recover if it fails to create the new map, so test for the space first. */
	more = map_size_for(used) - info.me_mapsize;
	if (has_address_space(more)) {
		if (mdb_env_set_mapsize(kv->env, info.me_mapsize + more))
			abort();
		kv->overflowed = false;
	}
	pthread_mutex_unlock(&kv->map_lock);
}

/* ---- Reading pages that may be corrupt --------------------------------------------------- */

struct row_read {
	MDB_txn *txn;
	MDB_dbi dbi;
	MDB_cursor *cursor; /* NULL to look up `key` */
	MDB_cursor_op op;
	MDB_val key, value;
};

static void touch_pages(const MDB_val *v)
{
	const volatile char *p = v->mv_data;

	for (size_t i = 0; i < v->mv_size; i += PAGE_SIZE_MIN)
		(void)p[i];
	if (v->mv_size)
		(void)p[v->mv_size - 1];
}

static int read_row_unguarded(void *arg)
{
	struct row_read *r = arg;
	int rc = r->cursor ? mdb_cursor_get(r->cursor, &r->key, &r->value, r->op) :
			     mdb_get(r->txn, r->dbi, &r->key, &r->value);

	if (!rc) { /* The caller reads the row outside of the guard. */
		touch_pages(&r->key);
		touch_pages(&r->value);
	}
	return rc;
}

/* Reads in a read-only transaction take no lock and modify only their cursor, so they can be
 * abandoned. */
static int read_row(struct row_read *r)
{
	return fault_guard_run(read_row_unguarded, r, MDB_CORRUPTED);
}

static void on_lmdb_assertion(MDB_env *env, const char *message)
{
	(void)env, (void)message;
	fault_guard_escape();
}

/* Visits the rows from `key` on, or all rows if klen is 0. `cb` may be NULL. Returns an LMDB
 * status. */
static int walk_database(MDB_txn *txn, MDB_dbi dbi, const void *key, size_t klen,
			 bool (*cb)(void *arg, const void *key, size_t klen, const void *val,
				    size_t vlen),
			 void *arg)
{
	struct row_read r = { .op = klen ? MDB_SET_RANGE : MDB_FIRST,
			      .key = { klen, (void *)(uintptr_t)key } };
	int rc = mdb_cursor_open(txn, dbi, &r.cursor);

	if (rc)
		return rc;
	while (!(rc = read_row(&r)) &&
	       (!cb || cb(arg, r.key.mv_data, r.key.mv_size, r.value.mv_data, r.value.mv_size)))
		r.op = MDB_NEXT;
	mdb_cursor_close(r.cursor);
	return rc == MDB_NOTFOUND ? 0 : rc;
}

struct free_list_check {
	size_t last_page;
	bool valid;
};

/* A row of the free list maps a transaction ID to a count, followed by that many page numbers. It
 * may have unused space at its end. Pages 0 and 1 are the meta pages. */
static bool check_free_list_row(void *arg, const void *key, size_t klen, const void *val,
				size_t vlen)
{
	struct free_list_check *check = arg;
	size_t count = 0, page;

	(void)key, (void)klen;
	if (vlen >= sizeof count)
		memcpy(&count, val, sizeof count);
	check->valid = count < vlen / sizeof page;
	for (size_t i = 1; check->valid && i <= count; i++) {
		memcpy(&page, (const char *)val + i * sizeof page, sizeof page);
		check->valid = page >= 2 && page <= check->last_page;
	}
	return check->valid;
}

/* Reads the pages that a write could otherwise be the first to use: the free list, and all pages
 * of a short file. A short file alone does not prove corruption, because LMDB need not write
 * trailing pages that are free. */
static int check_pages(struct kv *kv, uint64_t file_bytes)
{
	MDB_envinfo info;
	MDB_stat stat;
	struct free_list_check check = { .valid = true };
	int rc;

	mdb_env_info(kv->env, &info);
	mdb_env_stat(kv->env, &stat);
	check.last_page = info.me_last_pgno;
	rc = walk_database(kv->read, FREE_LIST_DBI, NULL, 0, check_free_list_row, &check);
	if (!check.valid)
		return MDB_CORRUPTED;
	if (info.me_last_pgno < file_bytes / stat.ms_psize)
		return rc;
	if (info.me_last_pgno > (2 * file_bytes + UNWRITTEN_MAX) / stat.ms_psize)
		return MDB_CORRUPTED;
	return rc || walk_database(kv->read, kv->dbi, NULL, 0, NULL, NULL) ? MDB_PAGE_NOTFOUND : 0;
}

/* ---- Operations -------------------------------------------------------------------------- */

static int map_file(void *arg)
{
	struct kv *kv = arg;

	return mdb_env_open(kv->env, kv->path, MDB_NOSUBDIR | MDB_NOTLS, 0600);
}

static int open_env(struct kv *kv, size_t map_bytes)
{
	int rc = mdb_env_create(&kv->env);

	if (!rc)
		rc = mdb_env_set_assert(kv->env, on_lmdb_assertion);
	if (!rc)
		rc = mdb_env_set_mapsize(kv->env, map_bytes);
	return rc ? rc : fault_guard_run(map_file, kv, MDB_CORRUPTED);
}

static int begin_reading(struct kv *kv)
{
	int rc = mdb_txn_begin(kv->env, NULL, MDB_RDONLY, &kv->read);

	return rc ? rc : mdb_dbi_open(kv->read, NULL, 0, &kv->dbi);
}

static int kv_open_env(void *arg, struct disk *disk, const char *path, struct kv **out,
		       struct err *e)
{
	struct kv *kv = xcalloc(1, sizeof *kv);
	size_t map;
	struct stat st;
	bool exists;
	int rc;

	(void)arg;
	snprintf(kv->path, sizeof kv->path, "%s/%s", disk->root, path);
	exists = !stat(kv->path, &st) && st.st_size;
	map = map_size_for(exists ? (uint64_t)st.st_size : 0);
	pthread_mutex_init(&kv->map_lock, NULL);
	snprintf(kv->marker, sizeof kv->marker, "%s" MARKER_SUFFIX, kv->path);
	if (!access(kv->marker, F_OK)) {
		rc = err_set(e, ERR_CORRUPT, "%s exists: a write has found the database corrupt",
			     kv->marker);
		kv_close_env(kv);
		return rc;
	}
	fault_guard_install();
	rc = open_env(kv, map);
	/* LMDB asks for a larger map than `map` only if a meta page overstates the file's size. */
	if (rc == ENOMEM && exists && has_address_space(map + UNWRITTEN_MAX))
		rc = MDB_CORRUPTED;
	if (!rc)
		rc = begin_reading(kv);
	if (!rc && exists)
		rc = check_pages(kv, (uint64_t)st.st_size);
	if (rc) {
		/* Opening an existing database writes nothing, so EIO means that a read failed. */
		bool unreadable = rc == EIO && exists;

		if (rc == ENOMEM)
			rc = err_set(e, ERR_IO, "%s: cannot map %zu MiB; " ADDRESS_SPACE_HINT,
				     kv->path, map >> 20);
		else
			rc = lmdb_err(kv, rc, "open", e);
		if (unreadable)
			e->code = rc = ERR_CORRUPT;
		kv_close_env(kv);
		return rc;
	}
	*out = kv;
	return 0;
}

static int kv_get_row(struct kv *kv, const void *key, size_t klen, const void **val, size_t *vlen,
		      struct err *e)
{
	struct row_read r = { kv->read, kv->dbi, .key = { klen, (void *)(uintptr_t)key } };
	int rc = read_row(&r);

	if (rc == MDB_NOTFOUND)
		return ERR_NOT_FOUND;
	if (rc)
		return lmdb_err(kv, rc, "get", e);
	*val = r.value.mv_data;
	*vlen = r.value.mv_size;
	return 0;
}

static int kv_walk_rows(struct kv *kv, const void *key, size_t klen,
			bool (*cb)(void *arg, const void *key, size_t klen, const void *val,
				   size_t vlen),
			void *arg, struct err *e)
{
	int rc = walk_database(kv->read, kv->dbi, key, klen, cb, arg);

	return rc ? lmdb_err(kv, rc, "walk", e) : 0;
}

static int kv_walk_all(struct kv *kv,
		       bool (*cb)(void *arg, const void *key, size_t klen, const void *val,
				  size_t vlen),
		       void *arg, struct err *e)
{
	MDB_txn *txn;
	int rc;

	pthread_mutex_lock(&kv->map_lock);
	rc = mdb_txn_begin(kv->env, NULL, MDB_RDONLY, &txn);
	if (!rc) {
		rc = walk_database(txn, kv->dbi, NULL, 0, cb, arg);
		mdb_txn_abort(txn);
	}
	pthread_mutex_unlock(&kv->map_lock);
	return rc ? lmdb_err(kv, rc, "walk", e) : 0;
}

static bool disk_is_full(const struct kv *kv)
{
	struct statvfs fs;

	return !statvfs(kv->path, &fs) && fs.f_blocks &&
	       (uint64_t)fs.f_bavail * fs.f_frsize < FULL_DISK_BYTES;
}

/* Ends a call that began with fault_guard_mark_crash(), and converts its LMDB status. */
static int end_write(struct kv *kv, int rc, const char *operation, struct err *e)
{
	fault_guard_mark_crash(NULL);
	/* A write that fills the disk is short, and LMDB reports that as EIO. */
	if (rc == EIO && disk_is_full(kv))
		return err_set(e, ERR_NOSPACE, "%s: LMDB %s failed with no space left: %s",
			       kv->path, operation, mdb_strerror(rc));
	if (indicates_corruption(rc))
		close(open(kv->marker, O_WRONLY | O_CREAT | O_CLOEXEC, 0600));
	return rc ? lmdb_err(kv, rc, operation, e) : 0;
}

/* Returns the number of pages that hold the committed rows. */
static size_t rows_pages(const struct kv *kv)
{
	MDB_stat stat;

	mdb_env_stat(kv->env, &stat);
	return stat.ms_branch_pages + stat.ms_leaf_pages + stat.ms_overflow_pages;
}

static int kv_begin(struct kv *kv, struct err *e)
{
	kv->pages_before = rows_pages(kv);
	fault_guard_mark_crash(kv->marker);
	return end_write(kv, mdb_txn_begin(kv->env, NULL, 0, &kv->write), "begin", e);
}

static int kv_put_row(struct kv *kv, const void *key, size_t klen, const void *val, size_t vlen,
		      struct err *e)
{
	MDB_val k = { klen, (void *)(uintptr_t)key };
	MDB_val v = { vlen, (void *)(uintptr_t)val };

	fault_guard_mark_crash(kv->marker);
	return end_write(kv, mdb_put(kv->write, kv->dbi, &k, &v, 0), "put", e);
}

static int kv_del_row(struct kv *kv, const void *key, size_t klen, struct err *e)
{
	MDB_val k = { klen, (void *)(uintptr_t)key };
	int rc;

	fault_guard_mark_crash(kv->marker);
	rc = mdb_del(kv->write, kv->dbi, &k, NULL);
	return end_write(kv, rc == MDB_NOTFOUND ? 0 : rc, "del", e);
}

static int kv_commit(struct kv *kv, struct err *e)
{
	MDB_txn *txn = kv->write;
	int rc;

	kv->write = NULL;
	fault_guard_mark_crash(kv->marker);
	rc = mdb_txn_commit(txn);
	kv->commit_failed = rc != 0;
	return end_write(kv, rc, "commit", e);
}

static void kv_abort(struct kv *kv)
{
	if (kv->write)
		mdb_txn_abort(kv->write);
	kv->write = NULL;
}

/* A transaction's row in the free list counts the pages that it has replaced by copies. */
static bool read_page_count(void *count, const void *key, size_t klen, const void *val, size_t vlen)
{
	(void)key, (void)klen;
	if (vlen >= sizeof(size_t))
		memcpy(count, val, sizeof(size_t));
	return false;
}

/* Reopening needs only the descriptors and the address space that closing has just released, but
 * another thread or process can take them for a moment. */
static int reopen_env(struct kv *kv, size_t map_bytes)
{
	mdb_txn_abort(kv->read);
	for (unsigned attempt = 1;; attempt++) {
		int rc;

		if (kv->env)
			mdb_env_close(kv->env);
		kv->env = NULL;
		rc = open_env(kv, map_bytes);
		if (!rc)
			return begin_reading(kv);
		if (attempt == REOPEN_ATTEMPTS || (rc != EMFILE && rc != ENFILE && rc != ENOMEM))
			return rc;
		usleep(REOPEN_RETRY_US);
	}
}

/* If reopening fails, the shard cannot continue. Its state is safe on disk. */
static void release_pages(struct kv *kv)
{
	MDB_envinfo before;
	size_t pages = 0;
	int rc;

	mdb_env_info(kv->env, &before);
	walk_database(kv->read, FREE_LIST_DBI, &before.me_last_txnid, sizeof before.me_last_txnid,
		      read_page_count, &pages);
	/* The transaction wrote as many pages as it replaced, plus those that it added. */
	if (pages + rows_pages(kv) <= kv->pages_before + KEPT_PAGES_MAX ||
	    pthread_mutex_trylock(&kv->map_lock))
		return;
	rc = reopen_env(kv, before.me_mapsize);
	if (!rc && mdb_txn_id(kv->read) != before.me_last_txnid)
		rc = ESTALE;
	if (rc) {
		fprintf(stderr, "%s: cannot reopen the database: %s\n", kv->path, mdb_strerror(rc));
		abort();
	}
	pthread_mutex_unlock(&kv->map_lock);
}

static void kv_renew(struct kv *kv)
{
	/* After a failed write of a meta page, LMDB starts no more transactions. The old one still
	 * has the current rows, so it is renewed only if the map has to grow. */
	if (kv->commit_failed)
		return;
	mdb_txn_reset(kv->read);
	grow_map(kv);
	if (mdb_txn_renew(kv->read))
		abort(); /* Fails only if the API is misused. */
	release_pages(kv);
}

const struct kv_ops kv_lmdb = {
	.open = kv_open_env,
	.close = kv_close_env,
	.get = kv_get_row,
	.walk = kv_walk_rows,
	.walk_all = kv_walk_all,
	.begin = kv_begin,
	.put = kv_put_row,
	.del = kv_del_row,
	.commit = kv_commit,
	.abort = kv_abort,
	.renew = kv_renew,
};
