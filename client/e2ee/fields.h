/* What the contents of this folder are written in: CBOR maps (base/codec/cbor.h) whose keys
 * are numbers below 24 that a table in the owner's header explains.  Written in
 * ascending order, read in one pass without a loop:
 *
 *	struct fields f = fields_of(&c);
 *	if (fields_take(&f, 1)) a = cbor_want(f.c, CBOR_UINT);
 *	if (fields_take(&f, 2)) b = fields_bytes(&f, MAX);
 *	fields_end(&f);
 *
 * A key that is unknown, doubled or out of order is still there at the end, and bad. */
#ifndef QUIPU_CLIENT_E2EE_FIELDS_H
#define QUIPU_CLIENT_E2EE_FIELDS_H

#include "base/codec/cbor.h"

#include <string.h>

/* Borrowed bytes or text; p is NULL when there are none. */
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
	uint64_t left; /* members not yet read */
};

static inline struct fields fields_of(struct cursor *c)
{
	struct fields f = { c, cbor_want(c, CBOR_MAP) };

	return f;
}
/* Is this the next key?  Then it is read, and its value comes next. */
static inline bool fields_take(struct fields *f, unsigned key)
{
	if (f->c->bad || f->left == 0 || cursor_left(f->c) == 0 || *f->c->p != key)
		return false;
	f->c->p++;
	f->left--;
	return true;
}
/* The same for one that must be there. */
static inline void fields_need(struct fields *f, unsigned key)
{
	if (!fields_take(f, key))
		f->c->bad = true;
}
static inline void fields_end(struct fields *f)
{
	if (f->left)
		f->c->bad = true;
}
/* A value: bytes of exactly n, of 0 to max; UTF-8 of 0 to max; a number <= max. */
static inline void fields_exact(struct fields *f, void *out, size_t n)
{
	size_t got;
	const uint8_t *p = cbor_string(f->c, CBOR_BYTES, n, &got);

	if (p && got == n)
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
	uint64_t v = cbor_want(f->c, CBOR_UINT);

	if (v > max)
		f->c->bad = true;
	return f->c->bad ? 0 : v;
}

/* Writers: a key below 24 and its value. */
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
