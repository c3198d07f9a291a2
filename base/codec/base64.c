/* Base64 and base64url encoding and strict decoding (RFC 4648). */
#include "base/codec/base64.h"

static const char url[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
static const char standard[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

#define XX 0xff
/* Maps the characters from '-' (0x2d) to 'z' (0x7a) to their base64url values; XX is invalid. */
static const uint8_t decode_table[] = {
	62, XX, XX, 52, 53, 54, 55, 56, 57, 58, 59, 60, 61, XX, XX, XX, /* -./0 */
	XX, XX, XX, XX, 0,  1,	2,  3,	4,  5,	6,  7,	8,  9,	10, 11, /* =>?@A */
	12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, XX, XX, /* M..Z[\ */
	XX, XX, 63, XX, 26, 27, 28, 29, 30, 31, 32, 33, 34, 35, 36, 37, /* ]^_`a */
	38, 39, 40, 41, 42, 43, 44, 45, 46, 47, 48, 49, 50, 51,
};
static_assert(sizeof decode_table == 'z' - '-' + 1, "the table needs one entry per character");

static uint32_t decode_char(char ch)
{
	unsigned i = (unsigned)(uint8_t)ch - '-';

	return i < sizeof decode_table ? decode_table[i] : XX;
}

static void encode(struct buf *out, const uint8_t *p, size_t n, const char *alphabet)
{
	char *o = (char *)buf_reserve(out, n / 3 * 4 + 4);
	const char *start = o;

	for (; n >= 3; p += 3, n -= 3) {
		uint32_t v = (uint32_t)(p[0] << 16 | p[1] << 8 | p[2]);

		*o++ = alphabet[v >> 18];
		*o++ = alphabet[v >> 12 & 63];
		*o++ = alphabet[v >> 6 & 63];
		*o++ = alphabet[v & 63];
	}
	if (n) {
		uint32_t v = (uint32_t)(p[0] << 16 | (n == 2 ? p[1] << 8 : 0));

		*o++ = alphabet[v >> 18];
		*o++ = alphabet[v >> 12 & 63];
		if (n == 2)
			*o++ = alphabet[v >> 6 & 63];
	}
	out->len += (size_t)(o - start);
}

void base64url_put(struct buf *out, const void *p, size_t n)
{
	encode(out, p, n, url);
}

void base64_put(struct buf *out, const void *p, size_t n)
{
	encode(out, p, n, standard);
	for (; n % 3; n++)
		buf_u8(out, '=');
}

bool base64url_get(struct buf *out, const char *s, size_t n)
{
	size_t tail_len = n % 4, full_len = n - tail_len;
	uint8_t *o = buf_reserve(out, n / 4 * 3 + 3);
	const uint8_t *start = o;
	uint32_t bad = 0, v;
	size_t i;

	if (tail_len == 1)
		return false;
	for (i = 0; i < full_len; i += 4) {
		uint32_t a = decode_char(s[i]), b = decode_char(s[i + 1]);
		uint32_t c = decode_char(s[i + 2]), d = decode_char(s[i + 3]);

		bad |= a | b | c | d;
		v = a << 18 | b << 12 | c << 6 | d;
		*o++ = (uint8_t)(v >> 16);
		*o++ = (uint8_t)(v >> 8);
		*o++ = (uint8_t)v;
	}
	if (tail_len) {
		uint32_t a = decode_char(s[i]), b = decode_char(s[i + 1]);
		uint32_t c = tail_len == 3 ? decode_char(s[i + 2]) : 0;

		/* Unused trailing bits must be zero, so that each value has only one encoding. */
		bad |= a | b | c | (tail_len == 3 ? (c & 3) << 6 : (b & 15) << 6);
		v = a << 18 | b << 12 | c << 6;
		*o++ = (uint8_t)(v >> 16);
		if (tail_len == 3)
			*o++ = (uint8_t)(v >> 8);
	}
	if (bad > 63)
		return false;
	out->len += (size_t)(o - start);
	return true;
}

bool base64_get(struct buf *out, const char *s, size_t n)
{
	struct buf translated = BUF_INIT;
	bool valid = n % 4 == 0;
	size_t i, unpadded_len = n;

	while (unpadded_len && n - unpadded_len < 2 && s[unpadded_len - 1] == '=')
		unpadded_len--;
	for (i = 0; i < unpadded_len && valid; i++) {
		valid = s[i] != '-' && s[i] != '_';
		buf_u8(&translated, (uint8_t)(s[i] == '+' ? '-' : s[i] == '/' ? '_' : s[i]));
	}
	valid = valid && base64url_get(out, (const char *)translated.data, unpadded_len);
	buf_release(&translated);
	return valid;
}
