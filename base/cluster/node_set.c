/* Sets of node IDs, stored as bitmaps. */
#include "base/bytes.h"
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

void node_set_encode(const struct node_set *set, uint8_t out[NODE_SET_SIZE])
{
	for (size_t i = 0; i < NODE_SET_WORDS; i++)
		put_u64(out + i * 8, set->words[i]);
}

void node_set_decode(struct node_set *set, const uint8_t in[NODE_SET_SIZE])
{
	for (size_t i = 0; i < NODE_SET_WORDS; i++)
		set->words[i] = get_u64(in + i * 8);
	node_set_remove(set, 0);
}
