/* Encodes, decodes and validates the ranges of a text. See ranges.h. */
#include "client/content/ranges.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "base/proto/group_change.h"

#include <stdlib.h>

#define STYLES (QUIPU_STYLE_CODE + 1)

static_assert(QUIPU_RANGES_MAX * CONTENT_RANGE_LEN == CONTENT_RANGES_LEN_MAX &&
		      CONTENT_TEXT_MAX <= UINT16_MAX,
	      "the content format can hold all ranges of the API");

static bool is_boundary(struct bytes text, size_t at)
{
	return at == text.len || (text.data[at] & 0xc0) != 0x80;
}

bool range_fits(const struct quipu_range *r, struct bytes text)
{
	return r->style >= QUIPU_STYLE_MENTION && r->style < STYLES && r->length &&
	       r->start < text.len && r->length <= text.len - r->start &&
	       is_boundary(text, r->start) && is_boundary(text, range_end(r));
}

/* Returns the account that the text of a range names, or 0. */
static uint64_t parse_mention(const struct quipu_range *r, struct bytes text)
{
	char digits[RANGE_MENTION_LEN] = "";
	uint8_t id[8];

	if (r->length != RANGE_MENTION_LEN || text.data[r->start] != '@')
		return 0;
	memcpy(digits, text.data + r->start + 1, RANGE_MENTION_LEN - 1);
	return hex_decode(id, sizeof id, digits) && !is_group_id(get_be64(id)) ? get_be64(id) : 0;
}

static bool is_inside_mention(const struct ranges *r, size_t at)
{
	for (const struct quipu_range *m = r->items; m < r->items + r->n && m->start < at; m++)
		if (m->account && at < range_end(m))
			return true;
	return false;
}

static void drop_empty(struct ranges *r)
{
	size_t n = 0;

	for (size_t i = 0; i < r->n; i++)
		if (r->items[i].length)
			r->items[n++] = r->items[i];
	r->n = n;
}

void ranges_decode(struct ranges *out, const struct content *c)
{
	size_t ends[STYLES] = { 0 };

	out->n = 0;
	for (size_t at = 0; at < c->ranges.len; at += CONTENT_RANGE_LEN) {
		const uint8_t *p = c->ranges.data + at;
		struct quipu_range r = { .style = (enum quipu_style)p[0],
					 .start = (uint32_t)p[1] << 8 | p[2],
					 .length = (uint32_t)p[3] << 8 | p[4] };

		if (!range_fits(&r, c->text) || r.start < ends[r.style] ||
		    (out->n && r.start < out->items[out->n - 1].start))
			continue;
		if (r.style == QUIPU_STYLE_MENTION && !(r.account = parse_mention(&r, c->text)))
			continue;
		ends[r.style] = range_end(&r);
		out->items[out->n++] = r;
	}
	for (struct quipu_range *r = out->items; r < out->items + out->n; r++)
		if (is_inside_mention(out, r->start) || is_inside_mention(out, range_end(r)))
			r->length = 0;
	drop_empty(out);
}

static int compare_ranges(const void *a, const void *b)
{
	const struct quipu_range *x = a, *y = b;

	if (x->start != y->start)
		return x->start < y->start ? -1 : 1;
	if (x->length != y->length)
		return x->length > y->length ? -1 : 1;
	return (int)x->style - (int)y->style;
}

void ranges_normalize(struct ranges *r)
{
	struct quipu_range *latest[STYLES] = { NULL };

	qsort(r->items, r->n, sizeof r->items[0], compare_ranges);
	for (struct quipu_range *next = r->items; next < r->items + r->n; next++) {
		struct quipu_range *last = latest[next->style];

		if (last && next->start < range_end(last)) {
			last->length = (uint32_t)max_u64(last->length,
							 range_end(next) - last->start);
			next->length = 0;
		} else {
			latest[next->style] = next;
		}
	}
	drop_empty(r);
}

void ranges_encode(struct buf *out, const struct ranges *ranges)
{
	for (const struct quipu_range *r = ranges->items; r < ranges->items + ranges->n; r++) {
		const uint8_t encoded[CONTENT_RANGE_LEN] = {
			(uint8_t)r->style,	   (uint8_t)(r->start >> 8), (uint8_t)r->start,
			(uint8_t)(r->length >> 8), (uint8_t)r->length,
		};

		buf_put(out, encoded, sizeof encoded);
	}
}

size_t ranges_clip(struct ranges *ranges, size_t size)
{
	while (is_inside_mention(ranges, size))
		size--;
	for (struct quipu_range *r = ranges->items; r < ranges->items + ranges->n; r++)
		r->length = r->start < size ? (uint32_t)min_u64(r->length, size - r->start) : 0;
	drop_empty(ranges);
	return size;
}

bool ranges_mention(const struct content *c, uint64_t account)
{
	struct ranges r;

	ranges_decode(&r, c);
	for (size_t i = 0; i < r.n && !c->forwarded; i++)
		if (r.items[i].account == account)
			return true;
	return false;
}
