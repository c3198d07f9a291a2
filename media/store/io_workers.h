/* A media directory and the worker threads that perform its file I/O.
 *
 * The threads are separate from the log's, so a slow fsync of an upload delays neither the
 * event loop nor Raft. Each worker is a struct disk (log/disk.h) and runs its jobs in order.
 * Completion callbacks run on the event loop. */
#ifndef QUIPU_MEDIA_STORE_IO_WORKERS_H
#define QUIPU_MEDIA_STORE_IO_WORKERS_H

#include "log/disk.h"

#define IO_WORKER_COUNT 3

struct io_workers {
	struct disk *disk[IO_WORKER_COUNT];
	int root, staging, objects; /* descriptors of the directory and its subdirectories */
	unsigned next;		    /* round-robin counter of io_workers_submit_any() */
	bool closing;
};

/* Opens the media directory at `path`, creating it if necessary. `loop` is a uv_loop_t. Returns
 * 0, an I/O error, or ERR_CONFIG if the directory is neither empty nor owned by this cluster. */
int io_workers_open(struct io_workers **out, void *loop, const char *path,
		    const uint8_t cluster_id[16], struct err *e);

/* Makes objects/ world-readable so that a web server can serve it. Returns 0 or an I/O error. */
int io_workers_publish_dir(struct io_workers *workers, struct err *e);

/* Waits for all jobs, including those submitted by completion callbacks, and frees the workers. */
void io_workers_close(struct io_workers *workers);

/* Submits a job for the object `name`. Jobs for one object run in submission order. */
void io_workers_submit(struct io_workers *workers, const char *name, struct disk_work *w);

/* Submits a job that needs no ordering, such as a read. Workers are chosen round-robin. */
void io_workers_submit_any(struct io_workers *workers, struct disk_work *w);

#endif
