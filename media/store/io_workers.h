/* A media directory and the worker threads that perform its file I/O.
 *
 * The threads are separate from the log's, so a slow fsync of an upload delays neither the
 * event loop nor Raft. Each worker is a struct disk (log/disk.h) and runs its jobs in order.
 * Completion callbacks run on the event loop. */
#ifndef QUIPU_MEDIA_STORE_IO_WORKERS_H
#define QUIPU_MEDIA_STORE_IO_WORKERS_H

#include "log/disk.h"

#define LANES 3

struct lanes {
	struct disk *disk[LANES];
	int root, staging, objects; /* descriptors of the directory and its subdirectories */
	unsigned next;
	bool closing;
};

/* Opens the media directory at `path`, creating it if necessary. `loop` is a uv_loop_t. Returns
 * 0, an I/O error, or ERR_CONFIG if the directory is neither empty nor owned by this cluster. */
int lanes_open(struct lanes **out, void *loop, const char *path, const uint8_t cluster_id[16],
	       struct err *e);

/* Makes objects/ world-readable so that a web server can serve it. Returns 0 or an I/O error. */
int lanes_publish(struct lanes *workers, struct err *e);

/* Waits for all jobs, including those submitted by completion callbacks, and frees the workers. */
void lanes_close(struct lanes *workers);

/* Submits a job for the object `name`. Jobs for one object run in submission order. */
void lanes_work(struct lanes *workers, const char *name, struct disk_work *w);

/* Submits a job that needs no ordering, such as a read. Workers are chosen round-robin. */
void lanes_any(struct lanes *workers, struct disk_work *w);

#endif
