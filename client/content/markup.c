/* Parses and writes formatting markers. See markup.h.
 *
 * The same characters are also punctuation, operators, and parts of names and emoticons. Removing
 * one by mistake changes the message, whereas leaving a marker only looks plain, so every doubtful
 * case stays as it was written.
 *
 * A first pass finds code, in which nothing is a marker. A second pass finds the other styles. An
 * opening marker can pair only with the next one of its kind, so both passes take linear time. */
#include "base/alloc.h"
#include "client/content/markup.h"
#include "client/content/text.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define FENCE "```"
#define EMPHASIS "*_~" /* in the order of enum quipu_style */
/* The ASCII characters that may stand between the edge of a word and a marker. */
#define BEFORE_OPENER "{([\"'\\"
#define AFTER_CLOSER ".,;:!?)]}\"'"
/* Those that may precede the first letter of an emphasis. */
#define BEFORE_LETTER EMPHASIS "{([\"'@#$+-\\"
/* After these, a marker is a wildcard, an operator or the mouth of an emoticon. */
#define NOT_BEFORE_CLOSER "/([{^-<>;=|&"

/* ---- Editing ----------------------------------------------------------------------------- */

void rich_text_init(struct rich_text *t, struct bytes text, const struct quipu_range *ranges,
		    size_t n)
{
	buf_init(&t->text);
	/* Growing the buffer would leave copies of the plaintext in freed memory. */
	buf_reserve(&t->text, 2 * text.len + n * RANGE_MENTION_LEN + 1);
	buf_put(&t->text, text.data, text.len);
	for (t->ranges.n = 0; t->ranges.n < n; t->ranges.n++)
		t->ranges.items[t->ranges.n] = ranges[t->ranges.n];
}

/* Replaces `removed` bytes at `at`. A pure insertion at the edge of a range stays outside it. */
static void splice(struct rich_text *t, size_t at, size_t removed, const char *inserted)
{
	size_t n = strlen(inserted), after = at + removed;

	buf_reserve(&t->text, n);
	memmove(t->text.data + at + n, t->text.data + after, t->text.len - after);
	memcpy(t->text.data + at, inserted, n);
	t->text.len = t->text.len - removed + n;
	for (struct quipu_range *r = t->ranges.items; r < t->ranges.items + t->ranges.n; r++) {
		size_t start = r->start, end = range_end(r);

		if (start > at || start == after)
			start = at + n + (start > after ? start - after : 0);
		if (end > at)
			end = at + n + (end > after ? end - after : 0);
		r->start = (uint32_t)start;
		r->length = (uint32_t)(end > start ? end - start : 0);
	}
}

void markup_hide_names(struct rich_text *t)
{
	char token[RANGE_MENTION_LEN + 1];

	for (struct quipu_range *r = t->ranges.items; r < t->ranges.items + t->ranges.n; r++) {
		if (r->style != QUIPU_STYLE_MENTION)
			continue;
		snprintf(token, sizeof token, "@%016" PRIx64, r->account);
		splice(t, r->start, r->length, token);
	}
}

/* ---- Finding markers --------------------------------------------------------------------- */

/* What a byte of the text is. */
enum role {
	ROLE_TEXT,
	ROLE_OPAQUE,  /* part of code or of a mention */
	ROLE_MARKER,  /* part of a marker that takes effect */
	ROLE_ESCAPE,  /* the backslash before an escaped marker */
	ROLE_ESCAPED, /* part of that marker */
};

struct scanner {
	struct bytes text;
	uint8_t *roles;
	bool code;	      /* this is the first pass */
	struct ranges ranges; /* the given ones and those found, with offsets into `text` */
	/* The markers that need one more backslash to stay as they are, or NULL. */
	bool *to_escape;
};

static bool is_one_of(const struct scanner *s, size_t at, const char *set)
{
	return s->text.data[at] && strchr(set, s->text.data[at]);
}

static bool follows_backslash(const struct scanner *s, size_t at)
{
	return at && s->text.data[at - 1] == '\\' && s->roles[at - 1] == ROLE_TEXT;
}

/* Returns the class of the character that contains the byte `at`, and sets *end to its end. */
static enum text_class class_at(const struct scanner *s, size_t at, size_t *end)
{
	enum text_class class;

	while ((s->text.data[at] & 0xc0) == 0x80)
		at--;
	class = text_classify(bytes_of(s->text.data + at, s->text.len - at), end);
	*end += at;
	return class;
}

/* Scripts without spaces separate words with punctuation alone. ASCII punctuation does not count,
 * because paths, addresses, formulas and emoticons consist of it. */
static bool separates_words(enum text_class class)
{
	return class == TEXT_SPACE || class == TEXT_EMOJI || class == TEXT_OPENING ||
	       class == TEXT_PUNCTUATION;
}

/* Returns true if a character neither starts nor ends a word, like another marker. */
static bool is_transparent(const struct scanner *s, size_t at, enum text_class class)
{
	return class == TEXT_IGNORABLE || s->roles[at] >= ROLE_MARKER ||
	       (s->code && is_one_of(s, at, EMPHASIS "\\"));
}

static bool ends_word(const struct scanner *s, size_t at)
{
	for (size_t next; at < s->text.len; at = next) {
		enum text_class class = class_at(s, at, &next);

		if (!is_transparent(s, at, class) && !is_one_of(s, at, AFTER_CLOSER))
			return separates_words(class);
	}
	return true;
}

/* Tells an emphasis from the face of an emoticon, such as *-* or (*^o^*). Faces are usually in
 * parentheses, so the rule is stricter there. */
static bool starts_with_word(const struct scanner *s, size_t start, size_t end)
{
	size_t next;
	bool strict = start > 1 && (s->text.data[start - 2] == '(' ||
				    class_at(s, start - 2, &next) == TEXT_OPENING);

	for (size_t at = start; at < end; at = next) {
		enum text_class class = class_at(s, at, &next);

		if (s->roles[at] == ROLE_OPAQUE || class == TEXT_LETTER || class == TEXT_EMOJI)
			return !strict || at > start || next < end;
		if (!is_transparent(s, at, class) && class != TEXT_OPENING &&
		    !is_one_of(s, at, strict ? EMPHASIS : BEFORE_LETTER))
			return false;
	}
	return false;
}

/* Returns the offset of the next marker like the one at `opener`, or 0. */
static size_t find_closer(const struct scanner *s, size_t opener, size_t width)
{
	for (size_t at = opener + width; at + width <= s->text.len; at++) {
		if (width == 1 && s->text.data[at] == '\n')
			break;
		if (s->roles[at] == ROLE_TEXT &&
		    memcmp(s->text.data + at, s->text.data + opener, width) == 0)
			return at;
	}
	return 0;
}

static bool is_valid_span(const struct scanner *s, size_t start, size_t end, size_t width)
{
	size_t next;

	if (start >= end)
		return false;
	return width > 1 || (class_at(s, start, &next) != TEXT_SPACE &&
			     class_at(s, end - 1, &next) != TEXT_SPACE &&
			     (s->code || (starts_with_word(s, start, end) &&
					  !is_one_of(s, end - 1, NOT_BEFORE_CLOSER))));
}

static void add_range(struct scanner *s, size_t opener, size_t start, size_t end)
{
	const char *emphasis = EMPHASIS;
	struct quipu_range *r = &s->ranges.items[s->ranges.n++];

	/* The fences of a block usually have their own lines. */
	if (end - start > 1 && s->text.data[start] == '\n')
		s->roles[start++] = ROLE_MARKER;
	if (end - start > 1 && s->text.data[end - 1] == '\n')
		s->roles[--end] = ROLE_MARKER;
	*r = (struct quipu_range){ QUIPU_STYLE_CODE, (uint32_t)start, (uint32_t)(end - start), 0 };
	if (!s->code)
		r->style = (enum quipu_style)(QUIPU_STYLE_BOLD +
					      (strchr(emphasis, s->text.data[opener]) - emphasis));
}

/* Assigns the roles of a span, if the marker at the start of a word opens one. */
static void try_span(struct scanner *s, size_t opener)
{
	bool fenced = s->text.len - opener >= 3 && memcmp(s->text.data + opener, FENCE, 3) == 0;
	size_t width = fenced ? 3 : 1, closer = find_closer(s, opener, width);
	bool escaped = follows_backslash(s, opener);
	/* Code may end with a backslash. */
	bool closer_escaped = follows_backslash(s, closer) && (escaped || !s->code);
	size_t start = opener + width, end = closer - closer_escaped;

	if (!is_valid_span(s, start, end, width) || !ends_word(s, closer + width) ||
	    (!escaped && (closer_escaped || s->ranges.n == QUIPU_RANGES_MAX)))
		return;
	memset(s->roles + opener, escaped ? ROLE_ESCAPED : ROLE_MARKER, width);
	memset(s->roles + closer, escaped ? ROLE_ESCAPED : ROLE_MARKER, width);
	if (s->to_escape) {
		s->to_escape[opener] = true;
		s->to_escape[closer] = follows_backslash(s, closer);
	}
	if (s->code)
		memset(s->roles + start, ROLE_OPAQUE, end - start);
	if (closer_escaped)
		s->roles[end] = ROLE_ESCAPE;
	if (escaped)
		s->roles[opener - 1] = ROLE_ESCAPE;
	else
		add_range(s, opener, start, end);
}

static void find_spans(struct scanner *s, bool code)
{
	bool word_start = true;

	s->code = code;
	for (size_t at = 0, next; at < s->text.len; at = next) {
		enum text_class class = class_at(s, at, &next);

		if (word_start && s->roles[at] == ROLE_TEXT &&
		    is_one_of(s, at, code ? "`" : EMPHASIS))
			try_span(s, at);
		if (!is_transparent(s, at, class) && !is_one_of(s, at, BEFORE_OPENER))
			word_start = s->roles[at] == ROLE_TEXT && separates_words(class);
	}
}

/* The caller frees s->roles. */
static void scan(struct scanner *s, const struct rich_text *t, bool *to_escape)
{
	*s = (struct scanner){ .text = buf_bytes(&t->text),
			       .roles = xcalloc(t->text.len + 1, 1),
			       .ranges = t->ranges,
			       .to_escape = to_escape };
	for (const struct quipu_range *r = t->ranges.items; r < t->ranges.items + t->ranges.n; r++)
		if (r->style == QUIPU_STYLE_MENTION || r->style == QUIPU_STYLE_CODE)
			memset(s->roles + r->start, ROLE_OPAQUE, r->length);
	find_spans(s, true);
	find_spans(s, false);
}

void markup_parse(struct rich_text *t)
{
	struct scanner s;

	scan(&s, t, NULL);
	t->ranges = s.ranges;
	for (size_t at = t->text.len; at--;)
		if (s.roles[at] == ROLE_MARKER || s.roles[at] == ROLE_ESCAPE)
			splice(t, at, 1, "");
	free(s.roles);
	ranges_normalize(&t->ranges);
}

/* ---- Writing markers --------------------------------------------------------------------- */

static void escape_markers(struct rich_text *t)
{
	bool *to_escape = xcalloc(t->text.len + 1, sizeof *to_escape);
	struct scanner s;

	scan(&s, t, to_escape);
	for (size_t at = t->text.len; at--;)
		if (to_escape[at])
			splice(t, at, 1, (const char[]){ '\\', (char)t->text.data[at], 0 });
	free(s.roles);
	free(to_escape);
}

/* The ranges are normalized, so an outer one gets its markers before an inner one. */
static void insert_markers(struct rich_text *t)
{
	for (struct quipu_range *r = t->ranges.items; r < t->ranges.items + t->ranges.n; r++) {
		const uint8_t *text = t->text.data + r->start;
		const char *opener = "`", *closer = "`";
		char emphasis[2] = "";

		if (r->style == QUIPU_STYLE_MENTION)
			continue;
		if (r->style != QUIPU_STYLE_CODE) {
			emphasis[0] = EMPHASIS[r->style - QUIPU_STYLE_BOLD];
			opener = closer = emphasis;
		} else if (memchr(text, '\n', r->length) || memchr(text, '`', r->length)) {
			opener = FENCE "\n";
			closer = "\n" FENCE;
		}
		splice(t, range_end(r), 0, closer);
		splice(t, r->start, 0, opener);
		r->length = 0;
	}
	ranges_normalize(&t->ranges);
}

static bool is_equal(const struct rich_text *a, const struct rich_text *b)
{
	bool equal = bytes_equal(buf_bytes(&a->text), buf_bytes(&b->text)) &&
		     a->ranges.n == b->ranges.n;

	for (size_t i = 0; equal && i < a->ranges.n; i++) {
		const struct quipu_range *x = &a->ranges.items[i], *y = &b->ranges.items[i];

		equal = x->style == y->style && x->start == y->start && x->length == y->length;
	}
	return equal;
}

bool markup_write(struct rich_text *t)
{
	struct rich_text written, parsed;
	bool exact;

	ranges_normalize(&t->ranges);
	rich_text_init(&written, buf_bytes(&t->text), t->ranges.items, t->ranges.n);
	escape_markers(&written);
	insert_markers(&written);
	rich_text_init(&parsed, buf_bytes(&written.text), written.ranges.items, written.ranges.n);
	markup_parse(&parsed);
	exact = written.text.len <= QUIPU_TEXT_MAX && is_equal(&parsed, t);
	prim_wipe_buf(&parsed.text);
	prim_wipe_buf(exact ? &t->text : &written.text);
	if (exact)
		*t = written;
	return exact;
}
