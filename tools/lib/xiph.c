#include "tools/lib/xiph.h"
#include "base/bytes.h"
#include "base/cursor.h"

#include <string.h>

#define NAME 7 /* of the packet: its kind, "vorbis" or "theora" */

static size_t laced(struct cursor *c)
{
	size_t len = 0;
	uint8_t n;

	do {
		n = cursor_u8(c);
		len += n;
	} while (n == 255);
	return len;
}

static size_t be16(struct cursor *c)
{
	size_t high = cursor_u8(c);

	return high << 8 | cursor_u8(c);
}

/* The second packet. */
static const uint8_t *comments(const uint8_t *headers, size_t n, size_t *len)
{
	struct cursor c = cursor_of(headers, n);
	size_t first;

	if (n && headers[0] == 2) {
		cursor_u8(&c);
		first = laced(&c);
		*len = laced(&c);
		cursor_bytes(&c, first);
	} else {
		cursor_bytes(&c, be16(&c));
		*len = be16(&c);
	}
	return cursor_bytes(&c, *len);
}

/* The encoder's name, then how many comments there are and each, all with their lengths
 * (Vorbis I, 5.2.1); Vorbis ends with a bit that is 1.  The whole becomes a name of blanks. */
bool xiph_forget(uint8_t *headers, size_t n)
{
	size_t len = 0, end;
	const uint8_t *at = comments(headers, n, &len);
	uint8_t *p;

	if (!at || len < NAME + 4 + 4)
		return false;
	end = !memcmp(at + 1, "vorbis", 6);
	if ((!end && memcmp(at + 1, "theora", 6)) || len < NAME + 4 + 4 + end)
		return false;
	p = headers + (at - headers) + NAME;
	len -= NAME + 4 + 4 + end;
	put_u32(p, (uint32_t)len);
	memset(p + 4, ' ', len);
	put_u32(p + 4 + len, 0);
	return true;
}
