/* Fixture for tests of file handling: one simulated disk and its clock. */
#ifndef QUIPU_TESTS_LIB_DISK_FIXTURE_H
#define QUIPU_TESTS_LIB_DISK_FIXTURE_H

#include "tests/lib/disk_sim.h"

struct disk_fixture {
	struct sim sim;
	struct disk_sim *ds;
	struct disk *disk; /* handle of the running process */
	unsigned done;	   /* for the test to count completed callbacks */
};

void disk_fixture_init(struct disk_fixture *fx);

/* Simulates a power failure and starts a new process on the disk. */
void disk_fixture_restart(struct disk_fixture *fx);
void disk_fixture_free(struct disk_fixture *fx);

/* Returns the contents of a file, which the caller frees. Fails the test on error. */
uint8_t *disk_fixture_read(struct disk_fixture *fx, const char *path, size_t *n);

/* Writes n bytes at offset 0 without truncating, then syncs the file and the root directory. */
void disk_fixture_write(struct disk_fixture *fx, const char *path, const void *p, size_t n);

#endif
