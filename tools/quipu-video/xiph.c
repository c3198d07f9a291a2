/* Erases the comment header of a Vorbis or Theora stream in place. */
#include "base/bytes.h"
#include "base/cursor.h"
#include "tools/quipu-video/xiph.h"

#include <string.h>

#define PREFIX_LEN 7 /* a packet type byte, then "vorbis" or "theora" */

static size_t read_laced_length(struct cursor *c)
{
	size_t len = 0;
	uint8_t n;

	do {
		n = cursor_u8(c);
		len += n;
	} while (n == 255);
	return len;
}

static size_t read_be16(struct cursor *c)
{
	size_t high = cursor_u8(c);

	return high << 8 | cursor_u8(c);
}

/* Returns the second of the three header packets, or NULL if the input is truncated. */
static const uint8_t *find_comment_packet(const uint8_t *headers, size_t n, size_t *len)
{
	struct cursor c = cursor_of(headers, n);
	size_t first;

	if (n && headers[0] == 2) {
		cursor_u8(&c);
		first = read_laced_length(&c);
		*len = read_laced_length(&c);
		cursor_bytes(&c, first);
	} else {
		cursor_bytes(&c, read_be16(&c));
		*len = read_be16(&c);
	}
	return cursor_bytes(&c, *len);
}

/* The packet holds a length-prefixed vendor string, a comment count and the comments (Vorbis I,
 * section 5.2.1). Vorbis adds a final framing bit. To preserve the size, the contents become
 * one long vendor string of spaces and a count of zero. */
bool xiph_erase_comments(uint8_t *headers, size_t n)
{
	size_t len = 0, framing;
	const uint8_t *packet = find_comment_packet(headers, n, &len);
	uint8_t *p;

	if (!packet || len < PREFIX_LEN + 4 + 4)
		return false;
	framing = !memcmp(packet + 1, "vorbis", 6);
	if ((!framing && memcmp(packet + 1, "theora", 6)) || len < PREFIX_LEN + 4 + 4 + framing)
		return false;
	p = headers + (packet - headers) + PREFIX_LEN;
	len -= PREFIX_LEN + 4 + 4 + framing;
	put_u32(p, (uint32_t)len);
	memset(p + 4, ' ', len);
	put_u32(p + 4 + len, 0);
	return true;
}
