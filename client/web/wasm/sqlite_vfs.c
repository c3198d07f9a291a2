/* SQLite's file system interface on WASI (https://sqlite.org/vfs.html). It takes no locks, and
 * uses only calls that a browser's origin private file system can provide. */
#include <errno.h>
#include <fcntl.h>
#include <sqlite3.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define UNIX_EPOCH_JULIAN_DAY 2440587.5

struct wasi_file {
	sqlite3_file base; /* must be first */
	int fd;
};

static int fd_of(sqlite3_file *f)
{
	return ((struct wasi_file *)f)->fd;
}

static int file_close(sqlite3_file *f)
{
	return close(fd_of(f)) ? SQLITE_IOERR_CLOSE : SQLITE_OK;
}

static int file_read(sqlite3_file *f, void *p, int n, sqlite3_int64 offset)
{
	ssize_t got = pread(fd_of(f), p, (size_t)n, offset);

	if (got < 0)
		return SQLITE_IOERR_READ;
	memset((char *)p + got, 0, (size_t)(n - got));
	return got == n ? SQLITE_OK : SQLITE_IOERR_SHORT_READ;
}

static int file_write(sqlite3_file *f, const void *p, int n, sqlite3_int64 offset)
{
	ssize_t written = pwrite(fd_of(f), p, (size_t)n, offset);

	return written == n ? SQLITE_OK : written < 0 ? SQLITE_IOERR_WRITE : SQLITE_FULL;
}

static int file_truncate(sqlite3_file *f, sqlite3_int64 size)
{
	return ftruncate(fd_of(f), size) ? SQLITE_IOERR_TRUNCATE : SQLITE_OK;
}

static int file_sync(sqlite3_file *f, int flags)
{
	(void)flags;
	return fsync(fd_of(f)) ? SQLITE_IOERR_FSYNC : SQLITE_OK;
}

static int file_size(sqlite3_file *f, sqlite3_int64 *size)
{
	struct stat st;

	if (fstat(fd_of(f), &st))
		return SQLITE_IOERR_FSTAT;
	*size = st.st_size;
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

static const sqlite3_io_methods file_methods = {
	.iVersion = 1,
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
};

static int vfs_open(sqlite3_vfs *vfs, const char *path, sqlite3_file *f, int flags, int *out_flags)
{
	int mode = (flags & SQLITE_OPEN_READWRITE ? O_RDWR : O_RDONLY) |
		   (flags & SQLITE_OPEN_CREATE ? O_CREAT : 0);
	int fd = path ? open(path, mode, 0600) : -1; /* temporary data stays in memory */

	(void)vfs;
	*(struct wasi_file *)f = (struct wasi_file){ { fd < 0 ? NULL : &file_methods }, fd };
	if (out_flags)
		*out_flags = flags;
	return fd < 0 ? SQLITE_CANTOPEN : SQLITE_OK;
}

static int vfs_delete(sqlite3_vfs *vfs, const char *path, int sync_directory)
{
	(void)vfs;
	(void)sync_directory;
	return unlink(path) && errno != ENOENT ? SQLITE_IOERR_DELETE : SQLITE_OK;
}

static int vfs_access(sqlite3_vfs *vfs, const char *path, int flags, int *result)
{
	struct stat st;

	(void)vfs;
	*result = stat(path, &st) == 0 && (flags != SQLITE_ACCESS_EXISTS || st.st_size > 0);
	return SQLITE_OK;
}

static int vfs_full_path(sqlite3_vfs *vfs, const char *path, int size, char *out)
{
	(void)vfs;
	return snprintf(out, (size_t)size, "%s", path) < size ? SQLITE_OK : SQLITE_CANTOPEN;
}

static int vfs_randomness(sqlite3_vfs *vfs, int n, char *out)
{
	(void)vfs;
	return getentropy(out, (size_t)n) ? 0 : n; /* style: random, platform */
}

/* There is no other connection to wait for. */
static int vfs_sleep(sqlite3_vfs *vfs, int us)
{
	(void)vfs;
	return us;
}

static int vfs_current_time(sqlite3_vfs *vfs, double *julian_day)
{
	time_t now = time(NULL); /* style: clock, platform */

	(void)vfs;
	*julian_day = UNIX_EPOCH_JULIAN_DAY + (double)now / 86400;
	return SQLITE_OK;
}

int sqlite3_os_init(void)
{
	static sqlite3_vfs vfs = {
		.iVersion = 1,
		.szOsFile = sizeof(struct wasi_file),
		.mxPathname = 512,
		.zName = "wasi",
		.xOpen = vfs_open,
		.xDelete = vfs_delete,
		.xAccess = vfs_access,
		.xFullPathname = vfs_full_path,
		.xRandomness = vfs_randomness,
		.xSleep = vfs_sleep,
		.xCurrentTime = vfs_current_time,
	};

	return sqlite3_vfs_register(&vfs, 1);
}

int sqlite3_os_end(void)
{
	return SQLITE_OK;
}
