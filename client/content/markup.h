/* Converts between the text that a user types, with markers such as *bold*, and a text with ranges.
 * Only the sender does this. docs/reference/message-format.md has the rules. */
#ifndef QUIPU_CLIENT_CONTENT_MARKUP_H
#define QUIPU_CLIENT_CONTENT_MARKUP_H

#include "client/content/ranges.h"

/* Valid UTF-8, and ranges that fit it. The owner wipes `text`. */
struct rich_text {
	struct buf text;
	struct ranges ranges;
};

/* Copies a text and up to QUIPU_RANGES_MAX ranges. */
void rich_text_init(struct rich_text *t, struct bytes text, const struct quipu_range *ranges,
		    size_t n);

/* Replaces the text of each mention with the ID of its account. Mentions must not overlap. */
void markup_hide_names(struct rich_text *t);

/* Replaces markers with ranges, and removes the backslashes that escape markers. Mentions and code
 * that already have a range are left as they are, and so are the markers that would exceed
 * QUIPU_RANGES_MAX. */
void markup_parse(struct rich_text *t);

/* The inverse of markup_parse(), which leaves only the ranges of mentions. Returns false, without a
 * change, if markers cannot express the ranges, as for a style that starts inside a word. */
bool markup_write(struct rich_text *t);

#endif
