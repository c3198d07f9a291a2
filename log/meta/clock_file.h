/* The format of the file `clock`. A node saves its estimate of the time there, so that it can
 * detect a wrong system clock after a restart (consensus/cluster/time_sync.h). */
#ifndef QUIPU_LOG_META_CLOCK_FILE_H
#define QUIPU_LOG_META_CLOCK_FILE_H

#include "log/checked_header.h"

#define CLOCK_FILE_SIZE 48

struct clock_file {
	uint64_t reference_ms; /* Estimated Unix time when the file was written; 0 if unknown. */
	uint64_t ceiling;      /* The highest Lamport timestamp that a client may send. */
	/* A lower bound on Unix time, unrelated to `ceiling`. The node ignores a majority of clocks
	 * that agree on a much earlier time. 0 if unknown. */
	uint64_t floor_ms;
};
static_assert(sizeof(struct clock_file) == 24, "the struct is stored as it is");

void clock_file_encode(const struct clock_file *c, uint8_t out[CLOCK_FILE_SIZE]);

/* Decodes n bytes. A time after CLOCK_UNIX_MAX_MS is decoded as 0.
 * Returns 0, or ERR_FORMAT, ERR_CHECKSUM or ERR_VERSION with *c unchanged. */
int clock_file_decode(struct clock_file *c, const uint8_t *p, size_t n, struct err *e);

#endif
