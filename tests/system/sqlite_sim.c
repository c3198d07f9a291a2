/* See sqlite_sim.h. */
#include "tests/system/sqlite_sim.h"
#include "base/alloc.h"
#include "base/buf.h"
#include "base/list.h"
#include "base/minmax.h"
#include "base/rand.h"

#include <sqlite3.h>
#include <stdlib.h>
#include <string.h>

#define SECTOR_SIZE 512
#define SHM_REGIONS_MAX 16

enum { FILE_DATABASE, FILE_LOG, FILE_JOURNAL, FILES };
static const char *const suffixes[FILES] = { "", "-wal", "-journal" };

struct file {
	struct buf cached, durable;
	struct buf unsynced; /* a sequence of struct change, each followed by its bytes */
};

struct change {
	size_t offset, size; /* size 0 truncates the file at `offset` */
};

struct sqlite_sim {
	struct list link;
	char *path;
	struct rand rand;
	struct file live[FILES], image[FILES];
	void *shm[SHM_REGIONS_MAX];
	uint64_t countdown;
	bool power_failure, crashed, full;
	void (*on_crash)(void *arg);
	void *arg;
};

struct handle {
	sqlite3_file base; /* must be first */
	struct sqlite_sim *disk;
	struct file *file;
};

static struct list disks = { &disks, &disks };

/* ---- Durability -------------------------------------------------------------------------- */

static void apply_change(struct buf *b, struct change c, const void *data)
{
	size_t end = c.offset + c.size, growth = end > b->len ? end - b->len : 0;

	if (growth)
		memset(buf_extend(b, growth), 0, growth);
	if (c.size)
		memcpy(b->data + c.offset, data, c.size);
	else
		b->len = end;
}

/* Applies the unsynced changes to `b`: all of them, or with `loss` a random selection. */
static void replay_changes(const struct file *f, struct buf *b, struct rand *loss)
{
	unsigned keep_permille = loss ? (unsigned)rand_below(loss, 3) * 480 : 1000;
	struct change c, part;

	for (size_t at = 0; at < f->unsynced.len; at += sizeof c + c.size) {
		memcpy(&c, f->unsynced.data + at, sizeof c);
		part = c;
		if (loss && !rand_permille(loss, keep_permille))
			continue;
		if (loss && c.size > SECTOR_SIZE && rand_permille(loss, 20))
			part.size = SECTOR_SIZE * (1 + rand_below(loss, c.size / SECTOR_SIZE));
		apply_change(b, part, f->unsynced.data + at + sizeof c);
	}
}

static void clear_file(struct file *f)
{
	buf_release(&f->cached);
	buf_release(&f->durable);
	buf_release(&f->unsynced);
	memset(f, 0, sizeof *f);
}

void sqlite_sim_crash(struct sqlite_sim *disk, bool power_failure)
{
	if (disk->crashed)
		return;
	for (unsigned i = 0; i < FILES; i++) {
		const struct file *from = &disk->live[i];
		struct file *to = &disk->image[i];

		buf_put(&to->durable, from->durable.data, from->durable.len);
		if (power_failure)
			replay_changes(from, &to->durable, &disk->rand);
		else
			buf_put(&to->unsynced, from->unsynced.data, from->unsynced.len);
		buf_put(&to->cached, to->durable.data, to->durable.len);
		replay_changes(to, &to->cached, NULL);
	}
	disk->crashed = true;
	disk->countdown = 0;
	disk->on_crash(disk->arg);
}

void sqlite_sim_crash_at(struct sqlite_sim *disk, uint64_t n, bool power_failure)
{
	disk->countdown = n;
	disk->power_failure = power_failure;
}

void sqlite_sim_restart(struct sqlite_sim *disk)
{
	for (unsigned i = 0; disk->crashed && i < FILES; i++) {
		clear_file(&disk->live[i]);
		disk->live[i] = disk->image[i];
		memset(&disk->image[i], 0, sizeof disk->image[i]);
	}
	disk->crashed = false;
}

void sqlite_sim_set_full(struct sqlite_sim *disk, bool full)
{
	disk->full = full;
}

static void count_operation(struct sqlite_sim *disk)
{
	if (disk->countdown && !--disk->countdown)
		sqlite_sim_crash(disk, disk->power_failure);
}

/* ---- Files ------------------------------------------------------------------------------- */

static struct handle *handle_of(sqlite3_file *f)
{
	return container_of(f, struct handle, base);
}

static int change_file(struct handle *h, struct change c, const void *data)
{
	if (h->disk->full && c.offset + c.size > h->file->cached.len)
		return SQLITE_FULL;
	count_operation(h->disk);
	apply_change(&h->file->cached, c, data);
	buf_put(&h->file->unsynced, &c, sizeof c);
	buf_put(&h->file->unsynced, data, c.size);
	return SQLITE_OK;
}

static int file_write(sqlite3_file *f, const void *p, int n, sqlite3_int64 offset)
{
	return change_file(handle_of(f), (struct change){ (size_t)offset, (size_t)n }, p);
}

static int file_truncate(sqlite3_file *f, sqlite3_int64 size)
{
	return change_file(handle_of(f), (struct change){ (size_t)size, 0 }, NULL);
}

static int file_sync(sqlite3_file *f, int flags)
{
	struct file *file = handle_of(f)->file;

	(void)flags;
	count_operation(handle_of(f)->disk);
	replay_changes(file, &file->durable, NULL);
	buf_clear(&file->unsynced);
	return SQLITE_OK;
}

static int file_read(sqlite3_file *f, void *p, int n, sqlite3_int64 offset)
{
	const struct buf *b = &handle_of(f)->file->cached;
	size_t got = (size_t)offset < b->len ? min_u64(b->len - (size_t)offset, (size_t)n) : 0;

	if (got)
		memcpy(p, b->data + offset, got);
	memset((char *)p + got, 0, (size_t)n - got);
	return got == (size_t)n ? SQLITE_OK : SQLITE_IOERR_SHORT_READ;
}

static int file_size(sqlite3_file *f, sqlite3_int64 *size)
{
	*size = (sqlite3_int64)handle_of(f)->file->cached.len;
	return SQLITE_OK;
}

static int file_close(sqlite3_file *f)
{
	(void)f;
	return SQLITE_OK;
}

static int file_change_lock(sqlite3_file *f, int level)
{
	(void)f;
	(void)level;
	return SQLITE_OK;
}

static int file_is_reserved(sqlite3_file *f, int *reserved)
{
	(void)f;
	*reserved = 0;
	return SQLITE_OK;
}

static int file_control(sqlite3_file *f, int op, void *arg)
{
	(void)f;
	(void)op;
	(void)arg;
	return SQLITE_NOTFOUND;
}

static int file_characteristics(sqlite3_file *f)
{
	(void)f;
	return SQLITE_IOCAP_POWERSAFE_OVERWRITE; /* as in SQLite's Unix implementation */
}

static int shm_map(sqlite3_file *f, int region, int size, int extend, void volatile **out)
{
	void **shm = handle_of(f)->disk->shm;

	AN(region < SHM_REGIONS_MAX);
	if (!shm[region] && extend)
		shm[region] = xcalloc(1, (size_t)size);
	*out = shm[region];
	return SQLITE_OK;
}

static int shm_lock(sqlite3_file *f, int offset, int n, int flags)
{
	(void)f;
	(void)offset;
	(void)n;
	(void)flags;
	return SQLITE_OK;
}

static void shm_barrier(sqlite3_file *f)
{
	(void)f;
}

static int shm_unmap(sqlite3_file *f, int delete)
{
	void **shm = handle_of(f)->disk->shm;

	(void)delete;
	for (unsigned i = 0; i < SHM_REGIONS_MAX; i++) {
		free(shm[i]);
		shm[i] = NULL;
	}
	return SQLITE_OK;
}

static const sqlite3_io_methods file_methods = {
	.iVersion = 2,
	.xClose = file_close,
	.xRead = file_read,
	.xWrite = file_write,
	.xTruncate = file_truncate,
	.xSync = file_sync,
	.xFileSize = file_size,
	.xLock = file_change_lock,
	.xUnlock = file_change_lock,
	.xCheckReservedLock = file_is_reserved,
	.xFileControl = file_control,
	.xDeviceCharacteristics = file_characteristics,
	.xShmMap = shm_map,
	.xShmLock = shm_lock,
	.xShmBarrier = shm_barrier,
	.xShmUnmap = shm_unmap,
};

/* ---- The file system --------------------------------------------------------------------- */

static struct handle find_file(const char *path)
{
	LIST_FOREACH(it, &disks) {
		struct sqlite_sim *disk = container_of(it, struct sqlite_sim, link);
		size_t n = strlen(disk->path);

		for (unsigned i = 0; i < FILES && !strncmp(path, disk->path, n); i++)
			if (!strcmp(path + n, suffixes[i]))
				return (struct handle){ { &file_methods }, disk, &disk->live[i] };
	}
	WRONG("the file is on no simulated disk");
}

static int vfs_open(sqlite3_vfs *vfs, const char *path, sqlite3_file *f, int flags, int *out_flags)
{
	(void)vfs;
	*handle_of(f) = find_file(path);
	if (out_flags)
		*out_flags = flags;
	return SQLITE_OK;
}

static int vfs_delete(sqlite3_vfs *vfs, const char *path, int sync_directory)
{
	(void)vfs;
	(void)sync_directory;
	clear_file(find_file(path).file);
	return SQLITE_OK;
}

static int vfs_access(sqlite3_vfs *vfs, const char *path, int flags, int *result)
{
	(void)vfs;
	*result = flags != SQLITE_ACCESS_EXISTS || find_file(path).file->cached.len;
	return SQLITE_OK;
}

/* SQLite seeds its generator with this. The salts of the log then are the same in every run. */
static int vfs_randomness(sqlite3_vfs *vfs, int n, char *out)
{
	(void)vfs;
	memset(out, 0, (size_t)n);
	return n;
}

static void register_file_system(void)
{
	static sqlite3_vfs vfs;

	if (vfs.zName)
		return;
	vfs = *sqlite3_vfs_find(NULL);
	vfs.zName = "simulated";
	vfs.szOsFile = sizeof(struct handle);
	vfs.xOpen = vfs_open;
	vfs.xDelete = vfs_delete;
	vfs.xAccess = vfs_access;
	vfs.xRandomness = vfs_randomness;
	AZ(sqlite3_vfs_register(&vfs, 1));
}

struct sqlite_sim *sqlite_sim_new(const char *path, uint64_t seed, void (*crashed)(void *arg),
				  void *arg)
{
	struct sqlite_sim *disk = xcalloc(1, sizeof *disk);

	register_file_system();
	disk->path = xstrdup(path);
	rand_seeded(&disk->rand, seed);
	disk->on_crash = crashed;
	disk->arg = arg;
	list_append(&disks, &disk->link);
	return disk;
}
