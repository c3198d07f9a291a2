/* Simulated disk: implements struct disk with a page cache and a durable image.
 *
 * A struct disk_sim is the storage of one node and outlives the node's processes. Data becomes
 * durable at fdatasync or when a write_sync completes. A directory entry becomes durable when
 * its directory is synced.
 *
 * disk_sim_crash() simulates a power failure. Each unsynced 4 KiB page is randomly kept, lost
 * or torn at 512-byte boundaries, each unsynced directory entry is kept or lost, and each
 * unsynced file size ends up between its old and new values. disk_sim_kill() terminates only
 * the process and preserves the page cache.
 *
 * After either call, writes to the old struct disk succeed without effect and no callback runs,
 * so that its owner can be closed normally. */
#ifndef QUIPU_TESTS_LIB_DISK_SIM_H
#define QUIPU_TESTS_LIB_DISK_SIM_H

#include "log/disk.h"
#include "tests/lib/sim.h"

struct disk_sim;

struct disk_sim_config {
	uint64_t write_min_us, write_max_us; /* latency of a write plus fdatasync */
	unsigned slow_permille;		     /* share of writes delayed by up to slow_us */
	uint64_t slow_us;
	uint64_t work_min_us, work_max_us; /* delay before run(), and again before done() */
	uint64_t total_bytes;		   /* capacity; 0 means 1 TiB */
	unsigned cold_permille;		   /* share of try_pread() calls that miss the page cache */
};

extern const struct disk_sim_config disk_sim_fast;

/* Creates an empty disk whose events belong to `node`. All randomness derives from `seed`. */
struct disk_sim *disk_sim_new(struct sim *s, int node, uint64_t seed,
			      const struct disk_sim_config *cfg);

/* Returns a new disk on which the current contents of `ds` are durable, like a volume snapshot. */
struct disk_sim *disk_sim_copy(struct disk_sim *ds);

/* Frees the disk. None of its events may run afterwards. */
void disk_sim_free(struct disk_sim *ds);

/* Returns the handle for a new process. The previous one must have crashed or been killed. */
struct disk *disk_sim_start(struct disk_sim *ds);
void disk_sim_crash(struct disk_sim *ds);
void disk_sim_kill(struct disk_sim *ds);
void disk_sim_configure(struct disk_sim *ds, const struct disk_sim_config *cfg);

/* ---- fault injection --------------------------------------------------------------------- */

/* Returns the number of mutating operations (write, sync, rename, unlink, directory sync,
 * commit) that all processes have performed. */
uint64_t disk_sim_ops_done(const struct disk_sim *ds);

/* Schedules a power failure just before the n-th mutating operation from now; 0 cancels it. At
 * that point the disk stops changing and fn(arg) is called. The caller must call
 * disk_sim_crash() after the code under test has returned. */
void disk_sim_crash_at(struct disk_sim *ds, uint64_t n, void (*fn)(void *arg), void *arg);

/* Makes the n-th mutating operation from now fail with `code` (ERR_IO or ERR_NOSPACE) and have
 * no effect; 0 cancels the fault. */
void disk_sim_fail_at(struct disk_sim *ds, uint64_t n, int code);

/* Makes the n-th read (open, size, pread or row lookup) of a path that starts with `prefix`
 * fail with EIO; 0 cancels the fault. */
void disk_sim_fail_read_at(struct disk_sim *ds, uint64_t n, const char *prefix);
bool disk_sim_read_fault_pending(const struct disk_sim *ds); /* true until that fault triggers */
/* Sets the capacity. Writes that would exceed it fail with ENOSPC. */
void disk_sim_set_total(struct disk_sim *ds, uint64_t bytes);

/* Adds `us` to the latency of later asynchronous writes; 0 removes the delay. */
void disk_sim_stall(struct disk_sim *ds, uint64_t us);

/* Adds `us` to the latency of later loads (after_loads() and probe_read()). */
void disk_sim_stall_reads(struct disk_sim *ds, uint64_t us);

/* Completes no asynchronous write, or no background job, for `us` from now. */
void disk_sim_hang_writes(struct disk_sim *ds, uint64_t us);
void disk_sim_hang_work(struct disk_sim *ds, uint64_t us);

/* These corrupt a file's durable and cached data by flipping a bit or zeroing a range. They
 * return false if the file or offset does not exist. */
bool disk_sim_flip(struct disk_sim *ds, const char *path, uint64_t off, unsigned bit);
bool disk_sim_zero(struct disk_sim *ds, const char *path, uint64_t off, uint64_t len);

/* Flips a random bit or zeroes a random sector in a file whose path starts with `prefix`. Skips
 * kv_mem files and each file's last write. Returns the path, or NULL if no suitable location
 * was found. */
const char *disk_sim_corrupt_random(struct disk_sim *ds, const char *prefix);

struct disk_sim_stats {
	uint64_t writes, syncs, crashes, kills;
	uint64_t pages_kept, pages_lost, pages_torn, names_lost, used_bytes;
};
void disk_sim_stats(const struct disk_sim *ds, struct disk_sim_stats *out);

/* ---- interface for kv_mem ---------------------------------------------------------------- */

/* Data attached to an inode and freed with it. kv_mem stores its rows here. */
struct disk_sim_extra {
	void (*drop)(struct disk_sim_extra *x);
	struct disk_sim_extra *(*copy)(struct disk_sim_extra *x);
};
struct disk_sim_extra **disk_sim_extra(struct disk_file *f);

/* Counts one mutating operation. Returns 0 if the caller should perform it, 1 if the caller
 * should skip it because the process has crashed, or an injected error. */
int disk_sim_step(struct disk_file *f, struct err *e);

/* Counts one read. Returns 0 or an injected ERR_IO. */
int disk_sim_read(struct disk_file *f, struct err *e);

#endif
