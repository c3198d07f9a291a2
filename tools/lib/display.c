/* Escapes and measures text for terminals, with utf8proc. */
#include "tools/lib/display.h"

#include <stdio.h>
#include <utf8proc.h>

#define EMOJI_PRESENTATION 0xfe0f

/* A cluster is as wide as the sum of its characters, except that an emoji sequence or a flag is
 * drawn as one wide character (Unicode Technical Standard #51). */
size_t display_next(const char *text, size_t n, size_t *width)
{
	int32_t previous = 0, state = 0, c;
	bool emoji = false;
	size_t at = 0;

	*width = 0;
	while (at < n) {
		utf8proc_ssize_t len = utf8proc_iterate((const uint8_t *)text + at,
							(utf8proc_ssize_t)(n - at), &c);
		unsigned class;

		if (len < 0) {
			len = 1;
			c = 0xfffd;
		}
		if (at && utf8proc_grapheme_break_stateful(previous, c, &state))
			break;
		class = utf8proc_get_property(c)->boundclass;
		emoji = emoji || class == UTF8PROC_BOUNDCLASS_EXTENDED_PICTOGRAPHIC ||
			class == UTF8PROC_BOUNDCLASS_REGIONAL_INDICATOR;
		*width += (size_t)utf8proc_charwidth(c);
		if (at && (c == EMOJI_PRESENTATION || (emoji && *width > 2)))
			*width = 2;
		previous = c;
		at += (size_t)len;
	}
	return at;
}

size_t display_width(const char *text, size_t n)
{
	size_t total = 0, width;

	for (size_t at = 0; at < n; total += width)
		at += display_next(text + at, n - at, &width);
	return total;
}

size_t display_prefix(const char *text, size_t n, size_t columns)
{
	size_t at = 0, width;

	while (at < n) {
		size_t len = display_next(text + at, n - at, &width);

		if (width > columns)
			break;
		columns -= width;
		at += len;
	}
	return at;
}

/* Explicit directional formatting characters (Unicode Standard Annex #9, section 2). */
enum { LRE = 0x202a, RLE, PDF, LRO, RLO, LRI = 0x2066, RLI, FSI, PDI };

#define DIRECTION_DEPTH_MAX 16

/* The terminators, PDF or PDI, of the embeddings and isolates that are open on this line. */
struct directions {
	int32_t terminator[DIRECTION_DEPTH_MAX];
	unsigned depth;
};

static void close_directions(struct buf *b, struct directions *d)
{
	while (d->depth)
		b->len += (size_t)utf8proc_encode_char(d->terminator[--d->depth],
						       buf_reserve(b, 4));
}

/* Returns true if `c` may be printed, and tracks the nesting of directions. Overrides never may,
 * because they reverse letters: "gpj.exe" would read "exe.jpg". */
static bool accept(struct directions *d, int32_t c)
{
	if (c == LRE || c == RLE || (c >= LRI && c <= FSI)) {
		if (d->depth == DIRECTION_DEPTH_MAX)
			return false;
		d->terminator[d->depth++] = c < LRI ? PDF : PDI;
	} else if (c == PDF || c == PDI) {
		if (!d->depth || d->terminator[d->depth - 1] != c)
			return false;
		d->depth--;
	}
	return c >= 0x20 && (c < 0x7f || c >= 0xa0) && c != LRO && c != RLO;
}

void plain_printable(struct buf *b, const void *text, size_t n, bool multiline)
{
	struct directions directions = { .depth = 0 };
	const uint8_t *p = text;
	size_t len;

	for (; n; p += len, n -= len) {
		int32_t c;
		utf8proc_ssize_t decoded = utf8proc_iterate(p, (utf8proc_ssize_t)n, &c);
		bool line_end = c == '\n' || c == 0x2028 || c == 0x2029;

		len = decoded > 0 ? (size_t)decoded : 1;
		if (c == '\r' && (n == 1 || p[1] == '\n'))
			continue;
		if (line_end && multiline) {
			close_directions(b, &directions);
			buf_puts(b, "\n  ");
		} else if (c == '\t') {
			buf_u8(b, multiline ? '\t' : ' ');
		} else if (!line_end && accept(&directions, c)) {
			buf_put(b, p, len);
		} else {
			for (size_t i = 0; i < len; i++)
				buf_printf(b, "\\x%02x", p[i]);
		}
	}
	close_directions(b, &directions);
	buf_u8(b, 0);
	b->len--;
}

/* DEL, the C1 controls, line separators and directional formatting. Jansson escapes only C0. */
static bool affects_terminal(int32_t c)
{
	return (c >= 0x7f && c <= 0x9f) || (c >= 0x2028 && c <= RLO) || (c >= LRI && c <= PDI);
}

/* Jansson never splits a character between pieces. */
int display_write_json(const char *text, size_t size, void *file)
{
	size_t printed = 0;

	for (size_t at = 0, len; at < size; at += len) {
		int32_t c;
		utf8proc_ssize_t decoded = utf8proc_iterate((const uint8_t *)text + at,
							    (utf8proc_ssize_t)(size - at), &c);

		len = decoded > 0 ? (size_t)decoded : 1;
		if (!affects_terminal(c))
			continue;
		fwrite(text + printed, 1, at - printed, file);
		fprintf(file, "\\u%04X", (unsigned)c);
		printed = at + len;
	}
	fwrite(text + printed, 1, size - printed, file);
	return 0;
}
