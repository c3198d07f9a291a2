/* Hands a device from one process to another, with the file locks of libquipu's native host.
 *
 * A waiter first locks turn.lock, and keeps it until it has device.lock. The holder learns of the
 * waiter by probing turn.lock, so the request of a waiter that dies disappears with it. Processes
 * that do not wait probe it too, which keeps the old holder from taking the device straight back.
 * Probes take a shared lock, so that they do not mistake each other for waiters.
 *
 * flock() has no timeout, and a library cannot use signals to interrupt it. Waiters poll. */
#include "client/uv/lock.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/clock.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#define RETRY_MAX_MS 16	    /* longest pause between two attempts to lock */
#define FALLBACK_POLL_MS 50 /* interval of the timer that replaces a missing FIFO */

struct device_lock {
	uv_loop_t *loop;
	char *directory, *fifo_path;
	int device_fd, turn_fd, fifo_fd; /* -1 until needed */
	uv_handle_t *watcher; /* polls the FIFO, or is a timer; NULL unless the lock is held */
	bool check_turn;      /* a waiter may exist */
	void (*notified)(void *arg);
	void *arg;
};

/* ---- Notifications ----------------------------------------------------------------------- */

/* Opening for both reading and writing never blocks, and prevents SIGPIPE and EOF. */
static int open_fifo(const struct device_lock *l)
{
	int fd = open(l->fifo_path, O_RDWR | O_NONBLOCK | O_CLOEXEC | O_NOFOLLOW);
	struct stat st;

	if (fd >= 0 && (fstat(fd, &st) || !S_ISFIFO(st.st_mode))) {
		close(fd);
		return -1;
	}
	return fd;
}

void device_lock_notify(struct device_lock *l)
{
	int fd = open_fifo(l);

	if (fd < 0)
		return;
	/* If the FIFO is full, the holder has a notification already. */
	while (write(fd, "", 1) < 0 && errno == EINTR)
		;
	close(fd);
}

static void report_notification(struct device_lock *l)
{
	l->check_turn = true;
	l->notified(l->arg);
}

static void on_fifo_readable(uv_poll_t *poll, int status, int events)
{
	struct device_lock *l = poll->data;
	char discarded[4096];

	(void)status;
	(void)events;
	if (read(l->fifo_fd, discarded, sizeof discarded) > 0)
		report_notification(l);
}

static void on_fallback_timer(uv_timer_t *t)
{
	report_notification(t->data);
}

static void start_watching(struct device_lock *l)
{
	union uv_any_handle *h = xcalloc(1, sizeof *h);

	/* A killed holder leaves its FIFO, which a copy may have turned into a regular file. */
	unlink(l->fifo_path);
	l->fifo_fd = mkfifo(l->fifo_path, 0600) ? -1 : open_fifo(l);
	if (l->fifo_fd >= 0 && uv_poll_init(l->loop, &h->poll, l->fifo_fd) == 0) {
		uv_poll_start(&h->poll, UV_READABLE, on_fifo_readable);
	} else {
		AZ(uv_timer_init(l->loop, &h->timer));
		uv_timer_start(&h->timer, on_fallback_timer, FALLBACK_POLL_MS, FALLBACK_POLL_MS);
	}
	l->watcher = &h->handle;
	l->watcher->data = l;
	uv_unref(l->watcher);
}

static void free_handle(uv_handle_t *h)
{
	free(h);
}

/* ---- Locking ----------------------------------------------------------------------------- */

/* If `holder` is set, its holder is notified before each pause, because the holder can change. */
static int lock_until(int fd, int operation, uint64_t deadline_ms, struct device_lock *holder,
		      const char *directory, struct err *e)
{
	unsigned pause_ms = 1;

	while (flock(fd, operation | LOCK_NB)) {
		if (errno != EWOULDBLOCK && errno != EINTR)
			return err_errno(e, errno, "cannot lock %s", directory);
		if (clock_ms(&clock_real) >= deadline_ms)
			return err_set(e, ERR_LOCKED,
				       "%s is in use by another process, which may be suspended",
				       directory);
		if (holder)
			device_lock_notify(holder);
		uv_sleep(pause_ms);
		if (pause_ms < RETRY_MAX_MS)
			pause_ms *= 2;
	}
	return 0;
}

static int open_lock_file(const struct device_lock *l, const char *name, int *fd, struct err *e)
{
	char *path;
	int rv = 0;

	if (*fd >= 0)
		return 0;
	path = xasprintf("%s/%s", l->directory, name);
	*fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600);
	if (*fd < 0)
		rv = err_errno(e, errno, "cannot open %s", path);
	free(path);
	return rv;
}

int device_lock_acquire(struct device_lock *l, unsigned wait_ms, struct err *e)
{
	uint64_t deadline_ms = clock_ms(&clock_real) + wait_ms;
	int rv;

	if (l->watcher)
		return 0;
	rv = open_lock_file(l, "turn.lock", &l->turn_fd, e);
	if (!rv)
		rv = open_lock_file(l, "device.lock", &l->device_fd, e);
	if (!rv)
		rv = lock_until(l->turn_fd, wait_ms ? LOCK_EX : LOCK_SH, deadline_ms, NULL,
				l->directory, e);
	if (rv)
		return rv;
	rv = lock_until(l->device_fd, LOCK_EX, deadline_ms, l, l->directory, e);
	flock(l->turn_fd, LOCK_UN);
	if (!rv)
		start_watching(l);
	return rv;
}

void device_lock_release(struct device_lock *l)
{
	if (!l->watcher)
		return;
	uv_close(l->watcher, free_handle);
	l->watcher = NULL;
	l->check_turn = false;
	if (l->fifo_fd >= 0)
		close(l->fifo_fd);
	unlink(l->fifo_path); /* many backup tools fail on a FIFO */
	flock(l->device_fd, LOCK_UN);
}

bool device_lock_wanted(struct device_lock *l)
{
	if (l->check_turn && flock(l->turn_fd, LOCK_SH | LOCK_NB) == 0) {
		flock(l->turn_fd, LOCK_UN);
		l->check_turn = false;
	}
	return l->check_turn;
}

struct device_lock *device_lock_new(uv_loop_t *loop, const char *directory,
				    void (*notified)(void *arg), void *arg)
{
	struct device_lock *l = xcalloc(1, sizeof *l);

	l->loop = loop;
	l->directory = xstrdup(directory);
	l->fifo_path = xasprintf("%s/wake.fifo", directory);
	l->device_fd = l->turn_fd = l->fifo_fd = -1;
	l->notified = notified;
	l->arg = arg;
	return l;
}

void device_lock_free(struct device_lock *l)
{
	if (!l)
		return;
	device_lock_release(l);
	if (l->device_fd >= 0)
		close(l->device_fd);
	if (l->turn_fd >= 0)
		close(l->turn_fd);
	free(l->directory);
	free(l->fifo_path);
	free(l);
}

int directory_lock(const char *directory, int operation, unsigned wait_ms, int *fd, struct err *e)
{
	int rv;

	*fd = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (*fd < 0)
		return err_errno(e, errno, "cannot open directory %s", directory);
	rv = lock_until(*fd, operation, clock_ms(&clock_real) + wait_ms, NULL, directory, e);
	if (rv)
		close(*fd);
	return rv;
}
