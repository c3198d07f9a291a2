/* A bounds-checked reader for binary input. Fixed-size integers are little-endian.
 *
 * A read past the end sets the sticky `bad` flag and returns zero or NULL. A decoder therefore
 * needs only one check, at the end: cursor_done() is true if every read succeeded and no input
 * remains. */
#ifndef QUIPU_BASE_CURSOR_H
#define QUIPU_BASE_CURSOR_H

#include "base/bytes.h"

#include <stddef.h>

struct cursor {
	const uint8_t *p, *end;
	bool bad;
};

static inline struct cursor cursor_of(const void *p, size_t n)
{
	/* Empty input may be NULL, and NULL + 0 is undefined. */
	struct cursor c = { p, n ? (const uint8_t *)p + n : p, false };
	return c;
}
static inline size_t cursor_left(const struct cursor *c)
{
	return (size_t)(c->end - c->p);
}
static inline bool cursor_done(const struct cursor *c)
{
	return !c->bad && c->p == c->end;
}
/* Consumes n bytes and returns a pointer into the input, or NULL if fewer remain. */
static inline const uint8_t *cursor_bytes(struct cursor *c, size_t n)
{
	const uint8_t *p = c->p;

	if (c->bad || cursor_left(c) < n) {
		c->bad = true;
		return NULL;
	}
	c->p += n;
	return p;
}
/* Consumes n bytes and copies them to `out`. If the read fails, fills `out` with n zeros. */
static inline void cursor_copy(struct cursor *c, void *out, size_t n)
{
	const uint8_t *p = cursor_bytes(c, n);

	if (c->bad)
		memset(out, 0, n);
	else if (n)
		memcpy(out, p, n);
}
static inline uint8_t cursor_u8(struct cursor *c)
{
	const uint8_t *p = cursor_bytes(c, 1);
	return p ? *p : 0;
}
static inline uint16_t cursor_u16(struct cursor *c)
{
	const uint8_t *p = cursor_bytes(c, 2);
	return p ? get_u16(p) : 0;
}
static inline uint32_t cursor_u32(struct cursor *c)
{
	const uint8_t *p = cursor_bytes(c, 4);
	return p ? get_u32(p) : 0;
}
static inline uint64_t cursor_u64(struct cursor *c)
{
	const uint8_t *p = cursor_bytes(c, 8);
	return p ? get_u64(p) : 0;
}
/* Reads an unsigned LEB128 integer. Rejects non-minimal encodings and overflow. */
static inline uint64_t cursor_varint(struct cursor *c)
{
	const uint8_t *p = c->p, *end = c->bad ? p : c->end;
	uint64_t v = 0;

	for (unsigned shift = 0; shift < 64 && p != end; shift += 7) {
		uint8_t b = *p++;

		v |= (uint64_t)(b & 0x7f) << shift;
		if (b & 0x80)
			continue;
		if (shift && (b == 0 || (shift == 63 && b > 1)))
			break;
		c->p = p;
		return v;
	}
	c->p = p;
	c->bad = true;
	return 0;
}
/* Reads a length-prefixed value written by buf_lv(). Rejects a length greater than `max`. */
static inline const uint8_t *cursor_lv(struct cursor *c, size_t max, size_t *len)
{
	uint64_t n = cursor_varint(c);

	*len = 0;
	if (c->bad || n > max || n > cursor_left(c)) {
		c->bad = true;
		return NULL;
	}
	*len = (size_t)n;
	return cursor_bytes(c, *len);
}

/* Reads a varint. If it exceeds `max`, sets c->bad and returns 0. */
static inline uint64_t cursor_varint_max(struct cursor *c, uint64_t max)
{
	uint64_t v = cursor_varint(c);

	if (v > max) {
		c->bad = true;
		return 0;
	}
	return v;
}

/* Reads a varint of at most UINT32_MAX. */
static inline uint32_t cursor_varint32(struct cursor *c)
{
	return (uint32_t)cursor_varint_max(c, UINT32_MAX);
}

/* Consumes the rest of the input as text for logs and operators. Stores at most size - 1 bytes
 * and a NUL in `out`, with '?' for each byte that is not printable ASCII. size must be positive. */
static inline void cursor_printable(struct cursor *c, char *out, size_t size)
{
	size_t left = cursor_left(c), i;
	const uint8_t *p = cursor_bytes(c, left);

	for (i = 0; p && i < left && i < size - 1; i++)
		out[i] = p[i] >= ' ' && p[i] <= '~' ? (char)p[i] : '?';
	out[i] = 0;
}

#endif
