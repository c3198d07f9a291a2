/* The in-memory index of one shard's entries in the journal. Both the writer and recovery update
 * it, in log order. Private to log/journal/. */
#ifndef QUIPU_LOG_JOURNAL_INDEX_H
#define QUIPU_LOG_JOURNAL_INDEX_H

#include "log/journal/journal.h"

/* The location of an entry. */
struct jlocation {
	uint64_t term, off; /* `off` is the file offset of the record header. */
	uint32_t file, len; /* Index into journal.files; payload size. */
};

/* The index of one shard. locations[head + i] describes entry s.first_index + i, for i < n. */
struct jindex {
	struct journal_shard s; /* Returned by journal_shard(). */
	struct jlocation *locations;
	uint32_t head, n, cap;
	uint64_t hold; /* See journal_hold(). */
	/* The number of the last batch that included the shard, and its summary row there. */
	uint64_t batch;
	uint32_t row;
};

/* Returns the location of an entry, or NULL if the index is out of range. */
struct jlocation *jindex_lookup(const struct jindex *x, uint64_t index);
void jindex_append(struct jindex *x, uint64_t index, const struct jlocation *p);
void jindex_truncate(struct jindex *x, uint64_t from);
void jindex_drop_below(struct jindex *x, uint64_t index);

/* Updates the locations after a file has moved within journal.files. */
void jindex_renumber_file(struct jindex *x, uint32_t from, uint32_t to);
void jindex_vote(struct jindex *x, uint64_t term, uint64_t vote);

#endif
