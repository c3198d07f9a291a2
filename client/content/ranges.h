/* The ranges of a message's text that are formatted or mention an account.
 *
 * In content, each range takes 5 bytes: its enum quipu_style, and its start and length in bytes as
 * big-endian 16-bit integers. They are sorted by start. The text of a mention is "@" and the
 * account ID in 16 hex digits, because the name that the sender has for the account is private. */
#ifndef QUIPU_CLIENT_CONTENT_RANGES_H
#define QUIPU_CLIENT_CONTENT_RANGES_H

#include "client/content/content.h"
#include "client/quipu.h"

#define RANGE_MENTION_LEN 17 /* bytes of text */

struct ranges {
	size_t n;
	struct quipu_range items[QUIPU_RANGES_MAX];
};

static inline size_t range_end(const struct quipu_range *r)
{
	return (size_t)r->start + r->length;
}

/* Returns true if the range has a known style, and consists of whole characters of the text. */
bool range_fits(const struct quipu_range *r, struct bytes text);

/* Decodes the ranges of valid content. Skips each range that does not fit the text, is out of
 * order, overlaps another of its style, splits a mention, or is a mention of no account. */
void ranges_decode(struct ranges *out, const struct content *c);

/* Sorts ranges, with the longer first if two start together. Drops the empty ones, and merges those
 * of one style that overlap. */
void ranges_normalize(struct ranges *r);
/* Appends the encoding of normalized ranges. */
void ranges_encode(struct buf *out, const struct ranges *r);

/* Restricts the ranges to the first `size` bytes of their text. Returns the size to show, which is
 * smaller if that would split a mention. */
size_t ranges_clip(struct ranges *r, size_t size);

/* Returns true if the content asks for the account's attention. A forwarded mention does not. */
bool ranges_mention(const struct content *c, uint64_t account);

#endif
