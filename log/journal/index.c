/* The in-memory index that maps a shard's Raft log indexes to locations in the journal files. */
#include "base/alloc.h"
#include "log/journal/index.h"

#include <string.h>

struct jlocation *jindex_lookup(const struct jindex *x, uint64_t index)
{
	if (!x->n || index < x->s.first_index || index > x->s.last_index)
		return NULL;
	return &x->locations[x->head + (index - x->s.first_index)];
}

void jindex_truncate(struct jindex *x, uint64_t from)
{
	if (from > x->s.last_index)
		return;
	if (!x->n || from <= x->s.first_index) {
		x->n = 0;
		x->s.last_index = from - 1;
		x->s.first_index = from;
		x->s.last_term = 0;
		return;
	}
	x->n = (uint32_t)(from - x->s.first_index);
	x->s.last_index = from - 1;
	x->s.last_term = jindex_lookup(x, from - 1)->term;
}

/* A vote can overtake an older one that is queued together with entries. Ignore a record that
 * would lower the term or clear the vote of the current term. */
void jindex_vote(struct jindex *x, uint64_t term, uint64_t vote)
{
	if (term < x->s.term || (term == x->s.term && !vote))
		return;
	x->s.term = term;
	x->s.vote = vote;
}

void jindex_drop_below(struct jindex *x, uint64_t index)
{
	uint64_t k;

	if (!x->n || index <= x->s.first_index)
		return;
	k = index - x->s.first_index;
	if (k > x->n)
		k = x->n;
	x->head += (uint32_t)k;
	x->n -= (uint32_t)k;
	x->s.first_index += k;
	if (x->head > 1024 && x->head > x->cap / 2) {
		memmove(x->locations, x->locations + x->head, x->n * sizeof *x->locations);
		x->head = 0;
	}
}

void jindex_renumber_file(struct jindex *x, uint32_t from, uint32_t to)
{
	uint32_t i;

	for (i = x->head; i < x->head + x->n; i++)
		if (x->locations[i].file == from)
			x->locations[i].file = to;
}

void jindex_append(struct jindex *x, uint64_t index, const struct jlocation *p)
{
	jindex_truncate(x, index); /* A new entry replaces any conflicting suffix. */
	if (!x->n || index != x->s.last_index + 1) {
		/* Restart the index after a gap. Older files may hold entries from before a
		 * checkpoint. */
		x->head = x->n = 0;
		x->s.first_index = index;
	}
	ARRAY_MAKE_ROOM(x->locations, x->head + x->n, x->cap, 64);
	x->locations[x->head + x->n++] = *p;
	x->s.last_index = index;
	x->s.last_term = p->term;
}
