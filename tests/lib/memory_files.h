/* The file operations of client/runtime/attachment_host.h in memory, for one process at a time. */
#ifndef QUIPU_TESTS_LIB_MEMORY_FILES_H
#define QUIPU_TESTS_LIB_MEMORY_FILES_H

#include "base/map.h"
#include "client/runtime/host.h"

struct memory_file {
	struct buf data;
	size_t synced; /* bytes that survive a power failure */
};

/* Zero-initialize it. */
struct memory_files {
	struct map files;  /* struct memory_file, by name */
	uint64_t capacity; /* bytes; 0 means 64 GiB */
	/* Optional. Called before each change. Returning false fails the change with ERR_IO. */
	bool (*on_change)(void *arg);
	void *arg;
};

/* The start of a host that uses these files. */
struct memory_host {
	struct runtime_host base;
	struct memory_files *files;
};

/* Returns operations without request() and cancel(), for a struct memory_host. */
struct attachment_host_ops memory_files_ops(void);

uint64_t memory_files_used(const struct memory_files *m);
/* Discards the data that was not synced. */
void memory_files_lose_power(struct memory_files *m);
void memory_files_release(struct memory_files *m);

#endif
