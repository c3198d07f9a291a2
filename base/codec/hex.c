/* Lowercase hexadecimal encoding and strict decoding. */
#include "base/codec/hex.h"

#include <string.h>

static const char digits[] = "0123456789abcdef";

char *hex_encode(char *out, const void *p, size_t n)
{
	const uint8_t *bytes = p;
	size_t i;

	for (i = 0; i < n; i++) {
		out[2 * i] = digits[bytes[i] >> 4];
		out[2 * i + 1] = digits[bytes[i] & 15];
	}
	out[2 * n] = 0;
	return out;
}

void hex_append(struct buf *out, const void *p, size_t n)
{
	hex_encode((char *)buf_reserve(out, 2 * n + 1), p, n);
	out->len += 2 * n;
}

int hex_digit(int c)
{
	if (c >= '0' && c <= '9')
		return c - '0';
	if (c >= 'a' && c <= 'f')
		return c - 'a' + 10;
	return c >= 'A' && c <= 'F' ? c - 'A' + 10 : -1;
}

bool hex_decode(void *out, size_t n, const char *text)
{
	uint8_t *bytes = out;
	size_t i;

	if (strspn(text, digits) != 2 * n || text[2 * n])
		return false;
	for (i = 0; i < n; i++)
		bytes[i] = (uint8_t)(hex_digit(text[2 * i]) << 4 | hex_digit(text[2 * i + 1]));
	return true;
}
