/* The lock that selects the one process that holds a device (client/runtime/host.h).
 *
 *   device.lock  locked by the holder
 *   turn.lock    locked by the process that is waiting to become the next holder
 *   wake.fifo    exists while there is a holder; other processes write to it to wake the holder
 *
 * The locks are flock() locks, so the kernel releases them when a process dies. The descriptors
 * are closed on exec. */
#ifndef QUIPU_CLIENT_UV_LOCK_H
#define QUIPU_CLIENT_UV_LOCK_H

#include "base/err.h"

#include <uv.h>

struct device_lock;

/* Opens no file yet. While the lock is held, `notified` is called from the loop after another
 * process has called device_lock_notify(). */
struct device_lock *device_lock_new(uv_loop_t *loop, const char *directory,
				    void (*notified)(void *arg), void *arg);
/* Releases the lock if it is held. Accepts NULL. */
void device_lock_free(struct device_lock *l);

/* With wait_ms = 0, fails if the lock is held or another process is waiting for it. Otherwise asks
 * the holder to release it, and blocks. Returns 0, ERR_LOCKED or an I/O error. */
int device_lock_acquire(struct device_lock *l, unsigned wait_ms, struct err *e);
void device_lock_release(struct device_lock *l);

/* Returns true if another process is waiting. Makes a system call only after a notification. */
bool device_lock_wanted(struct device_lock *l);
void device_lock_notify(struct device_lock *l);

/* Locks the directory itself, which guards the creation and replacement of its files. `operation`
 * is LOCK_SH or LOCK_EX. Closing *fd unlocks it. Returns 0, ERR_LOCKED or an I/O error. */
int directory_lock(const char *directory, int operation, unsigned wait_ms, int *fd, struct err *e);

#endif
