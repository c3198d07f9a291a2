/* Head and tail that small files have in common, and how they are checked:
 *
 *     0  8 magic       8  4 version      12  4 length of the file
 * end-8  8 XXH3-64 over all before it */
#ifndef QUIPU_LOG_CHECKED_HEADER_H
#define QUIPU_LOG_CHECKED_HEADER_H

#include "base/err.h"

#include <stddef.h>
#include <stdint.h>

struct seal {
	const char *magic; /* 8 characters */
	const char *what;  /* "not a WHAT" */
	uint32_t version;  /* the newest that this program reads */
};

/* All zero but for the head; a version of an earlier program may be asked for. */
void seal_begin(const struct seal *s, uint32_t version, uint8_t *p, uint32_t size);
void seal_end(uint8_t *p, uint32_t size);
/* The n bytes at p are of this kind, sound, and `size` long.  ERR_FORMAT: something
 * else; ERR_VERSION: newer, touch nothing; ERR_CHECKSUM. */
int seal_check(const struct seal *s, const uint8_t *p, size_t n, size_t size, struct err *e);

#endif
