/* Sets of node IDs, stored as bitmaps. */
#include "base/cluster/node_set.h"

#include <stdio.h>
#include <string.h>

uint16_t node_set_next(const struct node_set *set, unsigned after)
{
	for (unsigned id = after + 1; id < NODE_ID_LIMIT; id = (id | 63) + 1) {
		uint64_t bits = set->words[id / 64] >> id % 64;

		if (bits)
			return (uint16_t)(id + (unsigned)__builtin_ctzll(bits));
	}
	return 0;
}

unsigned node_set_count(struct node_set set)
{
	unsigned count = 0;

	FOREACH_NODE(id, &set)
		count++;
	return count;
}

bool node_set_is_empty(struct node_set set)
{
	return !node_set_next(&set, 0);
}

bool node_set_equal(struct node_set a, struct node_set b)
{
	return !memcmp(&a, &b, sizeof a);
}

struct node_set node_set_union(struct node_set a, struct node_set b)
{
	for (unsigned i = 0; i < NODE_SET_WORDS; i++)
		a.words[i] |= b.words[i];
	return a;
}

struct node_set node_set_intersection(struct node_set a, struct node_set b)
{
	for (unsigned i = 0; i < NODE_SET_WORDS; i++)
		a.words[i] &= b.words[i];
	return a;
}

struct node_set node_set_difference(struct node_set a, struct node_set b)
{
	for (unsigned i = 0; i < NODE_SET_WORDS; i++)
		a.words[i] &= ~b.words[i];
	return a;
}

const char *node_set_format(struct node_set set, char *out, size_t size)
{
	size_t len = 0;

	snprintf(out, size, "-");
	FOREACH_NODE(id, &set)
		if (len < size)
			len += (size_t)snprintf(out + len, size - len, "%s%u", len ? "," : "", id);
	return out;
}
