/* Encodes, decodes and validates deterministic CBOR (RFC 8949, section 4.2). */
#include "base/codec/cbor.h"
#include "base/codec/utf8.h"

#define JSON_INTEGER_MAX ((1ull << 53) - 1)

void cbor_put_bytes(struct buf *b, enum cbor_major major, const void *p, size_t n)
{
	uint8_t *o = buf_reserve(b, CBOR_HEAD_MAX + n);
	uint8_t *at = cbor_head_at(o, major, n);

	if (n)
		memcpy(at, p, n);
	b->len += (size_t)(at - o) + n;
}

void cbor_put_text(struct buf *b, const char *s)
{
	cbor_put_bytes(b, CBOR_TEXT, s, strlen(s));
}

uint64_t cbor_expect(struct cursor *c, enum cbor_major major)
{
	uint64_t v;

	if (cbor_head(c, &v) != major)
		c->bad = true;
	/* An array element takes at least one byte, and a map entry at least two. */
	if ((major == CBOR_ARRAY && v > cursor_left(c)) ||
	    (major == CBOR_MAP && v > cursor_left(c) / 2))
		c->bad = true;
	return c->bad ? 0 : v;
}

const uint8_t *cbor_string(struct cursor *c, enum cbor_major major, size_t max, size_t *n)
{
	uint64_t v = cbor_expect(c, major);
	const uint8_t *p;

	*n = 0;
	if (c->bad || v > max || v > cursor_left(c)) {
		c->bad = true;
		return NULL;
	}
	p = cursor_bytes(c, (size_t)v);
	if (major == CBOR_TEXT && !utf8_valid(p, (size_t)v)) {
		c->bad = true;
		return NULL;
	}
	*n = (size_t)v;
	return p;
}

void cbor_put_uint_at(struct buf *b, unsigned key, uint64_t v)
{
	cbor_put_head(b, CBOR_UINT, key);
	cbor_put_head(b, CBOR_UINT, v);
}

void cbor_put_bytes_at(struct buf *b, unsigned key, const void *p, size_t n)
{
	cbor_put_head(b, CBOR_UINT, key);
	cbor_put_bytes(b, CBOR_BYTES, p, n);
}

void cbor_expect_key(struct cursor *c, unsigned key)
{
	if (cbor_expect(c, CBOR_UINT) != key)
		c->bad = true;
}

uint64_t cbor_uint_at(struct cursor *c, unsigned key, uint64_t max)
{
	uint64_t v;

	cbor_expect_key(c, key);
	v = cbor_expect(c, CBOR_UINT);
	if (v > max)
		c->bad = true;
	return c->bad ? 0 : v;
}

void cbor_bytes_at(struct cursor *c, unsigned key, void *out, size_t n)
{
	const uint8_t *p;
	size_t len;

	cbor_expect_key(c, key);
	p = cbor_string(c, CBOR_BYTES, n, &len);
	if (p && len == n)
		memcpy(out, p, n);
	else
		c->bad = true;
}

/* Returns true if encoded key `a` sorts strictly after `b` (RFC 8949, section 4.2.1). */
static bool key_sorts_after(const uint8_t *a, size_t a_len, const uint8_t *b, size_t b_len)
{
	int rv = memcmp(a, b, a_len < b_len ? a_len : b_len);

	return rv > 0 || (rv == 0 && a_len > b_len);
}

static void skip_map(struct cursor *c, uint64_t n, enum cbor_kind kind, unsigned depth)
{
	const uint8_t *last = NULL, *key;
	size_t last_len = 0, len;

	for (; n && !c->bad; n--) {
		key = c->p;
		if (kind == CBOR_JSON_SAFE && cursor_left(c) && *key >> 5 != CBOR_TEXT)
			c->bad = true;
		cbor_skip(c, kind, depth);
		if (c->bad)
			return;
		len = (size_t)(c->p - key);
		if (last && !key_sorts_after(key, len, last, last_len)) {
			c->bad = true;
			return;
		}
		last = key;
		last_len = len;
		cbor_skip(c, kind, depth);
	}
}

void cbor_skip(struct cursor *c, enum cbor_kind kind, unsigned depth)
{
	const uint8_t *start = c->p;
	uint64_t v;
	size_t n;

	switch (cbor_head(c, &v)) {
	case CBOR_UINT:
		if (kind == CBOR_JSON_SAFE && v > JSON_INTEGER_MAX)
			c->bad = true;
		return;
	case CBOR_NINT:
		if (kind == CBOR_JSON_SAFE)
			c->bad = true;
		return;
	case CBOR_SIMPLE:
		return;
	case CBOR_BYTES:
		if (kind == CBOR_JSON_SAFE)
			c->bad = true;
		else if (v > cursor_left(c))
			c->bad = true;
		else
			cursor_bytes(c, (size_t)v);
		return;
	case CBOR_TEXT:
		c->p = start;
		cbor_string(c, CBOR_TEXT, SIZE_MAX, &n);
		return;
	case CBOR_ARRAY:
		if (depth == 0 || v > cursor_left(c))
			c->bad = true;
		for (; v && !c->bad; v--)
			cbor_skip(c, kind, depth - 1);
		return;
	case CBOR_MAP:
		if (depth == 0 || v > cursor_left(c) / 2)
			c->bad = true;
		else
			skip_map(c, v, kind, depth - 1);
		return;
	}
	c->bad = true;
}
