/* Multi-pattern search for corpus fragments. A one-hash Bloom filter rejects most positions,
 * and a hash table confirms the rest. */
#include "tests/harness/correctness/phrases.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/bytes.h"

#include <stdlib.h>
#include <string.h>

#define DIFF_MAX (PHRASE_BYTES_MAX - 4)

const char *const phrase_forms[PHRASE_FORMS] = { "as plain text", "in base64", "in UTF-16" };

struct phrase {
	uint8_t diff[DIFF_MAX]; /* diff[i] = text[i] ^ text[i + 4] */
	uint8_t n, form;	/* n is the length of `diff` */
	uint32_t text;
};

struct phrases {
	struct phrase *phrase;
	uint32_t n, *table, mask; /* open-addressing table of phrase index + 1 */
	uint64_t *filter;	  /* Bloom filter with one hash function; one word per table slot */
};

/* Returns the first 8 difference bytes, which cover 12 input bytes. */
static inline uint64_t prefix_key(const uint8_t *p)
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

static void compute_diff(uint8_t *out, const uint8_t *p, size_t n)
{
	size_t i;

	for (i = 0; i + 4 < n; i++)
		out[i] = p[i] ^ p[i + 4];
}

/* Rejects repetitive text such as "hahahaha", which would cause false matches. */
static bool is_distinctive(const uint8_t *diff, size_t n)
{
	bool seen[256] = { false };
	unsigned distinct = 0;
	size_t i;

	for (i = 0; i < n; i++) {
		distinct += diff[i] && !seen[diff[i]];
		seen[diff[i]] = true;
	}
	return distinct >= 7;
}

static void grow_table(struct phrases *set)
{
	uint32_t i, at;

	set->mask = set->mask ? 2 * set->mask + 1 : 4095;
	free(set->table);
	set->table = xcalloc((size_t)set->mask + 1, sizeof *set->table);
	set->phrase = xrealloc(set->phrase, ((size_t)set->mask + 1) / 2 * sizeof *set->phrase);
	for (i = 0; i < set->n; i++) {
		uint64_t h;

		memcpy(&h, set->phrase[i].diff, sizeof h);
		for (at = (uint32_t)(mix(h) >> 20) & set->mask; set->table[at];
		     at = (at + 1) & set->mask)
			;
		set->table[at] = i + 1;
	}
}

static void add_phrase(struct phrases *set, const uint8_t *p, size_t n, enum phrase_form form,
		       uint32_t text)
{
	struct phrase x = { .n = (uint8_t)(n - 4), .form = (uint8_t)form, .text = text };
	uint64_t h = prefix_key(p);
	uint32_t at;

	compute_diff(x.diff, p, n);
	if (!is_distinctive(x.diff, x.n))
		return;
	if (set->n == (set->mask + 1) / 2)
		grow_table(set);
	for (at = (uint32_t)(mix(h) >> 20) & set->mask; set->table[at]; at = (at + 1) & set->mask) {
		const struct phrase *y = &set->phrase[set->table[at] - 1];

		if (y->n == x.n && memcmp(y->diff, x.diff, x.n) == 0)
			return; /* duplicate phrase */
	}
	set->phrase[set->n] = x;
	set->table[at] = ++set->n;
}

/* Adds the base64 forms for all three alignments, because the text's offset in the encoded data
 * is unknown. */
static void add_base64(struct phrases *set, const uint8_t *p, uint32_t text)
{
	unsigned skip, i;

	for (skip = 0; skip < 3; skip++) {
		struct buf b = BUF_INIT;

		base64url_put(&b, p + skip, PHRASE_BYTES / 4 * 3);
		AN(b.len == PHRASE_BYTES);
		add_phrase(set, b.data, b.len, PHRASE_BASE64, text);
		for (i = 0; i < b.len; i++)
			b.data[i] = b.data[i] == '-' ? '+' : b.data[i] == '_' ? '/' : b.data[i];
		add_phrase(set, b.data, b.len, PHRASE_BASE64, text);
		buf_release(&b);
	}
}

/* Adds the UTF-16LE form of ASCII text. It also matches UTF-16BE, one byte later. */
static void add_utf16(struct phrases *set, const uint8_t *p, uint32_t text)
{
	uint8_t wide[PHRASE_BYTES_MAX] = { 0 };
	unsigned i;

	for (i = 0; i < PHRASE_BYTES_MAX / 2; i++) {
		if (p[i] > 127)
			return;
		wide[2 * i] = p[i];
	}
	add_phrase(set, wide, sizeof wide, PHRASE_UTF16, text);
}

static inline uint64_t filter_bit(const struct phrases *set, uint64_t key)
{
	return mix(key) >> 32 & ((uint64_t)set->mask << 6 | 63);
}

/* The search reads the filter once per input byte, so a small set must fit in the CPU's cache. */
static void build_filter(struct phrases *set)
{
	set->filter = xcalloc((size_t)set->mask + 1, sizeof *set->filter);
	for (uint32_t i = 0; i < set->n; i++) {
		uint64_t key, bit;

		memcpy(&key, set->phrase[i].diff, sizeof key);
		bit = filter_bit(set, key);
		set->filter[bit >> 6] |= 1ull << (bit & 63);
	}
}

struct phrases *phrases_new(const struct traffic *t)
{
	struct phrases *set = xcalloc(1, sizeof *set);
	uint32_t i, at;

	grow_table(set);
	for (i = 0; i < t->n; i++) {
		const uint8_t *p = t->bytes.data + t->messages[i].offset;

		if (t->messages[i].len < PHRASE_BYTES)
			continue;
		for (at = 0; at + PHRASE_BYTES <= t->messages[i].len; at += PHRASE_BYTES)
			add_phrase(set, p + at, PHRASE_BYTES, PHRASE_PLAIN, i);
		add_base64(set, p, i);
		add_utf16(set, p, i);
	}
	build_filter(set);
	return set;
}

void phrases_free(struct phrases *set)
{
	if (!set)
		return;
	free(set->phrase);
	free(set->table);
	free(set->filter);
	free(set);
}

size_t phrases_count(const struct phrases *set)
{
	return set->n;
}

/* ---- Searching --------------------------------------------------------------------------- */

static bool matches_at(const struct phrase *x, const uint8_t *p, size_t left)
{
	unsigned i;

	if (left < x->n + 4u)
		return false;
	for (i = 0; i < x->n; i++)
		if ((p[i] ^ p[i + 4]) != x->diff[i])
			return false;
	return true;
}

static const struct phrase *lookup_phrase(const struct phrases *set, uint64_t h, const uint8_t *p,
					  size_t left)
{
	uint32_t at;

	for (at = (uint32_t)(mix(h) >> 20) & set->mask; set->table[at]; at = (at + 1) & set->mask)
		if (matches_at(&set->phrase[set->table[at] - 1], p, left))
			return &set->phrase[set->table[at] - 1];
	return NULL;
}

void phrases_find(const struct phrases *set, const void *bytes, size_t n,
		  bool (*found)(void *arg, const struct phrase_match *x), void *arg)
{
	static const uint8_t zeros[4096];
	const uint8_t *p = bytes;
	size_t i;

	for (i = 0; i + PHRASE_BYTES <= n; i++) {
		uint64_t h = prefix_key(p + i), bit;
		const struct phrase *x;

		if (h == 0) { /* most of a server's memory and journal is zero */
			if (i % sizeof zeros == 0 && n - i >= sizeof zeros &&
			    !memcmp(p + i, zeros, sizeof zeros))
				i += sizeof zeros - PHRASE_BYTES;
			continue;
		}
		bit = filter_bit(set, h);
		if (!(set->filter[bit >> 6] >> (bit & 63) & 1))
			continue;
		x = lookup_phrase(set, h, p + i, n - i);
		if (x) {
			const struct phrase_match match = { i, x->text, (enum phrase_form)x->form };

			if (!found(arg, &match))
				return;
			i += x->n;
		}
	}
}
