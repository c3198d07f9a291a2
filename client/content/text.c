/* Folds text for searching, and validates names.
 *
 * Indexing folds every stored message, and utf8proc's general algorithm is too slow for that.
 * Text is therefore split into segments that normalize independently: a base character and the
 * combining characters after it. A segment of one character, by far the most common kind, is
 * folded through a cache. */
#include "client/content/text.h"
#include "base/assert.h"
#include "base/codec/utf8.h"

#include <utf8proc.h>

#define NFC (UTF8PROC_STABLE | UTF8PROC_COMPOSE)
#define NFKC_CASEFOLD (NFC | UTF8PROC_COMPAT | UTF8PROC_CASEFOLD | UTF8PROC_IGNORE)
#define REPLACEMENT 0xfffd
#define EXPANSION_MAX 18 /* code points that one can decompose into (U+FDFA) */
/* Code points per segment. Reordering takes quadratic time, so longer runs of combining marks are
 * split, as in the Stream-Safe Text Format (Unicode Standard Annex #15). */
#define SEGMENT_MAX 32
#define CACHE_SIZE 8192

/* How a code point folds. Unless the bit FOLD_COMPLEX is set, the other bits are the result. */
enum {
	FOLD_COMPLEX = 1 << 24, /* the result is not a single code point */
	FOLD_JOINS = 1 << 25,	/* it continues the segment of the preceding character */
	FOLD_VALUE = FOLD_COMPLEX - 1,
};

/* Decodes the code point at the start of the n > 0 bytes and returns its length. An invalid byte
 * yields -1 and has length 1. */
static inline size_t decode(const uint8_t *p, size_t n, int32_t *c)
{
	utf8proc_ssize_t len;

	if (p[0] < 0x80) {
		*c = p[0];
		return 1;
	}
	if (p[0] >= 0xc2 && p[0] < 0xe0 && n > 1 && (p[1] & 0xc0) == 0x80) {
		*c = (p[0] & 0x1f) << 6 | (p[1] & 0x3f);
		return 2;
	}
	len = utf8proc_iterate(p, n < 4 ? (utf8proc_ssize_t)n : 4, c);
	return len > 0 ? (size_t)len : 1;
}

static void terminate(struct buf *b)
{
	*buf_reserve(b, 1) = 0;
}

/* ---- Folding ----------------------------------------------------------------------------- */

/* Returns true if normalization can reorder `c` or compose it with an earlier character. Apart
 * from marks, that applies to Hangul vowels and final consonants, and to one Kirat Rai vowel. */
static bool is_combining(int32_t c)
{
	utf8proc_category_t category = utf8proc_category(c);

	return (category >= UTF8PROC_CATEGORY_MN && category <= UTF8PROC_CATEGORY_ME) ||
	       (c >= 0x1160 && c <= 0x11ff) || c == 0x16d67;
}

static uint32_t classify(int32_t c)
{
	int32_t folded[EXPANSION_MAX];
	utf8proc_ssize_t n = utf8proc_decompose_char(c, folded, EXPANSION_MAX, NFKC_CASEFOLD, NULL);
	uint32_t joins;

	if (n <= 0 || n > EXPANSION_MAX)
		return FOLD_COMPLEX | FOLD_JOINS;
	joins = is_combining(folded[0]) ? FOLD_JOINS : 0;
	n = utf8proc_normalize_utf32(folded, n, NFC);
	return joins | (n == 1 ? (uint32_t)folded[0] : FOLD_COMPLEX);
}

/* Returns classify(c). An entry holds its key and value in one word, so threads can share it. */
static inline uint32_t lookup(int32_t c)
{
	static uint64_t cache[CACHE_SIZE];
	uint64_t *slot = &cache[c % CACHE_SIZE], entry = __atomic_load_n(slot, __ATOMIC_RELAXED);

	if (entry >> 32 != (uint64_t)c) {
		entry = (uint64_t)c << 32 | classify(c);
		__atomic_store_n(slot, entry, __ATOMIC_RELAXED);
	}
	return (uint32_t)entry;
}

/* Appends the folded segment that starts at p, and returns its end. */
static const uint8_t *fold_segment(struct buf *out, const uint8_t *p, const uint8_t *end)
{
	static thread_local int32_t folded[SEGMENT_MAX * EXPANSION_MAX + 1];
	const uint8_t *next = p;
	utf8proc_ssize_t n;

	for (unsigned i = 0; i < SEGMENT_MAX && next < end; i++) {
		int32_t c;
		size_t len = decode(next, (size_t)(end - next), &c);

		if (i && (c < 0x80 || !(lookup(c) & FOLD_JOINS)))
			break;
		next += len;
	}
	n = utf8proc_decompose(p, next - p, folded, SEGMENT_MAX * EXPANSION_MAX, NFKC_CASEFOLD);
	AN(n >= 0 && n <= SEGMENT_MAX * EXPANSION_MAX);
	buf_put(out, folded, (size_t)utf8proc_reencode(folded, n, NFC));
	memset(folded, 0, (size_t)n * sizeof *folded);
	return next;
}

/* Returns true if the combining character c can simply follow `previous`, the folded character
 * before it. That spares most vowel signs of Indic scripts and Thai the general algorithm. */
static bool is_independent(int32_t previous, int32_t c)
{
	int32_t pair[2] = { previous, c };

	if (!previous)
		return false;
	if (utf8proc_get_property(c)->combining_class) {
		const utf8proc_property_t *before = utf8proc_get_property(previous);

		if (before->combining_class || before->decomp_seqindex != UINT16_MAX)
			return false;
	}
	return utf8proc_normalize_utf32(pair, 2, NFC) == 2;
}

void text_fold(struct buf *out, struct bytes text)
{
	const uint8_t *p = text.data, *end = text.len ? p + text.len : p, *segment = p;
	size_t segment_out = 0; /* where the folded form of `segment` starts */
	int32_t previous = 0;	/* the last folded character, or 0 if unknown */

	buf_clear(out);
	buf_reserve(out, text.len + 4);
	while (p < end) {
		size_t len, room = (size_t)(end - p) + 4;
		uint32_t fold;
		int32_t c;

		if (out->cap - out->len < room)
			buf_reserve(out, room);
		if (*p < 0x80) {
			uint8_t *to = out->data + out->len;

			for (; p < end && *p < 0x80; p++)
				*to++ = (uint8_t)(*p + ((uint8_t)(*p - 'A') < 26 ? 'a' - 'A' : 0));
			out->len = (size_t)(to - out->data);
			segment = p - 1;
			segment_out = out->len - 1;
			previous = to[-1];
			continue;
		}
		len = decode(p, (size_t)(end - p), &c);
		fold = c < 0 ? REPLACEMENT : lookup(c);
		if (!(fold & FOLD_JOINS)) {
			segment = p;
			segment_out = out->len;
		}
		if (fold & FOLD_COMPLEX ||
		    (fold & FOLD_JOINS &&
		     !is_independent(previous, (int32_t)(fold & FOLD_VALUE)))) {
			out->len = segment_out;
			p = segment = fold_segment(out, segment, end);
			segment_out = out->len;
			previous = 0;
			continue;
		}
		previous = (int32_t)(fold & FOLD_VALUE);
		out->len += (size_t)utf8proc_encode_char(previous, out->data + out->len);
		p += len;
		if (c < 0 || p - segment > SEGMENT_MAX) { /* fold_segment() must reach p */
			segment = p;
			segment_out = out->len;
		}
	}
	terminate(out);
}

/* Returns the character that replaces the folded `c` in a search, or 0 if it is omitted. The result
 * is never longer in UTF-8. fold() in client/web/app/chats/model.ts has the same rules. */
static int32_t base_letter(int32_t c)
{
	const utf8proc_property_t *property;
	int32_t parts[EXPANSION_MAX];

	if (c == 0x2018 || c == 0x2019)
		return '\'';
	if (c == 0x640 || c == 0x93c) /* tatweel and nukta */
		return 0;
	if (c >= 0x700 && (c < 0x1e00 || c > 0x1fff))
		return c;
	property = utf8proc_get_property(c);
	if (property->category == UTF8PROC_CATEGORY_MN)
		return 0;
	if (property->decomp_seqindex != UINT16_MAX &&
	    utf8proc_decompose_char(c, parts, EXPANSION_MAX, UTF8PROC_DECOMPOSE, NULL) > 0)
		c = parts[0];
	switch (c) {
	case 0xf8: /* o with stroke */
		return 'o';
	case 0x111: /* d with stroke */
		return 'd';
	case 0x131: /* dotless i */
		return 'i';
	case 0x142: /* l with stroke */
		return 'l';
	case 0x6a9: /* the kaf of Persian and Urdu keyboards */
		return 0x643;
	case 0x649: /* alef maksura */
	case 0x6cc: /* the yeh of those keyboards */
		return 0x64a;
	default:
		return c;
	}
}

void text_fold_for_search(struct buf *out, struct bytes text)
{
	uint8_t *to, *end;

	text_fold(out, text);
	to = out->data;
	end = to + out->len;
	for (const uint8_t *p = to; p < end;) {
		int32_t c;

		if (*p < 0x80) {
			*to++ = *p++;
			continue;
		}
		p += decode(p, (size_t)(end - p), &c);
		c = base_letter(c);
		if (c)
			to += utf8proc_encode_char(c, to);
	}
	memset(to, 0, (size_t)(end - to));
	out->len = (size_t)(to - out->data);
}

bool text_next_word(struct bytes *rest, struct bytes *word)
{
	size_t start = 0, end;

	while (start < rest->len && rest->data[start] <= ' ')
		start++;
	if (start == rest->len)
		return false;
	for (end = start; end < rest->len && rest->data[end] > ' ';)
		end++;
	*word = bytes_of(rest->data + start, end - start);
	*rest = bytes_of(rest->data + end, rest->len - end);
	return true;
}

bool text_contains(struct bytes text, struct bytes needle)
{
	struct bytes word;

	while (text_next_word(&needle, &word))
		if (!memmem(text.data, text.len, word.data, word.len))
			return false;
	return true;
}

/* ---- Names ------------------------------------------------------------------------------- */

static bool is_space(int32_t c)
{
	return (c >= '\t' && c <= '\r') || utf8proc_category(c) == UTF8PROC_CATEGORY_ZS;
}

static struct bytes trim(struct bytes s)
{
	size_t start = s.len, end = s.len, len;
	int32_t c;

	for (size_t i = 0; i < s.len; i += len) {
		len = decode(s.data + i, s.len - i, &c);
		if (is_space(c))
			continue;
		if (start == s.len)
			start = i;
		end = i + len;
	}
	return start == s.len ? bytes_of(NULL, 0) : bytes_of(s.data + start, end - start);
}

/* The Hangul fillers are letters and the blank Braille pattern is a symbol, but all are blank. */
static bool is_visible(int32_t c)
{
	const utf8proc_property_t *property = utf8proc_get_property(c);

	return !is_space(c) && !is_combining(c) && !property->ignorable &&
	       property->category != UTF8PROC_CATEGORY_CF && c != 0x115f && c != 0x3164 &&
	       c != 0xffa0 && c != 0x2800;
}

static int check_name(struct bytes name, struct err *e)
{
	bool visible = false;
	int32_t c;

	for (size_t i = 0; i < name.len;) {
		i += decode(name.data + i, name.len - i, &c);
		if (utf8proc_category(c) == UTF8PROC_CATEGORY_CC || c == 0x2028 || c == 0x2029)
			return err_set(e, ERR_INVALID,
				       "the name contains a control character or line break");
		if ((c >= 0x202a && c <= 0x202e) || (c >= 0x2066 && c <= 0x2069))
			return err_set(e, ERR_INVALID,
				       "the name contains a text direction control character");
		visible = visible || is_visible(c);
	}
	return visible ? 0 : err_set(e, ERR_INVALID, "the name is empty or invisible");
}

int text_normalize_name(struct buf *out, struct bytes name, size_t max, struct err *e)
{
	size_t len;
	int rv;

	buf_clear(out);
	terminate(out);
	if (!utf8_valid(name.data, name.len))
		return err_set(e, ERR_INVALID, "the name is not valid UTF-8");
	name = trim(name);
	rv = check_name(name, e);
	if (rv)
		return rv;
	len = name.len;
	/* NFC shrinks text by less than a factor of 4, and no code point decomposes canonically
	 * into more than twice as many code points as it has bytes. */
	if (len / 4 <= max) {
		int32_t *work = (void *)buf_reserve(out, (2 * len + 1) * sizeof *work);
		utf8proc_ssize_t size = (utf8proc_ssize_t)len;
		utf8proc_ssize_t n = utf8proc_decompose(name.data, size, work, 2 * size, NFC);

		AN(n > 0 && n <= 2 * size);
		len = (size_t)utf8proc_reencode(work, n, NFC);
	}
	if (len > max) {
		terminate(out);
		return err_set(e, ERR_INVALID, "the name is %zu bytes, the limit is %zu", len, max);
	}
	out->len = len;
	return 0;
}

size_t text_prefix(struct bytes text, size_t max)
{
	int32_t previous = 0, state = 0, c;
	size_t boundary = 0, len;

	if (text.len <= max)
		return text.len;
	for (size_t i = 0; i <= max; i += len) {
		len = decode(text.data + i, text.len - i, &c);
		if (c < 0)
			c = REPLACEMENT;
		if (i && utf8proc_grapheme_break_stateful(previous, c, &state))
			boundary = i;
		previous = c;
	}
	return boundary;
}

void text_compose(struct buf *out, struct bytes text)
{
	utf8proc_ssize_t n = utf8proc_decompose(text.data, (utf8proc_ssize_t)text.len, NULL, 0,
						NFC);
	int32_t *points;

	buf_clear(out);
	if (n <= 0) {
		buf_put(out, text.data, text.len);
		return;
	}
	points = (void *)buf_reserve(out, ((size_t)n + 1) * sizeof *points);
	utf8proc_decompose(text.data, (utf8proc_ssize_t)text.len, points, n, NFC);
	out->len = (size_t)utf8proc_reencode(points, n, NFC);
}

/* ---- Word boundaries --------------------------------------------------------------------- */

enum text_class text_classify(struct bytes text, size_t *len)
{
	const utf8proc_property_t *property;
	int32_t c;

	*len = decode(text.data, text.len, &c);
	property = utf8proc_get_property(c);
	if (is_space(c))
		return TEXT_SPACE;
	if (property->ignorable)
		return TEXT_IGNORABLE;
	/* That range adds flags, skin tones, and emoji that are newer than utf8proc. */
	if (property->boundclass == UTF8PROC_BOUNDCLASS_EXTENDED_PICTOGRAPHIC ||
	    (c >= 0x1f000 && c <= 0x1faff))
		return TEXT_EMOJI;
	switch (property->category) {
	case UTF8PROC_CATEGORY_LU:
	case UTF8PROC_CATEGORY_LL:
	case UTF8PROC_CATEGORY_LT:
	case UTF8PROC_CATEGORY_LO:
	case UTF8PROC_CATEGORY_ND:
	case UTF8PROC_CATEGORY_NL:
	case UTF8PROC_CATEGORY_NO:
		return TEXT_LETTER;
	case UTF8PROC_CATEGORY_PS:
	case UTF8PROC_CATEGORY_PI:
	case UTF8PROC_CATEGORY_SC:
		return c < 0x80 ? TEXT_OTHER : TEXT_OPENING;
	case UTF8PROC_CATEGORY_PE:
	case UTF8PROC_CATEGORY_PF:
	case UTF8PROC_CATEGORY_PD:
	case UTF8PROC_CATEGORY_PO:
		if (c == 0xa1 || c == 0xbf) /* the inverted marks of Spanish */
			return TEXT_OPENING;
		return c < 0x80 ? TEXT_OTHER : TEXT_PUNCTUATION;
	default:
		return TEXT_OTHER;
	}
}
