/* Strict parsing of unsigned decimal numbers. */
#ifndef QUIPU_BASE_DECIMAL_H
#define QUIPU_BASE_DECIMAL_H

#include <stddef.h>
#include <stdint.h>

/* Parses exactly n digits, with no sign or spaces; leading zeros are allowed. Returns false,
 * leaving *out unchanged, if n is 0, a byte is not a digit, or the number exceeds `max`. */
static inline bool decimal_parse(const char *p, size_t n, uint64_t max, uint64_t *out)
{
	uint64_t v = 0;

	for (size_t i = 0; i < n; i++) {
		unsigned digit = (unsigned)(p[i] - '0');

		if (digit > 9 || digit > max || v > (max - digit) / 10)
			return false;
		v = v * 10 + digit;
	}
	if (n)
		*out = v;
	return n > 0;
}

#endif
