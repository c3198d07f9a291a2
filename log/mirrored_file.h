/* A small file that the data folder keeps twice (node.meta, replicas.meta, known).
 *
 * Both copies are written in place, the second when the first is durable with its
 * name: one of them is whole at any time.  Which of two good copies counts is said by
 * a sequence in them; in a kind without one it is the first, since it is written
 * first.  The reader mends the other from it. */
#ifndef QUIPU_LOG_MIRRORED_FILE_H
#define QUIPU_LOG_MIRRORED_FILE_H

#include "log/disk.h"

#define TWIN_SIZE_MAX 4608u

struct twin_kind {
	const char *names[2];
	size_t size; /* of the file */
	/* Are these bytes good?  Their sequence, or 0 where there is none. */
	int (*look)(const uint8_t *p, size_t n, uint64_t *seq, struct err *e);
};

struct twin {
	const struct twin_kind *kind;
	struct disk *disk;
	int status[2]; /* of the copies: 0, ERR_NOT_FOUND, or what look() said */
	int best;      /* the copy that counts; -1: neither is good */
	uint8_t bytes[2][TWIN_SIZE_MAX + 1];
};

/* Reads both, changes nothing.  ERR_VERSION: one of them is newer than this program;
 * ERR_IO, ERR_PERM: one cannot be read, and may be good. */
int twin_read(struct twin *t, const struct twin_kind *k, struct disk *d, struct err *e);
/* The copy that counts; there is one. */
const uint8_t *twin_best(const struct twin *t);
/* The other one anew, where it is bad or not the same; durable on return. */
int twin_mend(const struct twin *t, struct err *e);
/* Are both copies there, good and the same, or neither there, unless it has to be `there`?
 * For who reads while others write: what is not whole may be whole again in a moment. */
bool twin_whole(const struct twin_kind *k, struct disk *d, bool there, struct err *why);
/* Both copies, durable on return; the second only when the first is. */
int twin_write(const struct twin_kind *k, struct disk *d, const uint8_t *bytes, struct err *e);

#endif
