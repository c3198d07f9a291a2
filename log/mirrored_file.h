/* A small fixed-size file, such as node.meta, that is stored in two copies.
 *
 * The copies are overwritten in place, the second only after the first is durable, so a crash
 * leaves at least one intact. If both are valid, the higher sequence number wins; on a tie, the
 * first copy does. The functions block on the disk. */
#ifndef QUIPU_LOG_MIRRORED_FILE_H
#define QUIPU_LOG_MIRRORED_FILE_H

#include "log/disk.h"

#define TWIN_SIZE_MAX 4608u

struct twin_kind {
	const char *names[2];
	size_t size; /* File size in bytes. */
	/* Returns 0 if a copy is valid, and sets *seq to its sequence number (0 if the format
	 * has none). */
	int (*look)(const uint8_t *p, size_t n, uint64_t *seq, struct err *e);
};

struct twin {
	const struct twin_kind *kind;
	struct disk *disk;
	int status[2]; /* Per copy: 0, ERR_NOT_FOUND, or the error from validate(). */
	int best;      /* Index of the authoritative copy, or -1 if neither is valid. */
	uint8_t bytes[2][TWIN_SIZE_MAX + 1];
};

/* Reads and validates both copies. Missing or corrupt copies are reported in t->status. Fails
 * with ERR_VERSION, ERR_IO or ERR_PERM if either copy has a newer format or cannot be read. */
int twin_read(struct twin *t, const struct twin_kind *k, struct disk *d, struct err *e);

/* Returns the contents of the authoritative copy. Requires t->best >= 0. */
const uint8_t *twin_best(const struct twin *t);

/* Durably overwrites the other copy if it is invalid or differs from the authoritative one. */
int twin_mend(const struct twin *t, struct err *e);

/* Returns true if both copies are valid and identical, or if both are missing and `required` is
 * false. Otherwise sets `e`. A concurrent write can cause a transient failure. */
bool twin_whole(const struct twin_kind *k, struct disk *d, bool required, struct err *e);

/* Durably writes both copies, in order. Returns 0 or a disk error. */
int twin_write(const struct twin_kind *k, struct disk *d, const uint8_t *bytes, struct err *e);

#endif
