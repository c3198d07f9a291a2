/* A small file, such as node.meta, that is stored in two copies.
 *
 * The copies are overwritten in place, the second only after the first is durable, so a crash
 * leaves at least one intact. If both are valid, the higher sequence number wins; on a tie, the
 * first copy does. The functions block on the disk. */
#ifndef QUIPU_LOG_MIRRORED_FILE_H
#define QUIPU_LOG_MIRRORED_FILE_H

#include "log/disk.h"

#define MIRRORED_SIZE_MAX (192u << 10)

struct mirrored_format {
	const char *names[2];
	/* File size in bytes, or 0 if it varies and the header (checked_header.h) states it. */
	size_t size;
	/* Returns 0 if a copy is valid, and sets *seq to its sequence number (0 if the format
	 * has none). */
	int (*validate)(const uint8_t *p, size_t n, uint64_t *seq, struct err *e);
};

struct mirrored_file {
	const struct mirrored_format *format;
	struct disk *disk;
	int status[2]; /* Per copy: 0, ERR_NOT_FOUND, or the error from validate(). */
	int best;      /* Index of the authoritative copy, or -1 if neither is valid. */
	uint8_t bytes[2][MIRRORED_SIZE_MAX + 1];
};

/* Reads and validates both copies. Missing or corrupt copies are reported in file->status. Fails
 * with ERR_VERSION, ERR_IO or ERR_PERM if either copy has a newer format or cannot be read. */
int mirrored_read(struct mirrored_file *file, const struct mirrored_format *format, struct disk *d,
		  struct err *e);

/* Returns the contents of the authoritative copy. Requires file->best >= 0. */
const uint8_t *mirrored_contents(const struct mirrored_file *file);

/* Durably overwrites the other copy if it is invalid or differs from the authoritative one. */
int mirrored_repair(const struct mirrored_file *file, struct err *e);

/* Returns true if both copies are valid and identical, or if both are missing and `required` is
 * false. Otherwise sets `e`. A concurrent write can cause a transient failure. */
bool mirrored_is_intact(const struct mirrored_format *format, struct disk *d, bool required,
			struct err *e);

/* Durably writes both copies, in order. Returns 0 or a disk error. */
int mirrored_write(const struct mirrored_format *format, struct disk *d, const uint8_t *bytes,
		   struct err *e);

#endif
