/* Helpers for CBOR maps (base/codec/cbor.h) whose keys are unsigned integers. Keys are written
 * in ascending order, so a decoder reads them in a single pass:
 *
 *   struct fields f = fields_begin(&c);
 *   if (fields_take(&f, 1)) a = fields_uint(&f, UINT32_MAX);
 *   if (fields_take(&f, 2)) b = fields_bytes(&f, MAX);
 *   fields_end(&f);
 *
 * An unknown, duplicate or misordered key remains unread, which fields_end() treats as an
 * error. A format that devices exchange ends with fields_skip_rest() instead, so that a later
 * version can add fields. All errors set the cursor's `bad` flag.
 *
 * Headers under client/ describe a map as {key name type, ...}. The types are u (unsigned
 * integer), s (text), b (bytes) and bN (exactly N bytes). */
#ifndef QUIPU_CLIENT_E2EE_FIELDS_H
#define QUIPU_CLIENT_E2EE_FIELDS_H

#include "base/codec/cbor.h"

#include <string.h>

enum { FIELDS_DEPTH_MAX = 8 }; /* nesting of arrays and maps in the value of an unknown field */

struct fields {
	struct cursor *c;
	uint64_t left;	  /* fields not yet read */
	uint64_t min_key; /* the lowest key that may follow */
};

static inline struct fields fields_begin(struct cursor *c)
{
	struct fields f = { .c = c, .left = cbor_expect(c, CBOR_MAP) };

	return f;
}
/* Consumes the next key and returns true if it equals `key`. The caller then reads the value. */
static inline bool fields_take(struct fields *f, unsigned key)
{
	struct cursor next = *f->c;
	uint64_t found;

	if (next.bad || f->left == 0 || cbor_head(&next, &found) != CBOR_UINT || next.bad ||
	    found != key)
		return false;
	*f->c = next;
	f->left--;
	f->min_key = found + 1;
	return true;
}
/* Like fields_take(), but a missing key is an error. */
static inline void fields_require(struct fields *f, unsigned key)
{
	if (!fields_take(f, key))
		f->c->bad = true;
}
static inline void fields_end(struct fields *f)
{
	if (f->left)
		f->c->bad = true;
}
/* Consumes the next key, whatever it is, and returns it. There must be a field left. */
static inline uint64_t fields_next_key(struct fields *f)
{
	uint64_t key = cbor_expect(f->c, CBOR_UINT);

	if (key < f->min_key || key > UINT32_MAX)
		f->c->bad = true;
	f->left--;
	f->min_key = key + 1;
	return key;
}
static inline void fields_skip_value(struct fields *f)
{
	cbor_skip(f->c, CBOR_ANY, FIELDS_DEPTH_MAX);
}
/* Skips the fields that a later version has added after the last known key. Returns their
 * encoding. */
static inline struct bytes fields_skip_rest(struct fields *f, unsigned last_known)
{
	const uint8_t *start = f->c->p;

	f->min_key = last_known + 1;
	while (f->left && !f->c->bad) {
		fields_next_key(f);
		fields_skip_value(f);
	}
	return bytes_of(start, (size_t)(f->c->p - start));
}
/* These functions read a value: exactly n bytes, up to `max` bytes, up to `max` bytes of UTF-8,
 * or an integer up to `max`. */
static inline void fields_exact(struct fields *f, void *out, size_t n)
{
	size_t len;
	const uint8_t *p = cbor_string(f->c, CBOR_BYTES, n, &len);

	if (p && len == n)
		memcpy(out, p, n);
	else
		f->c->bad = true;
}
static inline struct bytes fields_bytes(struct fields *f, size_t max)
{
	struct bytes s;

	s.data = cbor_string(f->c, CBOR_BYTES, max, &s.len);
	return s;
}
static inline struct bytes fields_text(struct fields *f, size_t max)
{
	struct bytes s;

	s.data = cbor_string(f->c, CBOR_TEXT, max, &s.len);
	return s;
}
static inline uint64_t fields_uint(struct fields *f, uint64_t max)
{
	uint64_t v = cbor_expect(f->c, CBOR_UINT);

	if (v > max)
		f->c->bad = true;
	return f->c->bad ? 0 : v;
}

static inline uint32_t fields_nonzero_u32(struct fields *f)
{
	uint64_t v = fields_uint(f, UINT32_MAX);

	if (v == 0)
		f->c->bad = true;
	return (uint32_t)v;
}

/* These functions append a key and its value. */
static inline void fields_put_uint(struct buf *b, unsigned key, uint64_t v)
{
	cbor_put_head(b, CBOR_UINT, key);
	cbor_put_head(b, CBOR_UINT, v);
}
static inline void fields_put_bytes(struct buf *b, unsigned key, const void *p, size_t n)
{
	cbor_put_head(b, CBOR_UINT, key);
	cbor_put_bytes(b, CBOR_BYTES, p, n);
}
static inline void fields_put_text(struct buf *b, unsigned key, struct bytes s)
{
	cbor_put_head(b, CBOR_UINT, key);
	cbor_put_bytes(b, CBOR_TEXT, s.data, s.len);
}

#endif
