/* The AUTH family's directory of phone numbers for those who have them in their address
 * books (auth.h).  It is a tree: a bucket has the numbers whose tags begin with the same
 * bits, and becomes two when it has more than AUTH_BUCKET_MAX.  So a bucket has about 64
 * numbers however many there are, and who asks for one says so many bits and no more.
 *
 * A row is one node of the tree: an entry for each number, ascending, or a single byte
 * where there are two buckets below.  No row: an empty bucket. */
#include "services/account/auth_impl.h"

#define ENTRY AUTH_ENTRY
#define TREE_BITS_MAX 32

struct node_of_tree {
	uint8_t key[5]; /* bits, then the first bits of the tags, the others 0 */
	uint8_t *row;
	uint32_t len;
};

static void key_of(uint8_t key[5], const uint8_t *first, unsigned bits)
{
	unsigned i;

	key[0] = (uint8_t)bits;
	memcpy(key + 1, first, 4);
	for (i = bits; i < 32; i++)
		key[1 + i / 8] &= (uint8_t)~(0x80 >> i % 8);
}

static bool is_split(const struct node_of_tree *t)
{
	return t->row && t->len == 1;
}

/* The bucket of a tag that begins like this, not below so many bits. */
static void descend(struct machine *m, const uint8_t *first, unsigned most, struct node_of_tree *t)
{
	unsigned bits = AUTH_FIND_BITS;

	for (;; bits++) {
		key_of(t->key, first, bits);
		t->row = row_get(m->store, T_FIND, t->key, sizeof t->key, &t->len);
		if (!is_split(t) || bits >= most)
			break;
	}
	if (!t->row)
		t->len = 0;
}

/* Where the tag stands in the bucket, or would. */
static uint32_t place(const struct node_of_tree *t, const uint8_t tag[16], bool *there)
{
	uint32_t at = 0;
	int c = 1;

	while (at < t->len && (c = memcmp(t->row + at, tag, 16)) < 0)
		at += ENTRY;
	*there = at < t->len && c == 0;
	return at;
}

static void split(struct machine *m, const struct node_of_tree *t)
{
	uint8_t all[(AUTH_BUCKET_MAX + 1) * ENTRY], key[5], *row;
	unsigned bits = t->key[0], half;
	uint32_t n = t->len, at = 0, from;

	memcpy(all, t->row, n);
	row_put(m->store, T_FIND, t->key, sizeof t->key, 1);
	for (half = 0; half < 2; half++) {
		for (from = at; at < n; at += ENTRY)
			if ((all[at + bits / 8] >> (7 - bits % 8) & 1) != half)
				break;
		if (at == from)
			continue;
		key_of(key, all + from, bits + 1);
		row = row_put(m->store, T_FIND, key, sizeof key, at - from);
		memcpy(row, all + from, at - from);
		row_dirty(m->store, row);
	}
}

void auth_find_put(struct machine *m, const uint8_t tag[16], const uint8_t covered[8])
{
	struct node_of_tree t;
	uint32_t at;
	bool there;

	descend(m, tag, TREE_BITS_MAX, &t);
	at = place(&t, tag, &there);
	if (!there) {
		/* Tags are as good as random: only who makes them up comes here. */
		if (t.len / ENTRY > AUTH_BUCKET_MAX)
			return;
		t.row = row_put(m->store, T_FIND, t.key, sizeof t.key, t.len + ENTRY);
		memmove(t.row + at + ENTRY, t.row + at, t.len - at);
		t.len += ENTRY;
		memcpy(t.row + at, tag, 16);
	}
	memcpy(t.row + at + 16, covered, 8);
	row_dirty(m->store, t.row);
	while (t.len / ENTRY > AUTH_BUCKET_MAX && t.key[0] < TREE_BITS_MAX) {
		split(m, &t);
		descend(m, tag, TREE_BITS_MAX, &t);
	}
}

void auth_find_del(struct machine *m, const uint8_t tag[16])
{
	struct node_of_tree t;
	uint32_t at;
	bool there;

	descend(m, tag, TREE_BITS_MAX, &t);
	at = place(&t, tag, &there);
	if (!there)
		return;
	if (t.len == ENTRY) {
		row_del(m->store, T_FIND, t.key, sizeof t.key);
		return;
	}
	memmove(t.row + at, t.row + at + ENTRY, t.len - at - ENTRY);
	row_put(m->store, T_FIND, t.key, sizeof t.key, t.len - ENTRY);
}

int auth_find_ask(struct machine *m, const struct query *q, struct buf *out)
{
	struct node_of_tree t;
	unsigned bits = q->key_len == 6 ? q->key[1] : 0;

	if (bits < AUTH_FIND_BITS || bits > TREE_BITS_MAX)
		return ST_BAD_REQUEST;
	descend(m, q->key + 2, bits, &t);
	if (is_split(&t)) {
		/* How deep buckets lie hereabouts. */
		uint8_t first[4];

		memcpy(first, t.key + 1, 4);
		descend(m, first, TREE_BITS_MAX, &t);
		t.len = 0;
	}
	buf_u32(out, t.key[0]);
	buf_put(out, t.row, t.len);
	return ST_OK;
}
