/* Incremental UTF-8 validation, with a fast path for ASCII. */
#include "base/codec/utf8.h"
#include "base/bytes.h"

#define HIGH_BITS 0x8080808080808080ull

/* Derives from a lead byte the number of continuation bytes and the valid range of the first
 * one. This excludes overlong forms, surrogates and code points above U+10FFFF (RFC 3629,
 * section 4). */
static bool begin_sequence(struct utf8 *u, uint8_t b)
{
	u->lo = 0x80;
	u->hi = 0xbf;
	if (b >= 0xc2 && b <= 0xdf) {
		u->need = 1;
	} else if (b >= 0xe0 && b <= 0xef) {
		u->need = 2;
		if (b == 0xe0)
			u->lo = 0xa0;
		else if (b == 0xed)
			u->hi = 0x9f;
	} else if (b >= 0xf0 && b <= 0xf4) {
		u->need = 3;
		if (b == 0xf0)
			u->lo = 0x90;
		else if (b == 0xf4)
			u->hi = 0x8f;
	} else {
		return false;
	}
	return true;
}

bool utf8_feed(struct utf8 *u, const void *data, size_t n)
{
	const uint8_t *p = data, *end;

	if (n == 0) /* `data` may be NULL */
		return true;
	end = p + n;
	while (p < end) {
		if (u->need) {
			if (*p < u->lo || *p > u->hi)
				return false;
			u->lo = 0x80;
			u->hi = 0xbf;
			u->need--;
			p++;
			continue;
		}
		while (end - p >= 8 && !(get_u64(p) & HIGH_BITS))
			p += 8;
		while (p < end && *p < 0x80)
			p++;
		if (p < end && !begin_sequence(u, *p++))
			return false;
	}
	return true;
}

bool utf8_valid(const void *p, size_t n)
{
	struct utf8 u = { 0, 0, 0 };

	return utf8_feed(&u, p, n) && u.need == 0;
}

size_t utf8_char_length(const void *p, size_t n)
{
	uint8_t first = *(const uint8_t *)p;
	size_t length = first < 0x80 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;

	return length <= n && utf8_valid(p, length) ? length : 0;
}
