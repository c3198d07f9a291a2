/* Internals of the simulated disk, shared by the storage model (disk_sim.c) and the struct disk
 * implementation (disk_sim_ops.c). */
#ifndef QUIPU_TESTS_LIB_DISK_SIM_IMPL_H
#define QUIPU_TESTS_LIB_DISK_SIM_IMPL_H

#include "tests/lib/disk_sim.h"

#define PAGE 4096u
#define SECTOR 512u

/* A NULL buffer represents zeros. In a clean page, both pointers are equal. */
struct page {
	uint8_t *now, *durable;
	bool dirty;
};

struct inode {
	struct page *pages;
	size_t n_pages;
	uint32_t *dirty; /* indexes of the dirty pages */
	size_t n_dirty, cap_dirty;
	uint64_t size, durable_size;
	uint64_t last_off, last_end; /* byte range of the last write */
	unsigned refs;		     /* held by directory entries, pending changes and open files */
	struct disk_sim_extra *extra;
};

/* An entry in the cached or durable namespace. `inode` is NULL for a directory. */
struct name {
	char *path;
	struct inode *inode;
};

struct names {
	struct name *v; /* sorted by path */
	size_t n, cap;
};

enum change_kind { CREATE, UNLINK, RENAME };

/* A namespace change whose directory has not been synced yet. */
struct change {
	enum change_kind kind;
	char *path, *to;
	struct inode *inode;
};

struct process;

struct disk_file {
	struct process *process;
	struct inode *inode;
	char *path;
	bool writable;
};

/* A pending asynchronous write or work item. */
struct job {
	struct job *next;
	struct process *process;
	struct disk_write *write;
	struct disk_work *work;
	bool ran, armed; /* work items only: run() has returned; an event is scheduled */
};

struct queue {
	struct job *head, **tail;
	uint64_t busy_until_us;
};

struct process {
	struct disk disk; /* must be first */
	struct disk_sim *ds;
	struct process *next;
	bool gone;
	bool locked;
	struct queue writes, works;
};

struct disk_sim {
	struct sim *sim;
	int node;
	struct rand rand;
	struct disk_sim_config cfg;
	struct names now, durable;
	struct change *changes;
	size_t n_changes, cap_changes;
	struct process *processes; /* newest first */
	uint64_t used_bytes, ops_done, stall_us;
	uint64_t read_stall_us, writes_resume_us, work_resume_us;
	uint64_t crash_at, fail_at;
	int fail_code;
	uint64_t read_fail_at; /* counts down on reads that match the prefix */
	char read_fail_below[64];
	void (*crash_fn)(void *arg);
	void *crash_arg;
	bool frozen;
	struct disk_sim_stats stats;
};

/* disk_sim.c */
struct inode *inode_new(void);
void inode_put(struct disk_sim *ds, struct inode *i);
void inode_read(const struct inode *i, uint64_t off, void *p, size_t n);
void inode_write(struct inode *i, uint64_t off, const void *p, size_t n);
void inode_sync(struct inode *i);

/* Sets the file size. Truncated bytes read as zeros if the file grows again. */
void inode_resize(struct disk_sim *ds, struct inode *i, uint64_t size);

/* Returns the entry for `path`, or NULL. */
struct name *names_find(struct names *ns, const char *path);
void names_set(struct disk_sim *ds, struct names *ns, const char *path, struct inode *i);
void names_remove(struct disk_sim *ds, struct names *ns, const char *path);

/* Changes the cached namespace. The change becomes durable in names_sync(). */
void names_change(struct disk_sim *ds, enum change_kind kind, const char *path, const char *to,
		  struct inode *i);
void names_sync(struct disk_sim *ds, const char *dir);

/* Returns the length of the directory part of `path`, which is 0 for the root. */
size_t dir_len(const char *path);

/* disk_sim_ops.c */
extern const struct disk_ops disk_sim_ops;
/* Resolves the writes in flight at a crash. A random number of them complete, in order, and the
 * next one reaches only the page cache. */
void writes_at_crash(struct disk_sim *ds, struct process *p);

#endif
