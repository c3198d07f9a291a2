/* UTF-8 validation (RFC 3629), of a complete string or incrementally. */
#ifndef QUIPU_BASE_CODEC_UTF8_H
#define QUIPU_BASE_CODEC_UTF8_H

#include <stddef.h>
#include <stdint.h>

struct utf8 {
	/* Continuation bytes still needed, and the valid range of the next one. */
	uint8_t need, lo, hi;
};
/* Validates the next n bytes and returns false if they are invalid. Zero-initialize `u` first.
 * The text is complete only if u->need is 0 after the last call. */
bool utf8_feed(struct utf8 *u, const void *p, size_t n);
bool utf8_valid(const void *p, size_t n);
/* Returns the length of the character at the start of n > 0 bytes, or 0 if it is invalid. */
size_t utf8_char_length(const void *p, size_t n);

#endif
