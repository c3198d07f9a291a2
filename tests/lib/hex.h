/* Helpers for test vectors that are written in hex. */
#ifndef QUIPU_TESTS_LIB_HEX_H
#define QUIPU_TESTS_LIB_HEX_H

#include "base/buf.h"

/* Decodes `hex`, appends it to `b` and returns the number of bytes. Aborts on invalid input. */
size_t hex_put(struct buf *b, const char *hex);

/* Decodes `hex`, which must encode exactly `n` bytes, into `out`. */
void hex_read(void *out, size_t n, const char *hex);

/* Returns `n` bytes as a lowercase hex string, which the caller frees. */
char *hex_text(const void *p, size_t n);

/* Returns nonzero if the `n` bytes at `p` equal `hex`. Otherwise prints both values. */
int hex_equals(const void *p, size_t n, const char *hex);

#endif
