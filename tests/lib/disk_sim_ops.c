/* Implements the struct disk operations for the simulated disk. See disk_sim.h. */
#include "tests/lib/disk_sim_impl.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

static struct process *process_of(struct disk *d)
{
	return (struct process *)(void *)d;
}

/* Returns true if the process was killed or lost power. Its writes then have no effect. */
static bool is_dead(const struct process *p)
{
	return p->gone || p->ds->frozen;
}

/* Counts a mutating operation and triggers any fault that is due. Returns 0 to perform the
 * operation, 1 to skip it silently, or an injected error. */
static int begin_mutation(struct process *p, const char *path, struct err *e)
{
	struct disk_sim *ds = p->ds;

	if (is_dead(p))
		return 1;
	ds->ops_done++;
	if (ds->crash_at && !--ds->crash_at) {
		writes_at_crash(ds, p);
		ds->frozen = true;
		ds->crash_fn(ds->crash_arg);
		return 1;
	}
	if (ds->fail_at && !--ds->fail_at)
		return err_set(e, ds->fail_code, "%s: injected", path);
	return 0;
}

static int begin_read(struct disk_sim *ds, const char *path, struct err *e)
{
	if (!ds->read_fail_at || strncmp(path, ds->read_fail_below, strlen(ds->read_fail_below)) ||
	    --ds->read_fail_at)
		return 0;
	return err_errno(e, EIO, "read %s (injected)", path);
}

int disk_sim_read(struct disk_file *f, struct err *e)
{
	return begin_read(f->process->ds, f->path, e);
}

int disk_sim_step(struct disk_file *f, struct err *e)
{
	return begin_mutation(f->process, f->path, e);
}

struct disk_sim_extra **disk_sim_extra(struct disk_file *f)
{
	return &f->inode->extra;
}

/* ---- files ------------------------------------------------------------------------ */

static bool dir_exists(struct disk_sim *ds, const char *path, size_t len)
{
	char *dir;
	struct name *n;

	if (!len)
		return true;
	dir = xstrdup(path);
	dir[len] = 0;
	n = names_find(&ds->now, dir);
	free(dir);
	return n && !n->inode;
}

static int ds_open(struct disk *d, const char *path, int flags, struct disk_file **out,
		   struct err *e)
{
	struct process *p = process_of(d);
	struct disk_sim *ds = p->ds;
	struct name *n = names_find(&ds->now, path);
	struct inode *i = n ? n->inode : NULL;
	struct disk_file *f;
	int rv;

	if (n && !i)
		return err_errno(e, EISDIR, "open %s", path);
	if (n && (flags & DISK_EXCL))
		return err_errno(e, EEXIST, "open %s", path);
	if (!n) {
		if (!(flags & DISK_CREATE) || !dir_exists(ds, path, dir_len(path)))
			return err_errno(e, ENOENT, "open %s", path);
		rv = begin_mutation(p, path, e);
		if (rv < 0)
			return rv;
		i = inode_new();
		if (!rv)
			names_change(ds, CREATE, path, NULL, i);
	} else {
		rv = begin_read(ds, path, e);
		if (rv)
			return rv;
	}
	f = xcalloc(1, sizeof *f);
	f->process = p;
	f->inode = i;
	f->path = xstrdup(path);
	f->writable = flags & DISK_WRITE;
	i->refs++;
	*out = f;
	return 0;
}

static void ds_close(struct disk_file *f)
{
	if (!f)
		return;
	inode_put(f->process->ds, f->inode);
	free(f->path);
	free(f);
}

static int ds_size(struct disk_file *f, uint64_t *size, struct err *e)
{
	int rv = disk_sim_read(f, e);

	*size = rv ? 0 : f->inode->size;
	return rv;
}

static int ds_pread(struct disk_file *f, void *p, size_t n, uint64_t off, size_t *n_read,
		    struct err *e)
{
	uint64_t size = f->inode->size;
	int rv = disk_sim_read(f, e);

	*n_read = 0;
	if (rv)
		return rv;
	*n_read = off >= size ? 0 : n < size - off ? n : (size_t)(size - off);
	inode_read(f->inode, off, p, *n_read);
	return 0;
}

static int ds_try_pread(struct disk_file *f, void *p, size_t n, uint64_t off, size_t *n_read,
			struct err *e)
{
	struct disk_sim *ds = f->process->ds;

	if (ds->cfg.cold_permille && rand_permille(&ds->rand, ds->cfg.cold_permille))
		return ERR_AGAIN;
	return ds_pread(f, p, n, off, n_read, e);
}

static size_t iov_bytes(const struct iovec *iov, int iovcnt)
{
	size_t n = 0;
	int k;

	for (k = 0; k < iovcnt; k++)
		n += iov[k].iov_len;
	return n;
}

/* Writes to the page cache, extending the file if necessary. */
static int write_all(struct disk_file *f, const struct iovec *iov, int iovcnt, uint64_t off,
		     struct err *e)
{
	struct disk_sim *ds = f->process->ds;
	uint64_t end = off + iov_bytes(iov, iovcnt);
	int k;

	AN(f->writable);
	f->inode->last_off = off;
	f->inode->last_end = end;
	if (end > f->inode->size) {
		if (ds->used_bytes + (end - f->inode->size) > ds->cfg.total_bytes)
			return err_errno(e, ENOSPC, "write %s", f->path);
		inode_resize(ds, f->inode, end);
	}
	for (k = 0; k < iovcnt; k++) {
		inode_write(f->inode, off, iov[k].iov_base, iov[k].iov_len);
		off += iov[k].iov_len;
	}
	return 0;
}

static int ds_pwritev(struct disk_file *f, const struct iovec *iov, int iovcnt, uint64_t off,
		      struct err *e)
{
	int rv = begin_mutation(f->process, f->path, e);

	if (rv)
		return rv < 0 ? rv : 0;
	f->process->ds->stats.writes++;
	return write_all(f, iov, iovcnt, off, e);
}

static int ds_fdatasync(struct disk_file *f, struct err *e)
{
	int rv = begin_mutation(f->process, f->path, e);

	if (rv)
		return rv < 0 ? rv : 0;
	f->process->ds->stats.syncs++;
	inode_sync(f->inode);
	return 0;
}

static int ds_truncate(struct disk_file *f, uint64_t size, struct err *e)
{
	int rv = begin_mutation(f->process, f->path, e);

	AN(f->writable);
	if (!rv)
		inode_resize(f->process->ds, f->inode, size);
	return rv < 0 ? rv : 0;
}

/* ---- directories ------------------------------------------------------------------------- */

static int ds_list(struct disk *d, const char *dir,
		   void (*cb)(void *arg, const char *name, bool is_dir), void *arg, struct err *e)
{
	struct disk_sim *ds = process_of(d)->ds;
	size_t len = strcmp(dir, ".") ? strlen(dir) : 0, k, n = 0;
	char **names;
	bool *dirs;

	if (!dir_exists(ds, dir, len))
		return err_errno(e, ENOENT, "list %s", dir);
	names = xcalloc(ds->now.n + 1, sizeof *names);
	dirs = xcalloc(ds->now.n + 1, sizeof *dirs);
	for (k = 0; k < ds->now.n; k++) {
		const char *path = ds->now.v[k].path;

		if (dir_len(path) != len || memcmp(path, dir, len) || strlen(path) == len)
			continue;
		names[n] = xstrdup(path + (len ? len + 1 : 0));
		dirs[n++] = !ds->now.v[k].inode;
	}
	/* Iterate over a copy, because the callback may modify the directory. */
	for (k = 0; k < n; k++) {
		cb(arg, names[k], dirs[k]);
		free(names[k]);
	}
	free(names);
	free(dirs);
	return 0;
}

/* The new directory is durable immediately, as with disk_uv. */
static int ds_mkdir(struct disk *d, const char *dir, struct err *e)
{
	struct process *p = process_of(d);
	struct name *n = names_find(&p->ds->now, dir);
	int rv;

	if (n)
		return n->inode ? err_errno(e, EEXIST, "create directory %s", dir) : 0;
	if (!dir_exists(p->ds, dir, dir_len(dir)))
		return err_errno(e, ENOENT, "create directory %s", dir);
	rv = begin_mutation(p, dir, e);
	if (rv)
		return rv < 0 ? rv : 0;
	names_set(p->ds, &p->ds->now, dir, NULL);
	names_set(p->ds, &p->ds->durable, dir, NULL);
	return 0;
}

static int ds_unlink(struct disk *d, const char *path, struct err *e)
{
	struct process *p = process_of(d);
	struct name *n = names_find(&p->ds->now, path);
	int rv;

	if (!n || !n->inode)
		return is_dead(p) ? 0 : err_errno(e, ENOENT, "remove %s", path);
	rv = begin_mutation(p, path, e);
	if (!rv)
		names_change(p->ds, UNLINK, path, NULL, n->inode);
	return rv < 0 ? rv : 0;
}

static int ds_rename(struct disk *d, const char *from, const char *to, struct err *e)
{
	struct process *p = process_of(d);
	struct name *n = names_find(&p->ds->now, from);
	int rv;

	if (!n || !n->inode || !dir_exists(p->ds, to, dir_len(to)))
		return is_dead(p) ? 0 : err_errno(e, ENOENT, "rename %s to %s", from, to);
	rv = begin_mutation(p, from, e);
	if (!rv && strcmp(from, to))
		names_change(p->ds, RENAME, from, to, n->inode);
	return rv < 0 ? rv : 0;
}

static int ds_fsync_dir(struct disk *d, const char *dir, struct err *e)
{
	struct process *p = process_of(d);
	int rv;

	if (!dir_exists(p->ds, dir, strcmp(dir, ".") ? strlen(dir) : 0))
		return is_dead(p) ? 0 : err_errno(e, ENOENT, "fsync directory %s", dir);
	rv = begin_mutation(p, dir, e);
	if (!rv)
		names_sync(p->ds, dir);
	return rv < 0 ? rv : 0;
}

static int ds_lock(struct disk *d, const char *path, struct err *e)
{
	struct process *p = process_of(d);

	(void)path;
	if (p->locked)
		return err_set(e, ERR_LOCKED, "in use by this process");
	p->locked = true;
	return 0;
}

static int ds_space(struct disk *d, uint64_t *free_bytes, uint64_t *total_bytes, struct err *e)
{
	struct disk_sim *ds = process_of(d)->ds;

	(void)e;
	*total_bytes = ds->cfg.total_bytes;
	*free_bytes = ds->used_bytes < ds->cfg.total_bytes ? ds->cfg.total_bytes - ds->used_bytes :
							     0;
	return 0;
}

/* ---- asynchronous operations ------------------------------------------------------------- */

static void queue_push(struct queue *q, struct job *j)
{
	if (!q->head)
		q->tail = &q->head;
	*q->tail = j;
	q->tail = &j->next;
}

static void queue_pop(struct queue *q, struct job *j)
{
	AN(q->head == j);
	q->head = j->next;
	free(j);
}

static void on_written(void *arg)
{
	struct job *j = arg;
	struct process *p = j->process;
	struct disk_write *w = j->write;
	struct err e = { 0 };
	int rv;

	if (is_dead(p)) {
		free(j);
		return;
	}
	rv = begin_mutation(p, w->file->path, &e);
	if (rv > 0) { /* power failed during this write */
		free(j);
		return;
	}
	queue_pop(&p->writes, j);
	if (!rv) {
		p->ds->stats.writes++;
		rv = write_all(w->file, w->iov, w->iovcnt, w->offset, &e);
	}
	if (!rv) {
		p->ds->stats.syncs++;
		inode_sync(w->file->inode);
	}
	w->cb(w, rv, &e);
}

/* Jobs complete in FIFO order, so a slow job delays the following ones. */
static void schedule(struct process *p, struct queue *q, struct job *j, uint64_t us,
		     void (*fn)(void *))
{
	uint64_t now = p->ds->sim->now_us;
	uint64_t at = (q->busy_until_us > now ? q->busy_until_us : now) + us;

	q->busy_until_us = at;
	sim_after(p->ds->sim, p->ds->node, at - now, fn, j);
}

static uint64_t rand_between(struct rand *r, uint64_t lo, uint64_t hi)
{
	return lo + (hi > lo ? rand_below(r, hi - lo + 1) : 0);
}

static uint64_t time_until(const struct disk_sim *ds, uint64_t at_us)
{
	return at_us > ds->sim->now_us ? at_us - ds->sim->now_us : 0;
}

static void ds_write_sync(struct disk *d, struct disk_write *w)
{
	struct process *p = process_of(d);
	struct disk_sim *ds = p->ds;
	uint64_t us = rand_between(&ds->rand, ds->cfg.write_min_us, ds->cfg.write_max_us) +
		      ds->stall_us + time_until(ds, ds->writes_resume_us);
	struct job *j;

	if (p->gone)
		return;
	if (rand_permille(&ds->rand, ds->cfg.slow_permille))
		us += rand_below(&ds->rand, ds->cfg.slow_us + 1);
	j = xcalloc(1, sizeof *j);
	j->process = p;
	j->write = w;
	w->io_us = us;
	queue_push(&p->writes, j);
	schedule(p, &p->writes, j, us, on_written);
}

void writes_at_crash(struct disk_sim *ds, struct process *p)
{
	struct job *j;

	for (j = p->writes.head; j; j = j->next) {
		bool done = !rand_below(&ds->rand, 4);
		struct disk_file *f = j->write->file;

		if (write_all(f, j->write->iov, j->write->iovcnt, j->write->offset, NULL))
			break;
		if (!done)
			break;
		inode_sync(f->inode); /* the write completed, but its callback never ran */
	}
	p->writes.head = NULL;
}

static void schedule_work(struct process *p, struct job *j);

static void on_work(void *arg)
{
	struct job *j = arg;
	struct process *p = j->process;
	struct disk_work *w = j->work;

	if (p->gone) {
		free(j);
		return;
	}
	if (p->ds->frozen) {
		queue_pop(&p->works, j);
		return;
	}
	if (!j->ran) {
		j->ran = true;
		w->run(w);
		schedule_work(p, j);
		return;
	}
	queue_pop(&p->works, j);
	if (p->works.head)
		schedule_work(p, p->works.head);
	w->done(w);
}

static void schedule_work(struct process *p, struct job *j)
{
	struct disk_sim *ds = p->ds;

	j->armed = true;
	sim_after(ds->sim, ds->node,
		  rand_between(&ds->rand, ds->cfg.work_min_us, ds->cfg.work_max_us) +
			  time_until(ds, ds->work_resume_us),
		  on_work, j);
}

static void ds_work(struct disk *d, struct disk_work *w)
{
	struct process *p = process_of(d);
	struct job *j;
	bool first = !p->works.head;

	if (p->gone)
		return;
	j = xcalloc(1, sizeof *j);
	j->process = p;
	j->work = w;
	queue_push(&p->works, j);
	if (first)
		schedule_work(p, j);
}

static void on_loaded(void *arg)
{
	struct job *j = arg;

	if (!is_dead(j->process))
		j->work->done(j->work);
	free(j);
}

static void ds_after_loads(struct disk *d, struct disk_work *w)
{
	struct disk_sim *ds = process_of(d)->ds;
	struct job *j = xmalloc(sizeof *j);

	*j = (struct job){ .process = process_of(d), .work = w };
	sim_after(ds->sim, ds->node,
		  rand_between(&ds->rand, ds->cfg.write_min_us, ds->cfg.write_max_us) +
			  ds->read_stall_us,
		  on_loaded, j);
}

const struct disk_ops disk_sim_ops = {
	.open = ds_open,
	.close = ds_close,
	.size = ds_size,
	.pread = ds_pread,
	.try_pread = ds_try_pread,
	.pwritev = ds_pwritev,
	.fdatasync = ds_fdatasync,
	.truncate = ds_truncate,
	.list = ds_list,
	.mkdir = ds_mkdir,
	.unlink = ds_unlink,
	.rename = ds_rename,
	.fsync_dir = ds_fsync_dir,
	.lock = ds_lock,
	.space = ds_space,
	.write_sync = ds_write_sync,
	.work = ds_work,
	.after_loads = ds_after_loads,
	.probe_read = ds_after_loads,
};
