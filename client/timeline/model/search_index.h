/* The encrypted search index (docs/internals/timeline.md).
 *
 * A segment covers a range of the visible lane, and lists the messages that contain each sequence
 * of one to three characters. It is a cache: a write that changes a text in its range deletes it,
 * and a search scans whatever no segment covers. */
#ifndef QUIPU_CLIENT_TIMELINE_MODEL_SEARCH_INDEX_H
#define QUIPU_CLIENT_TIMELINE_MODEL_SEARCH_INDEX_H

#include "client/timeline/model/rows.h"

#define SEARCH_SEGMENT_ROWS 4096
#define SEARCH_GRAMS_MAX 64 /* that a query looks up; the rest of it only filters the results */

/* Replaces `out` with the folded words that a search can find in the content: those of its text,
 * without mentions, and of its file names. The caller wipes both buffers. */
void search_words(const struct content *c, struct buf *out, struct buf *scratch);

/* ---- Segments ---------------------------------------------------------------------------- */

struct search_segment {
	uint64_t id; /* never reused */
	struct timeline_cursor first, last;
	bool full;
};

/* Finds the nearest segment that extends beyond `from` in the given direction. */
bool search_segment_next(struct quipu *q, const struct timeline_cursor *from, bool ascending,
			 struct search_segment *s);
void search_segment_delete(struct quipu *q, uint64_t id);

/* Deletes any segment that depends on the row, which is being inserted, moved or erased. `position`
 * is the row's place in the visible lane, or 0. */
void search_index_invalidate(struct quipu *q, const struct msgrow *r, uint64_t position);

/* ---- Building ---------------------------------------------------------------------------- */

struct search_builder {
	struct search_segment segment;
	uint64_t seed;
	struct buf ids, keys, words, scratch;
};

void search_builder_init(struct quipu *q, struct search_builder *b);
/* Adds the next row in the order of the timeline, unless b->segment.full is set. `c` is its current
 * content, or NULL if no search can match it. */
void search_builder_add(struct search_builder *b, const struct msgrow *row,
			const struct content *c);
/* Writes the segment, unless it is empty, and releases the builder. */
void search_builder_finish(struct quipu *q, struct search_builder *b);

/* ---- Searching --------------------------------------------------------------------------- */

struct search_gram {
	uint32_t characters[3]; /* each has the bytes of its UTF-8 */
	unsigned n;
};
struct search_query {
	struct search_gram grams[SEARCH_GRAMS_MAX];
	size_t n;
};

/* `needle` is a result of text_fold(). Conversation 0 means all. query->n becomes 0 if the needle
 * has no words. */
void search_query_init(struct search_query *query, struct bytes needle, uint64_t conversation);

/* Replaces `ids` with the rows of a segment that may match, oldest first, 8 bytes each. They
 * include all that do. Returns false if the segment is corrupt. */
bool search_lookup(struct quipu *q, uint64_t segment, struct search_query *query, struct buf *ids);

#endif
