/* Corrects the state that a program inherits from a shell, a service manager or a container
 * runtime. docs/operations/platforms.md describes the resulting behavior. */
#ifndef QUIPU_BASE_OS_PROCESS_H
#define QUIPU_BASE_OS_PROCESS_H

#include "base/err.h"

/* Call this first in main(), before any file is opened or any thread is started. Exits on failure.
 *
 * - Opens /dev/null in place of a closed standard stream, so that output cannot go into a file that
 *   is opened later and gets the same descriptor.
 * - Removes trailing newlines from the variables that name proxies, files and contexts.
 * - Removes the owner's bits from the umask.
 * - Unblocks all signals, restores SIGCHLD, and makes RLIMIT_FSIZE an error instead of a signal.
 * - As PID 1, forks and returns in the child. The parent forwards signals, reaps orphans, and exits
 *   with the child's status, or with 128 plus the number of the signal that killed it. */
void process_init(void);

/* Checks that `needed` more threads can run at once. Call it before using threads that start on
 * demand: libuv, for example, aborts if it cannot start its pool. Returns 0, or ERR_CONFIG with a
 * message that names the limits to raise. */
int process_check_threads(unsigned needed, struct err *e);

#endif
