/* Implements struct kv_ops with one LMDB environment per shard and synchronous commits. The
 * event loop keeps one read transaction open and renews it after each checkpoint, so LMDB can
 * reuse old pages.
 *
 * A transaction cannot outgrow the memory map, and the map can be replaced only while no
 * transaction is open. It is therefore enlarged ahead of need, when the read transaction is
 * renewed. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "log/store/kv.h"

#include <errno.h>
#include <limits.h>
#include <lmdb.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

/* Room in the map for new rows. It reserves address space, not memory or disk. */
#define HEADROOM_MIN (64ull << 20)
#define HEADROOM_MAX (16ull << 30)
#define HEADROOM_SHARE 128 /* a shard reserves this fraction of RLIMIT_AS */
#define ADDRESS_SPACE_HINT "raise the address space limit (ulimit -v, LimitAS=)"
#define FREE_LIST_DBI 0 /* LMDB's own database of free pages */

struct kv {
	MDB_env *env;
	MDB_dbi dbi;
	MDB_txn *read, *write;
	pthread_mutex_t map_lock; /* held during walk_all(), and while the map is replaced */
	bool overflowed;	  /* a transaction has filled the map */
	char path[PATH_MAX];
};

static int lmdb_err(struct kv *kv, int rc, const char *operation, struct err *e)
{
	int code = rc == ENOSPC		      ? ERR_NOSPACE :
		   rc == MDB_MAP_FULL	      ? ERR_NOSPACE :
		   rc == MDB_NOTFOUND	      ? ERR_NOT_FOUND :
		   rc == MDB_CORRUPTED	      ? ERR_CORRUPT :
		   rc == MDB_PAGE_NOTFOUND    ? ERR_CORRUPT :
		   rc == MDB_INVALID	      ? ERR_CORRUPT :
		   rc == MDB_VERSION_MISMATCH ? ERR_VERSION :
						ERR_IO;

	err_set(e, code, "%s: LMDB %s failed: %s", kv->path, operation,
		rc == MDB_MAP_FULL ? "the map is full; " ADDRESS_SPACE_HINT : mdb_strerror(rc));
	if (rc == MDB_MAP_FULL)
		kv->overflowed = true;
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

/* Enlarges the map if the last transaction filled it, or the next one might. No transaction may be
 * open, except that of walk_all(), which postpones this until the next call. */
static void grow_map(struct kv *kv)
{
	MDB_envinfo info;
	MDB_stat stat;
	uint64_t used;
	size_t more;
	void *probe;

	mdb_env_info(kv->env, &info);
	mdb_env_stat(kv->env, &stat);
	used = (info.me_last_pgno + 1) * stat.ms_psize;
	if (kv->overflowed) /* the map grows by half, plus the headroom */
		used = max_u64(used, info.me_mapsize / 2);
	if (info.me_mapsize >= 2 * used + headroom() / 2 || pthread_mutex_trylock(&kv->map_lock))
		return;
	/* LMDB cannot recover if it fails to create the new map, so test for the space first. */
	more = map_size_for(used) - info.me_mapsize;
	probe = mmap(NULL, more, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
	if (probe != MAP_FAILED) {
		munmap(probe, more);
		if (mdb_env_set_mapsize(kv->env, info.me_mapsize + more))
			abort();
		kv->overflowed = false;
	}
	pthread_mutex_unlock(&kv->map_lock);
}

/* Touches every page that the database `dbi` refers to. */
static bool read_all_pages(MDB_txn *txn, MDB_dbi dbi)
{
	MDB_cursor *c;
	MDB_val k, v;
	int rc = mdb_cursor_open(txn, dbi, &c);

	while (!rc && !(rc = mdb_cursor_get(c, &k, &v, MDB_NEXT)))
		if (v.mv_size)
			(void)((const volatile char *)v.mv_data)[v.mv_size - 1];
	return rc == MDB_NOTFOUND;
}

/* Reading a mapped page beyond the end of the file raises SIGBUS. A short file alone does
 * not prove corruption, because LMDB need not write trailing pages that are free, so a
 * child process tries the reads. Returns 0, MDB_PAGE_NOTFOUND or an errno value. */
static int check_truncation(struct kv *kv, uint64_t file_bytes)
{
	MDB_envinfo info;
	MDB_stat stat;
	int status;
	pid_t pid;

	mdb_env_info(kv->env, &info);
	mdb_env_stat(kv->env, &stat);
	if (file_bytes >= (info.me_last_pgno + 1) * stat.ms_psize)
		return 0;
	pid = fork();
	if (pid < 0)
		return errno;
	if (pid == 0) {
		signal(SIGBUS, _exit);
		_exit(!read_all_pages(kv->read, FREE_LIST_DBI) ||
		      !read_all_pages(kv->read, kv->dbi));
	}
	while (waitpid(pid, &status, 0) < 0)
		if (errno != EINTR)
			return errno;
	return status ? MDB_PAGE_NOTFOUND : 0;
}

static int kv_open_env(void *arg, struct disk *disk, const char *path, struct kv **out,
		       struct err *e)
{
	struct kv *kv = xcalloc(1, sizeof *kv);
	size_t map;
	MDB_txn *txn = NULL;
	struct stat st;
	bool exists;
	int rc;

	(void)arg;
	snprintf(kv->path, sizeof kv->path, "%s/%s", disk->root, path);
	exists = !stat(kv->path, &st) && st.st_size;
	map = map_size_for(exists ? (uint64_t)st.st_size : 0);
	pthread_mutex_init(&kv->map_lock, NULL);
	rc = mdb_env_create(&kv->env);
	if (!rc)
		rc = mdb_env_set_mapsize(kv->env, map);
	if (!rc)
		rc = mdb_env_open(kv->env, kv->path, MDB_NOSUBDIR | MDB_NOTLS, 0600);
	if (!rc)
		rc = mdb_txn_begin(kv->env, NULL, 0, &txn);
	if (!rc)
		rc = mdb_dbi_open(txn, NULL, 0, &kv->dbi);
	if (!rc) {
		rc = mdb_txn_commit(txn);
		txn = NULL;
	}
	if (!rc)
		rc = mdb_txn_begin(kv->env, NULL, MDB_RDONLY, &kv->read);
	if (!rc && exists)
		rc = check_truncation(kv, (uint64_t)st.st_size);
	if (rc) {
		/* Opening an existing database writes nothing, so EIO means that a read failed. */
		bool unreadable = rc == EIO && exists;

		if (txn)
			mdb_txn_abort(txn);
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
	MDB_val k = { klen, (void *)(uintptr_t)key }, v;
	int rc = mdb_get(kv->read, kv->dbi, &k, &v);

	if (rc == MDB_NOTFOUND)
		return ERR_NOT_FOUND;
	if (rc)
		return lmdb_err(kv, rc, "get", e);
	*val = v.mv_data;
	*vlen = v.mv_size;
	return 0;
}

static int kv_walk_rows(struct kv *kv, const void *key, size_t klen,
			bool (*cb)(void *arg, const void *key, size_t klen, const void *val,
				   size_t vlen),
			void *arg, struct err *e)
{
	MDB_val k = { klen, (void *)(uintptr_t)key }, v;
	MDB_cursor *c;
	int rc = mdb_cursor_open(kv->read, kv->dbi, &c);

	if (rc)
		return lmdb_err(kv, rc, "walk", e);
	rc = mdb_cursor_get(c, &k, &v, klen ? MDB_SET_RANGE : MDB_FIRST);
	while (!rc && cb(arg, k.mv_data, k.mv_size, v.mv_data, v.mv_size))
		rc = mdb_cursor_get(c, &k, &v, MDB_NEXT);
	mdb_cursor_close(c);
	return rc && rc != MDB_NOTFOUND ? lmdb_err(kv, rc, "walk", e) : 0;
}

static int walk_committed(struct kv *kv,
			  bool (*cb)(void *arg, const void *key, size_t klen, const void *val,
				     size_t vlen),
			  void *arg, struct err *e)
{
	MDB_val k = { 0, NULL }, v;
	MDB_txn *txn;
	MDB_cursor *c;
	int rc = mdb_txn_begin(kv->env, NULL, MDB_RDONLY, &txn);

	if (rc)
		return lmdb_err(kv, rc, "walk", e);
	rc = mdb_cursor_open(txn, kv->dbi, &c);
	if (!rc) {
		rc = mdb_cursor_get(c, &k, &v, MDB_FIRST);
		while (!rc && cb(arg, k.mv_data, k.mv_size, v.mv_data, v.mv_size))
			rc = mdb_cursor_get(c, &k, &v, MDB_NEXT);
		mdb_cursor_close(c);
	}
	mdb_txn_abort(txn);
	return rc && rc != MDB_NOTFOUND ? lmdb_err(kv, rc, "walk", e) : 0;
}

static int kv_walk_all(struct kv *kv,
		       bool (*cb)(void *arg, const void *key, size_t klen, const void *val,
				  size_t vlen),
		       void *arg, struct err *e)
{
	int rv;

	pthread_mutex_lock(&kv->map_lock);
	rv = walk_committed(kv, cb, arg, e);
	pthread_mutex_unlock(&kv->map_lock);
	return rv;
}

static int kv_begin(struct kv *kv, struct err *e)
{
	int rc = mdb_txn_begin(kv->env, NULL, 0, &kv->write);

	return rc ? lmdb_err(kv, rc, "begin", e) : 0;
}

static int kv_put_row(struct kv *kv, const void *key, size_t klen, const void *val, size_t vlen,
		      struct err *e)
{
	MDB_val k = { klen, (void *)(uintptr_t)key };
	MDB_val v = { vlen, (void *)(uintptr_t)val };
	int rc = mdb_put(kv->write, kv->dbi, &k, &v, 0);

	return rc ? lmdb_err(kv, rc, "put", e) : 0;
}

static int kv_del_row(struct kv *kv, const void *key, size_t klen, struct err *e)
{
	MDB_val k = { klen, (void *)(uintptr_t)key };
	int rc = mdb_del(kv->write, kv->dbi, &k, NULL);

	return rc && rc != MDB_NOTFOUND ? lmdb_err(kv, rc, "del", e) : 0;
}

static int kv_commit(struct kv *kv, struct err *e)
{
	int rc = mdb_txn_commit(kv->write);

	kv->write = NULL;
	return rc ? lmdb_err(kv, rc, "commit", e) : 0;
}

static void kv_abort(struct kv *kv)
{
	if (kv->write)
		mdb_txn_abort(kv->write);
	kv->write = NULL;
}

static void kv_renew(struct kv *kv)
{
	mdb_txn_reset(kv->read);
	grow_map(kv);
	if (mdb_txn_renew(kv->read))
		abort(); /* Fails only if the API is misused. */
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
