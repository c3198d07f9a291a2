/* A deterministic subset of CBOR (RFC 8949, section 4.2): shortest-form integers, definite
 * lengths, unique map keys in bytewise order, and valid UTF-8. There are no tags or floats, and
 * the only simple values are false, true and null.
 *
 * The decoders accept exactly one encoding of each value, and report errors by setting the
 * cursor's `bad` flag. As in the RFC, the "head" of an item is its major type and integer
 * argument. */
#ifndef QUIPU_BASE_CODEC_CBOR_H
#define QUIPU_BASE_CODEC_CBOR_H

#include "base/buf.h"
#include "base/cursor.h"

enum cbor_major {
	CBOR_UINT = 0,
	CBOR_NINT = 1,
	CBOR_BYTES = 2,
	CBOR_TEXT = 3,
	CBOR_ARRAY = 4,
	CBOR_MAP = 5,
	CBOR_SIMPLE = 7
};
enum { CBOR_FALSE = 20, CBOR_TRUE = 21, CBOR_NULL = 22 };
#define CBOR_HEAD_MAX 9

/* Writes a head at `p`, which must have space for CBOR_HEAD_MAX bytes. Returns the end of the
 * head. */
static inline uint8_t *cbor_head_at(uint8_t *p, enum cbor_major major, uint64_t v)
{
	uint8_t m = (uint8_t)(major << 5);
	unsigned i, n;

	if (v < 24) {
		*p++ = (uint8_t)(m | v);
		return p;
	}
	n = v <= UINT8_MAX ? 1 : v <= UINT16_MAX ? 2 : v <= UINT32_MAX ? 4 : 8;
	*p++ = (uint8_t)(m | (n == 1 ? 24 : n == 2 ? 25 : n == 4 ? 26 : 27));
	for (i = n; i-- > 0;)
		*p++ = (uint8_t)(v >> 8 * i);
	return p;
}
static inline void cbor_put_head(struct buf *b, enum cbor_major major, uint64_t v)
{
	uint8_t *p = buf_reserve(b, CBOR_HEAD_MAX);

	b->len += (size_t)(cbor_head_at(p, major, v) - p);
}
void cbor_put_text(struct buf *b, const char *s);
void cbor_put_bytes(struct buf *b, enum cbor_major major, const void *p, size_t n);

/* Reads a head. Returns the major type and stores the argument (a value, length or count) in
 * *v. */
static inline enum cbor_major cbor_head(struct cursor *c, uint64_t *v)
{
	uint8_t first = cursor_u8(c);
	unsigned info = first & 31, major = first >> 5;

	*v = info;
	if (major >= 6) {
		if (major == 6 || info < CBOR_FALSE || info > CBOR_NULL)
			c->bad = true;
	} else if (info >= 24) {
		static const uint64_t min_value[] = { 24, 1u << 8, 1u << 16, 1ull << 32 };
		const uint8_t *p = info > 27 ? NULL : cursor_bytes(c, 1u << (info - 24));
		unsigned i;

		*v = 0;
		for (i = 0; p && i < 1u << (info - 24); i++)
			*v = *v << 8 | p[i];
		if (!p || *v < min_value[info - 24])
			c->bad = true;
	}
	return (enum cbor_major)major;
}
/* Reads a head that must have type `major`, and returns its argument, or 0 on error. Rejects an
 * array or map count that cannot fit in the remaining input. */
uint64_t cbor_expect(struct cursor *c, enum cbor_major major);

/* Reads a byte or text string of at most `max` bytes. Returns a pointer into the input, or NULL
 * on error. */
const uint8_t *cbor_string(struct cursor *c, enum cbor_major major, size_t max, size_t *n);

/* These functions write or read one entry of a map whose keys are integers in a fixed order. A
 * read sets c->bad unless the next key is `key`, or if an integer exceeds `max`. */
void cbor_put_uint_at(struct buf *b, unsigned key, uint64_t v);
void cbor_put_bytes_at(struct buf *b, unsigned key, const void *p, size_t n);
void cbor_expect_key(struct cursor *c, unsigned key);
uint64_t cbor_uint_at(struct cursor *c, unsigned key, uint64_t max);
void cbor_bytes_at(struct cursor *c, unsigned key, void *out, size_t n); /* Exactly n bytes. */

enum cbor_kind {
	CBOR_ANY,
	CBOR_JSON_SAFE /* Text keys, unsigned integers below 2^53, and no byte strings. */
};
/* Validates and skips one complete value, which may nest arrays and maps up to `depth` levels. */
void cbor_skip(struct cursor *c, enum cbor_kind kind, unsigned depth);

#endif
