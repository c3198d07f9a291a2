/* An LD_PRELOAD library that injects disk and clock faults into quipud and quipuctl.
 *
 * QUIPU_SHIM names a one-page file that holds struct control in native byte order. The test
 * harness maps the same file and changes the fields while the node runs. Without the file, or
 * with all fields 0, calls pass through unchanged. QUIPU_STORE names a directory on the media
 * store's file system, whose failures are controlled separately by fail_store.
 */
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

struct control {
	_Atomic uint32_t no_sync;	 /* 1: syncs return success without syncing */
	_Atomic uint32_t sync_delay_ms;	 /* delay before each sync */
	_Atomic uint32_t fail_sync;	 /* n > 0: the nth sync from now fails with EIO */
	_Atomic uint32_t fail_write;	 /* the same for writes to regular files */
	_Atomic int64_t clock_ms;	 /* offset added to the wall clock */
	_Atomic uint64_t syncs;		 /* output: number of sync calls */
	_Atomic uint64_t failed;	 /* output: number of injected failures */
	_Atomic uint32_t fail_store;	 /* countdown for writes and syncs on the media store */
	_Atomic uint32_t manual_ms;	 /* n > 0: the monotonic clock stays at stopped_ms + n */
	_Atomic uint64_t stopped_ms;	 /* output: the monotonic time when it was stopped */
	_Atomic uint64_t closed_polls;	 /* output: epoll_ctl() calls with a closed descriptor */
	_Atomic uint32_t write_delay_ms; /* delay before each pwrite() and pwritev() */
	_Atomic uint32_t read_delay_ms;	 /* delay before each pread() */
	_Atomic uint32_t unlisted_from;	 /* n > 0: see is_unlisted() */
};

static struct control no_faults;
static struct control *control = &no_faults;
static dev_t store_dev;

static void *real_function(const char *name)
{
	void *f = dlsym(RTLD_NEXT, name);

	if (!f)
		abort();
	return f;
}

__attribute__((constructor)) static void attach(void)
{
	const char *path = getenv("QUIPU_SHIM"), *dir = getenv("QUIPU_STORE");
	int fd = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
	struct stat st;
	void *p;

	if (dir && !stat(dir, &st))
		store_dev = st.st_dev;
	if (fd < 0)
		return;
	p = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
	close(fd);
	if (p != MAP_FAILED)
		control = p;
}

/* Decrements a countdown. Returns 1 and sets errno if the current call must fail. */
static int countdown_expired(_Atomic uint32_t *n)
{
	uint32_t was = atomic_load(n);

	while (was)
		if (atomic_compare_exchange_weak(n, &was, was - 1))
			break;
	if (was != 1)
		return 0;
	atomic_fetch_add(&control->failed, 1);
	errno = EIO;
	return 1;
}

static int is_on_store(int fd)
{
	struct stat st;

	return store_dev && !fstat(fd, &st) && st.st_dev == store_dev;
}

static int write_fails(int fd)
{
	struct stat st;

	if (!atomic_load(&control->fail_write) && !atomic_load(&control->fail_store))
		return 0;
	if (fstat(fd, &st) || !S_ISREG(st.st_mode))
		return 0;
	return countdown_expired(store_dev && st.st_dev == store_dev ? &control->fail_store :
								       &control->fail_write);
}

static void delay(uint32_t ms)
{
	struct timespec t = { ms / 1000, ms % 1000 * 1000000l };

	if (ms)
		nanosleep(&t, NULL); /* style: sleep, simulates a slow disk */
}

/* ---- syncs ------------------------------------------------------------------------ */

enum sync { PROCEED, SKIP, FAIL };

static enum sync before_sync(int fd)
{
	atomic_fetch_add(&control->syncs, 1);
	delay(control->sync_delay_ms);
	if (countdown_expired(is_on_store(fd) ? &control->fail_store : &control->fail_sync))
		return FAIL;
	return atomic_load(&control->no_sync) ? SKIP : PROCEED;
}

#define SYNC(fd, call)             \
	switch (before_sync(fd)) { \
	case FAIL:                 \
		return -1;         \
	case SKIP:                 \
		return 0;          \
	default:                   \
		return (call);     \
	}

int fdatasync(int fd)
{
	int (*f)(int) = real_function("fdatasync");

	SYNC(fd, f(fd))
}

int fsync(int fd)
{
	int (*f)(int) = real_function("fsync");

	SYNC(fd, f(fd))
}

int msync(void *p, size_t n, int flags)
{
	int (*f)(void *, size_t, int) = real_function("msync");

	SYNC(-1, f(p, n, flags))
}

int syncfs(int fd)
{
	int (*f)(int) = real_function("syncfs");

	SYNC(fd, f(fd))
}

/* no_sync also strips O_SYNC and O_DSYNC, because LMDB writes its meta pages with O_DSYNC. */
int open(const char *path, int flags, ...)
{
	int (*f)(const char *, int, ...) = real_function("open");
	mode_t mode = 0;

	if (flags & (O_CREAT | __O_TMPFILE)) {
		__builtin_va_list ap;

		__builtin_va_start(ap, flags);
		mode = __builtin_va_arg(ap, mode_t);
		__builtin_va_end(ap);
	}
	if (atomic_load(&control->no_sync))
		flags &= ~O_SYNC;
	return f(path, flags, mode);
}

/* ---- writes ----------------------------------------------------------------------- */

#define WRITE(fd, call)      \
	if (write_fails(fd)) \
		return -1;   \
	return (call);

ssize_t pwrite(int fd, const void *p, size_t n, off_t at)
{
	ssize_t (*f)(int, const void *, size_t, off_t) = real_function("pwrite");

	delay(control->write_delay_ms);
	WRITE(fd, f(fd, p, n, at))
}

ssize_t pwritev(int fd, const struct iovec *iov, int n, off_t at)
{
	ssize_t (*f)(int, const struct iovec *, int, off_t) = real_function("pwritev");

	delay(control->write_delay_ms);
	WRITE(fd, f(fd, iov, n, at))
}

ssize_t writev(int fd, const struct iovec *iov, int n)
{
	ssize_t (*f)(int, const struct iovec *, int) = real_function("writev");

	WRITE(fd, f(fd, iov, n))
}

/* ---- reads ------------------------------------------------------------------------ */

ssize_t pread(int fd, void *p, size_t n, off_t at)
{
	ssize_t (*f)(int, void *, size_t, off_t) = real_function("pread");

	delay(control->read_delay_ms);
	return f(fd, p, n, at);
}

/* A stale listing of a backup lacks its snapshots, and its log files from a number on. */
static int is_unlisted(const char *name)
{
	const char *number = strchr(name, '-');
	uint32_t from = control->unlisted_from;

	return from && number &&
	       (strstr(name, ".snap") ||
		(strstr(name, ".log") && strtoul(number + 1, NULL, 10) >= from));
}

struct dirent *readdir(DIR *dir)
{
	struct dirent *(*f)(DIR *) = real_function("readdir");
	struct dirent *entry;

	do
		entry = f(dir);
	while (entry && is_unlisted(entry->d_name));
	return entry;
}

/* ---- the wall clock --------------------------------------------------------------- */

static int64_t clock_offset_ms(void)
{
	return atomic_load(&control->clock_ms);
}

int clock_gettime(clockid_t id, struct timespec *t)
{
	int (*f)(clockid_t, struct timespec *) = real_function("clock_gettime");
	int rv = f(id, t);

	if (control->manual_ms &&
	    (id == CLOCK_MONOTONIC || id == CLOCK_MONOTONIC_COARSE || id == CLOCK_MONOTONIC_RAW)) {
		uint64_t unset = 0, ms;

		/* This reading is later than any that another thread has returned. */
		f(CLOCK_MONOTONIC, t);
		atomic_compare_exchange_strong(&control->stopped_ms, &unset,
					       t->tv_sec * 1000ull + t->tv_nsec / 1000000);
		ms = control->stopped_ms + control->manual_ms;
		*t = (struct timespec){ ms / 1000, ms % 1000 * 1000000 };
	}
	if (!rv && (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE)) {
		int64_t ms = clock_offset_ms();

		t->tv_sec += ms / 1000;
		t->tv_nsec += ms % 1000 * 1000000;
		if (t->tv_nsec < 0) {
			t->tv_nsec += 1000000000;
			t->tv_sec--;
		} else if (t->tv_nsec >= 1000000000) {
			t->tv_nsec -= 1000000000;
			t->tv_sec++;
		}
	}
	return rv;
}

time_t time(time_t *out)
{
	struct timespec t;

	clock_gettime(CLOCK_REALTIME, &t);
	if (out)
		*out = t.tv_sec;
	return t.tv_sec;
}

int gettimeofday(struct timeval *restrict tv, void *restrict zone)
{
	struct timespec t;

	(void)zone;
	clock_gettime(CLOCK_REALTIME, &t);
	tv->tv_sec = t.tv_sec;
	tv->tv_usec = t.tv_nsec / 1000;
	return 0;
}

/* A manual clock makes the delay before a retry pointless. */
unsigned sleep(unsigned seconds) /* style: sleep, this replaces the function */
{
	unsigned (*f)(unsigned) = real_function("sleep");

	return f(control->manual_ms ? 0 : seconds);
}

/* ---- descriptors ------------------------------------------------------------------ */

/* libuv ignores this error when a poll handle is closed after its descriptor. By then, the number
 * may belong to another file. */
int epoll_ctl(int epoll, int op, int fd, struct epoll_event *event)
{
	int (*f)(int, int, int, struct epoll_event *) = real_function("epoll_ctl");
	int rv = f(epoll, op, fd, event);

	if (rv && errno == EBADF)
		atomic_fetch_add(&control->closed_polls, 1);
	return rv;
}
