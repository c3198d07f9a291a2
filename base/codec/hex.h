/* Lowercase hexadecimal encoding. Not constant-time, so unsuitable for secret keys. */
#ifndef QUIPU_BASE_CODEC_HEX_H
#define QUIPU_BASE_CODEC_HEX_H

#include "base/buf.h"

/* Writes 2 * n digits and a terminating NUL to `out`. Returns `out`. */
char *hex_encode(char *out, const void *p, size_t n);

/* Appends 2 * n digits to `out`. */
void hex_append(struct buf *out, const void *p, size_t n);

/* Returns the value of a digit in either case, or -1 if `c` is not a hexadecimal digit. */
int hex_digit(int c);

/* Decodes a NUL-terminated string into n bytes. Returns false, leaving `out` unchanged, unless
 * `text` consists of exactly 2 * n lowercase digits. */
bool hex_decode(void *out, size_t n, const char *text);

#endif
