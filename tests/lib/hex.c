/* Hex conversion and comparison for test vectors. Malformed input aborts the test. */
#include "tests/lib/hex.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static uint8_t nibble(char c)
{
	static const char digits[] = "0123456789abcdef";
	const char *at = c ? strchr(digits, c | 0x20) : NULL;

	AN(at != NULL);
	return (uint8_t)(at - digits);
}

size_t hex_put(struct buf *b, const char *hex)
{
	size_t n = strlen(hex) / 2, i;

	AZ(strlen(hex) % 2);
	for (i = 0; i < n; i++)
		buf_u8(b, (uint8_t)(nibble(hex[2 * i]) << 4 | nibble(hex[2 * i + 1])));
	return n;
}

void hex_read(void *out, size_t n, const char *hex)
{
	struct buf b = BUF_INIT;

	AN(hex_put(&b, hex) == n);
	if (n)
		memcpy(out, b.data, n);
	buf_release(&b);
}

char *hex_text(const void *p, size_t n)
{
	char *s = xmalloc(2 * n + 1);
	size_t i;

	s[0] = 0;
	for (i = 0; i < n; i++)
		snprintf(s + 2 * i, 3, "%02x", ((const uint8_t *)p)[i]);
	return s;
}

int hex_equals(const void *p, size_t n, const char *hex)
{
	char *s = hex_text(p, n);
	int same = strcasecmp(s, hex) == 0;

	if (!same)
		fprintf(stderr, "actual   %s\nexpected %s\n", s, hex);
	free(s);
	return same;
}
