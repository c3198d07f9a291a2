/* Helpers for CBOR maps (base/codec/cbor.h) whose keys are integers below 24. Keys are written
 * in ascending order, so a decoder reads them in a single pass:
 *
 *   struct fields f = fields_begin(&c);
 *   if (fields_take(&f, 1)) a = fields_uint(&f, UINT32_MAX);
 *   if (fields_take(&f, 2)) b = fields_bytes(&f, MAX);
 *   fields_end(&f);
 *
 * An unknown, duplicate or misordered key remains unread, which fields_end() treats as an
 * error. All errors set the cursor's `bad` flag.
 *
 * Headers under client/ describe a map as {key name type, ...}. The types are u (unsigned
 * integer), s (text), b (bytes) and bN (exactly N bytes). */
#ifndef QUIPU_CLIENT_E2EE_FIELDS_H
#define QUIPU_CLIENT_E2EE_FIELDS_H

#include "base/codec/cbor.h"

#include <string.h>

/* A borrowed byte range. p may be NULL if n is 0. */
struct span {
	const uint8_t *p;
	size_t n;
};

static inline struct span span_of(const void *p, size_t n)
{
	return (struct span){ p, n };
}
static inline struct span span_text(const char *s)
{
	return (struct span){ (const uint8_t *)s, strlen(s) };
}

struct fields {
	struct cursor *c;
	uint64_t left; /* fields not yet read */
};

static inline struct fields fields_begin(struct cursor *c)
{
	struct fields f = { c, cbor_expect(c, CBOR_MAP) };

	return f;
}
/* Consumes the next key and returns true if it equals `key`. The caller then reads the value. */
static inline bool fields_take(struct fields *f, unsigned key)
{
	if (f->c->bad || f->left == 0 || cursor_left(f->c) == 0 || *f->c->p != key)
		return false;
	f->c->p++;
	f->left--;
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
static inline struct span fields_bytes(struct fields *f, size_t max)
{
	struct span s;

	s.p = cbor_string(f->c, CBOR_BYTES, max, &s.n);
	return s;
}
static inline struct span fields_text(struct fields *f, size_t max)
{
	struct span s;

	s.p = cbor_string(f->c, CBOR_TEXT, max, &s.n);
	return s;
}
static inline uint64_t fields_uint(struct fields *f, uint64_t max)
{
	uint64_t v = cbor_expect(f->c, CBOR_UINT);

	if (v > max)
		f->c->bad = true;
	return f->c->bad ? 0 : v;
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
static inline void fields_put_text(struct buf *b, unsigned key, struct span s)
{
	cbor_put_head(b, CBOR_UINT, key);
	cbor_put_bytes(b, CBOR_TEXT, s.p, s.n);
}

#endif
