/* Parses a single byte range of the HTTP Range header of a media download. */
#include "base/decimal.h"
#include "media/transfer/range.h"

#include <string.h>
#include <strings.h>

#define DIGITS_MAX 19 /* numbers must be shorter than this, so that they cannot overflow */

/* Parses a decimal number and advances *s. Returns false if it is missing or too long. */
static bool parse_number(const char **s, uint64_t *v)
{
	size_t n = strspn(*s, "0123456789");

	if (n >= DIGITS_MAX || !decimal_parse(*s, n, UINT64_MAX, v))
		return false;
	*s += n;
	return true;
}

enum range range_parse(const char *s, uint64_t size, uint64_t *from, uint64_t *len)
{
	uint64_t first, last;

	*from = 0;
	*len = size;
	if (!s || strncasecmp(s, "bytes=", 6))
		return RANGE_ALL;
	s += 6;
	if (*s == '-') { /* suffix range: the last N bytes */
		s++;
		if (!parse_number(&s, &last) || *s)
			return RANGE_ALL;
		if (!last || !size)
			return RANGE_UNSATISFIABLE;
		*len = last < size ? last : size;
		*from = size - *len;
		return RANGE_PART;
	}
	if (!parse_number(&s, &first) || *s++ != '-')
		return RANGE_ALL;
	last = UINT64_MAX;
	if (*s && (!parse_number(&s, &last) || *s || last < first))
		return RANGE_ALL;
	if (first >= size)
		return RANGE_UNSATISFIABLE;
	*from = first;
	*len = (last < size ? last + 1 : size) - first;
	return RANGE_PART;
}
