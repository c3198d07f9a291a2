/* A simulated disk for SQLite (https://sqlite.org/vfs.html), which loses unsynced data.
 *
 * A crash takes an image of the files, which the next process finds. After a power failure, the
 * image has each unsynced write in full, in part or not at all. After a kill it has them all, but
 * they are still not durable. The old process keeps working on a copy that is then discarded, so
 * that it can be closed normally. Creating and deleting a file are durable at once. */
#ifndef QUIPU_TESTS_SYSTEM_SQLITE_SIM_H
#define QUIPU_TESTS_SYSTEM_SQLITE_SIM_H

#include <stdint.h>

struct sqlite_sim;

/* Creates the disk of the database `path`, for one connection at a time. The first call replaces
 * SQLite's default file system in this process. crashed(arg) runs at the moment of each crash. */
struct sqlite_sim *sqlite_sim_new(const char *path, uint64_t seed, void (*crashed)(void *arg),
				  void *arg);

/* Crashes just before the n-th write, truncation or sync from now; 0 cancels that. */
void sqlite_sim_crash_at(struct sqlite_sim *disk, uint64_t n, bool power_failure);
void sqlite_sim_crash(struct sqlite_sim *disk, bool power_failure);
/* Installs the image of the last crash, if any. Call it after closing the database. */
void sqlite_sim_restart(struct sqlite_sim *disk);

/* While the disk is full, a write that would extend a file fails. */
void sqlite_sim_set_full(struct sqlite_sim *disk, bool full);

#endif
