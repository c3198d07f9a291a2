/* Files of media are worked on off the loop, by a few threads: a slow sync of one upload
 * must not hold up all others, nor the node's own disk.  Each lane is a disk's helper
 * (log/disk.h) over the same folder: what is given to one lane is done in order. */
#ifndef QUIPU_MEDIA_STORE_IO_WORKERS_H
#define QUIPU_MEDIA_STORE_IO_WORKERS_H

#include "log/disk.h"

#define LANES 3

struct lanes {
	struct disk *disk[LANES];
	int root, staging, objects; /* descriptors of the folder and of those in it */
	unsigned next;
	bool closing;
};

/* `path` is made when it is not there.  ERR_CONFIG: it is no folder of this cluster's. */
int lanes_open(struct lanes **out, void *loop, const char *path, const uint8_t cluster_id[16],
	       struct err *e);
/* Everybody on this machine may read objects/: a web server does (store_fs.h). */
int lanes_publish(struct lanes *l, struct err *e);
/* Waits for what runs, and for what its done() begins. */
void lanes_close(struct lanes *l);
/* All work on an object goes through one lane. */
void lanes_work(struct lanes *l, const char *name, struct disk_work *w);
/* What only reads takes whatever lane is next. */
void lanes_any(struct lanes *l, struct disk_work *w);

#endif
