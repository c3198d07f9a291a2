#include "tools/quipu-bench/phrases.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/bytes.h"

#include <stdlib.h>
#include <string.h>

#define FILTER_BITS 25 /* one bit for each hash: 4 MiB */
#define DIFF_MAX (PHRASE_BYTES_MAX - 4)

const char *const phrase_forms[PHRASE_FORMS] = { "as it is", "in base64", "in UTF-16" };

struct phrase {
	uint8_t diff[DIFF_MAX]; /* each byte XOR the fourth after it */
	uint8_t n, form;	/* of diff */
	uint32_t text;
};

struct phrases {
	struct phrase *phrase;
	uint32_t n, *table, mask; /* index + 1, by hash; open addressing */
	uint64_t *filter;
};

/* Of the first 12 bytes. */
static inline uint64_t head(const uint8_t *p)
{
	uint64_t a, b;

	memcpy(&a, p, 8);
	memcpy(&b, p + 4, 8);
	return a ^ b;
}

static inline uint64_t mix(uint64_t v)
{
	return (v ^ v >> 29) * 0x9e3779b97f4a7c15u;
}

static void diff_of(uint8_t *out, const uint8_t *p, size_t n)
{
	size_t i;

	for (i = 0; i + 4 < n; i++)
		out[i] = p[i] ^ p[i + 4];
}

/* "hahahaha" and rows of dots say too little: other things look like them. */
static bool says_something(const uint8_t *diff, size_t n)
{
	bool seen[256] = { false };
	unsigned kinds = 0;
	size_t i;

	for (i = 0; i < n; i++) {
		kinds += diff[i] && !seen[diff[i]];
		seen[diff[i]] = true;
	}
	return kinds >= 7;
}

static void grow(struct phrases *f)
{
	uint32_t i, at;

	f->mask = f->mask ? 2 * f->mask + 1 : 65535;
	free(f->table);
	f->table = xcalloc((size_t)f->mask + 1, sizeof *f->table);
	f->phrase = xrealloc(f->phrase, ((size_t)f->mask + 1) / 2 * sizeof *f->phrase);
	for (i = 0; i < f->n; i++) {
		uint64_t h;

		memcpy(&h, f->phrase[i].diff, sizeof h);
		for (at = (uint32_t)(mix(h) >> 20) & f->mask; f->table[at]; at = (at + 1) & f->mask)
			;
		f->table[at] = i + 1;
	}
}

static void add(struct phrases *f, const uint8_t *p, size_t n, enum phrase_form form, uint32_t text)
{
	struct phrase x = { .n = (uint8_t)(n - 4), .form = (uint8_t)form, .text = text };
	uint64_t h = head(p);
	uint32_t at;

	diff_of(x.diff, p, n);
	if (!says_something(x.diff, x.n))
		return;
	if (f->n == (f->mask + 1) / 2)
		grow(f);
	for (at = (uint32_t)(mix(h) >> 20) & f->mask; f->table[at]; at = (at + 1) & f->mask) {
		const struct phrase *y = &f->phrase[f->table[at] - 1];

		if (y->n == x.n && memcmp(y->diff, x.diff, x.n) == 0)
			return; /* many say the same */
	}
	f->phrase[f->n] = x;
	f->table[at] = ++f->n;
	h = mix(h) >> (64 - FILTER_BITS);
	f->filter[h >> 6] |= 1ull << (h & 63);
}

/* From the character that three bytes begin, at each of the ways to stand in groups of
 * three: what comes before the text is not known. */
static void add_base64(struct phrases *f, const uint8_t *p, uint32_t text)
{
	unsigned skip, i;

	for (skip = 0; skip < 3; skip++) {
		struct buf b = BUF_INIT;

		base64url_put(&b, p + skip, PHRASE_BYTES / 4 * 3);
		AN(b.len == PHRASE_BYTES);
		add(f, b.data, b.len, PHRASE_BASE64, text);
		for (i = 0; i < b.len; i++)
			b.data[i] = b.data[i] == '-' ? '+' : b.data[i] == '_' ? '/' : b.data[i];
		add(f, b.data, b.len, PHRASE_BASE64, text);
		buf_release(&b);
	}
}

/* ASCII only; that is nearly all of them.  Big-endian is the same one byte later. */
static void add_utf16(struct phrases *f, const uint8_t *p, uint32_t text)
{
	uint8_t wide[PHRASE_BYTES_MAX] = { 0 };
	unsigned i;

	for (i = 0; i < PHRASE_BYTES_MAX / 2; i++) {
		if (p[i] > 127)
			return;
		wide[2 * i] = p[i];
	}
	add(f, wide, sizeof wide, PHRASE_UTF16, text);
}

struct phrases *phrases_new(const struct traffic *t)
{
	struct phrases *f = xcalloc(1, sizeof *f);
	uint32_t i, at;

	f->filter = xcalloc((1u << FILTER_BITS) / 64, sizeof *f->filter);
	grow(f);
	for (i = 0; i < t->n; i++) {
		const uint8_t *p = t->bytes.data + t->texts[i].at;

		if (t->texts[i].len < PHRASE_BYTES)
			continue;
		for (at = 0; at + PHRASE_BYTES <= t->texts[i].len; at += PHRASE_BYTES)
			add(f, p + at, PHRASE_BYTES, PHRASE_PLAIN, i);
		add_base64(f, p, i);
		add_utf16(f, p, i);
	}
	return f;
}

void phrases_free(struct phrases *f)
{
	if (!f)
		return;
	free(f->phrase);
	free(f->table);
	free(f->filter);
	free(f);
}

size_t phrases_count(const struct phrases *f)
{
	return f->n;
}

/* ---- finding -------------------------------------------------------------- */

static bool is_at(const struct phrase *x, const uint8_t *p, size_t left)
{
	unsigned i;

	if (left < x->n + 4u)
		return false;
	for (i = 0; i < x->n; i++)
		if ((p[i] ^ p[i + 4]) != x->diff[i])
			return false;
	return true;
}

static const struct phrase *look(const struct phrases *f, uint64_t h, const uint8_t *p, size_t left)
{
	uint32_t at;

	for (at = (uint32_t)(mix(h) >> 20) & f->mask; f->table[at]; at = (at + 1) & f->mask)
		if (is_at(&f->phrase[f->table[at] - 1], p, left))
			return &f->phrase[f->table[at] - 1];
	return NULL;
}

void phrases_find(const struct phrases *f, const void *bytes, size_t n,
		  bool (*found)(void *arg, const struct phrase_found *x), void *arg)
{
	const uint8_t *p = bytes;
	size_t i;

	for (i = 0; i + PHRASE_BYTES <= n; i++) {
		uint64_t h = head(p + i), bit;
		const struct phrase *x;

		if (h == 0)
			continue; /* most of a memory is zeros */
		bit = mix(h) >> (64 - FILTER_BITS);
		if (!(f->filter[bit >> 6] >> (bit & 63) & 1))
			continue;
		x = look(f, h, p + i, n - i);
		if (x) {
			const struct phrase_found it = { i, x->text, (enum phrase_form)x->form };

			if (!found(arg, &it))
				return;
			i += x->n;
		}
	}
}
