/* The directory for contact discovery, which maps phone number tags (auth.h) to masked account
 * IDs.
 *
 * The directory is a binary trie of buckets. A bucket holds the tags with a common prefix, and
 * is split when it exceeds AUTH_BUCKET_MAX entries. A client fetches a complete bucket, so it
 * reveals only a prefix that many numbers share.
 *
 * Each row is a trie node. A leaf holds its entries in ascending order, and an inner node is a
 * single byte. An empty leaf has no row. */
#include "services/account/auth_impl.h"

#define ENTRY AUTH_BUCKET_ENTRY_SIZE
#define TREE_BITS_MAX 32

struct trie_node {
	uint8_t key[5]; /* prefix length in bits, then the zero-padded prefix */
	uint8_t *row;
	uint32_t len;
};

static void make_node_key(uint8_t key[5], const uint8_t *prefix, unsigned bits)
{
	unsigned i;

	key[0] = (uint8_t)bits;
	memcpy(key + 1, prefix, 4);
	for (i = bits; i < 32; i++)
		key[1 + i / 8] &= (uint8_t)~(0x80 >> i % 8);
}

static bool is_split(const struct trie_node *t)
{
	return t->row && t->len == 1;
}

/* Finds the bucket for `prefix`, or the inner node at depth max_bits. */
static void find_bucket(struct fsm *m, const uint8_t *prefix, unsigned max_bits,
			struct trie_node *t)
{
	unsigned bits = AUTH_PREFIX_BITS_MIN;

	for (;; bits++) {
		make_node_key(t->key, prefix, bits);
		t->row = row_get(m->store, T_DISCOVERY, t->key, sizeof t->key, &t->len);
		if (!is_split(t) || bits >= max_bits)
			break;
	}
	if (!t->row)
		t->len = 0;
}

/* Returns the byte offset at which the tag is stored or would be inserted. */
static uint32_t search_bucket(const struct trie_node *t, const uint8_t tag[16], bool *found)
{
	uint32_t at = 0;
	int c = 1;

	while (at < t->len && (c = memcmp(t->row + at, tag, 16)) < 0)
		at += ENTRY;
	*found = at < t->len && c == 0;
	return at;
}

static void split_bucket(struct fsm *m, const struct trie_node *t)
{
	uint8_t entries[(AUTH_BUCKET_MAX + 1) * ENTRY], key[5], *row;
	unsigned bits = t->key[0], half;
	uint32_t n = t->len, at = 0, from;

	memcpy(entries, t->row, n);
	row_put(m->store, T_DISCOVERY, t->key, sizeof t->key, 1);
	for (half = 0; half < 2; half++) {
		for (from = at; at < n; at += ENTRY)
			if ((entries[at + bits / 8] >> (7 - bits % 8) & 1) != half)
				break;
		if (at == from)
			continue;
		make_node_key(key, entries + from, bits + 1);
		row = row_put(m->store, T_DISCOVERY, key, sizeof key, at - from);
		memcpy(row, entries + from, at - from);
		row_dirty(m->store, row);
	}
}

void auth_directory_add(struct fsm *m, const uint8_t tag[16], const uint8_t masked_id[8])
{
	struct trie_node t;
	uint32_t at;
	bool found;

	find_bucket(m, tag, TREE_BITS_MAX, &t);
	at = search_bucket(&t, tag, &found);
	if (!found) {
		/* Tags are pseudorandom, so only forged tags can overfill a bucket. */
		if (t.len / ENTRY > AUTH_BUCKET_MAX)
			return;
		t.row = row_put(m->store, T_DISCOVERY, t.key, sizeof t.key, t.len + ENTRY);
		memmove(t.row + at + ENTRY, t.row + at, t.len - at);
		t.len += ENTRY;
		memcpy(t.row + at, tag, 16);
	}
	memcpy(t.row + at + 16, masked_id, 8);
	row_dirty(m->store, t.row);
	while (t.len / ENTRY > AUTH_BUCKET_MAX && t.key[0] < TREE_BITS_MAX) {
		split_bucket(m, &t);
		find_bucket(m, tag, TREE_BITS_MAX, &t);
	}
}

void auth_directory_remove(struct fsm *m, const uint8_t tag[16])
{
	struct trie_node t;
	uint32_t at;
	bool found;

	find_bucket(m, tag, TREE_BITS_MAX, &t);
	at = search_bucket(&t, tag, &found);
	if (!found)
		return;
	if (t.len == ENTRY) {
		row_del(m->store, T_DISCOVERY, t.key, sizeof t.key);
		return;
	}
	memmove(t.row + at, t.row + at + ENTRY, t.len - at - ENTRY);
	row_put(m->store, T_DISCOVERY, t.key, sizeof t.key, t.len - ENTRY);
}

int auth_directory_query(struct fsm *m, const struct query *q, struct buf *out)
{
	struct trie_node t;
	unsigned bits = q->key_len == 6 ? q->key[1] : 0;

	if (bits < AUTH_PREFIX_BITS_MIN || bits > TREE_BITS_MAX)
		return ST_BAD_REQUEST;
	find_bucket(m, q->key + 2, bits, &t);
	if (is_split(&t)) {
		/* The prefix is too short. Return the depth of the leftmost bucket below it. */
		uint8_t prefix[4];

		memcpy(prefix, t.key + 1, 4);
		find_bucket(m, prefix, TREE_BITS_MAX, &t);
		t.len = 0;
	}
	buf_u32(out, t.key[0]);
	buf_put(out, t.row, t.len);
	return ST_OK;
}
