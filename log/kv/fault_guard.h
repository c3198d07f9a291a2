/* Turns a crash inside a library that reads a memory-mapped file into an error code.
 *
 * LMDB trusts the structure of its pages. A corrupt page makes it fail an assertion or follow a
 * bad pointer, and a truncated file or an unreadable sector raises SIGBUS. Without this guard, one
 * such page would terminate a node with all of its healthy shards, again after every restart. */
#ifndef QUIPU_LOG_KV_FAULT_GUARD_H
#define QUIPU_LOG_KV_FAULT_GUARD_H

/* Installs process-wide handlers for SIGSEGV, SIGBUS, SIGFPE and SIGABRT, unless they are
 * installed. A signal outside of fault_guard_run() still gets the previous action. Thread-safe. */
void fault_guard_install(void);

/* Returns fn(arg), or `on_fault` if fn causes a hardware fault or calls fault_guard_escape().
 * fn is then abandoned, so it must hold no lock and must leave no shared memory half modified.
 * Calls must not be nested. Thread-safe, and makes no system call. */
int fault_guard_run(int (*fn)(void *arg), void *arg, int on_fault);

/* Abandons the function that this thread runs in fault_guard_run(). Returns if there is none. */
void fault_guard_escape(void);

/* For code that cannot be abandoned: if this thread crashes, an empty file is created at `path`
 * before the process terminates. `path` must remain valid until a call with NULL ends this. */
void fault_guard_mark_crash(const char *path);

#endif
