/* One simulated disk and its clock: the world of tests about files. */
#ifndef QUIPU_TESTS_LIB_DISK_FIXTURE_H
#define QUIPU_TESTS_LIB_DISK_FIXTURE_H

#include "tests/lib/disk_sim.h"

struct disk_world {
	struct sim sim;
	struct disk_sim *ds;
	struct disk *disk; /* of the process that runs */
	unsigned done;	   /* the test's: callbacks that came */
};

void disk_world_init(struct disk_world *w);
/* The power goes, and the next process starts. */
void disk_world_restart(struct disk_world *w);
void disk_world_free(struct disk_world *w);

/* All of a file, to be freed; the test fails where it cannot be read. */
uint8_t *disk_world_read(struct disk_world *w, const char *path, size_t *n);
/* Over what is there; durable with its name. */
void disk_world_write(struct disk_world *w, const char *path, const void *p, size_t n);

#endif
