/* The directory for contact discovery, which maps phone number tags (auth.h) to masked account
 * IDs.
 *
 * The directory is a binary trie of buckets. A bucket holds the tags with a common prefix, and
 * is split when it exceeds AUTH_BUCKET_MAX entries. A client fetches a complete bucket, so it
 * reveals only a prefix that many numbers share.
 *
 * Each row is a trie node. A leaf holds its entries in ascending order, and an inner node is a
 * single byte. An empty leaf has no row.
 *
 * An entry is a 16-byte tag, the pseudonym of a phone number, followed by the account ID XOR a
 * mask. Only a client that knows the number can obtain the tag and the mask. */
#include "services/auth/discovery.h"
#include "services/account/keylog_queue.h"
#include "services/auth/rows.h"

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

static bool is_split(const struct trie_node *node)
{
	return node->row && node->len == 1;
}

/* Finds the bucket for `prefix`, or the inner node at depth max_bits. */
static void find_bucket(struct fsm *m, const uint8_t *prefix, unsigned max_bits,
			struct trie_node *node)
{
	unsigned bits = AUTH_PREFIX_BITS_MIN;

	for (;; bits++) {
		make_node_key(node->key, prefix, bits);
		node->row = row_get(m->store, T_DISCOVERY, node->key, sizeof node->key, &node->len);
		if (!is_split(node) || bits >= max_bits)
			break;
	}
	if (!node->row)
		node->len = 0;
}

/* Returns the byte offset at which the tag is stored or would be inserted. */
static uint32_t search_bucket(const struct trie_node *node, const uint8_t tag[16], bool *found)
{
	uint32_t at = 0;
	int order = 1;

	while (at < node->len && (order = memcmp(node->row + at, tag, 16)) < 0)
		at += ENTRY;
	*found = at < node->len && order == 0;
	return at;
}

/* Turns a leaf into an inner node, and divides its entries by the next bit of their tags. */
static void split_bucket(struct fsm *m, const struct trie_node *node)
{
	uint8_t entries[(AUTH_BUCKET_MAX + 1) * ENTRY], key[5];
	unsigned bits = node->key[0], half;
	uint32_t len = node->len, at = 0, from;

	memcpy(entries, node->row, len);
	row_put(m->store, T_DISCOVERY, node->key, sizeof node->key, 1);
	for (half = 0; half < 2; half++) {
		for (from = at; at < len; at += ENTRY)
			if ((entries[at + bits / 8] >> (7 - bits % 8) & 1) != half)
				break;
		if (at == from)
			continue;
		make_node_key(key, entries + from, bits + 1);
		row_set(m->store, T_DISCOVERY, key, sizeof key, entries + from, at - from);
	}
}

void auth_directory_add(struct fsm *m, const uint8_t tag[16], const uint8_t masked_id[8])
{
	struct trie_node node;
	uint32_t at;
	bool found;

	keylog_enqueue(m, keylog_number_label(tag));
	find_bucket(m, tag, TREE_BITS_MAX, &node);
	at = search_bucket(&node, tag, &found);
	if (!found) {
		/* Tags are pseudorandom, so only forged tags can overfill a bucket. */
		if (node.len / ENTRY > AUTH_BUCKET_MAX)
			return;
		node.row = row_put(m->store, T_DISCOVERY, node.key, sizeof node.key,
				   node.len + ENTRY);
		memmove(node.row + at + ENTRY, node.row + at, node.len - at);
		node.len += ENTRY;
		memcpy(node.row + at, tag, 16);
	}
	memcpy(node.row + at + 16, masked_id, 8);
	row_dirty(m->store, node.row);
	while (node.len / ENTRY > AUTH_BUCKET_MAX && node.key[0] < TREE_BITS_MAX) {
		split_bucket(m, &node);
		find_bucket(m, tag, TREE_BITS_MAX, &node);
	}
}

void auth_directory_remove(struct fsm *m, const uint8_t tag[16])
{
	struct trie_node node;
	uint32_t at;
	bool found;

	keylog_enqueue(m, keylog_number_label(tag));
	find_bucket(m, tag, TREE_BITS_MAX, &node);
	at = search_bucket(&node, tag, &found);
	if (!found)
		return;
	if (node.len == ENTRY) {
		row_del(m->store, T_DISCOVERY, node.key, sizeof node.key);
		return;
	}
	memmove(node.row + at, node.row + at + ENTRY, node.len - at - ENTRY);
	row_put(m->store, T_DISCOVERY, node.key, sizeof node.key, node.len - ENTRY);
}

const uint8_t *auth_directory_find(struct fsm *m, const uint8_t tag[16])
{
	struct trie_node node;
	uint32_t at;
	bool found;

	find_bucket(m, tag, TREE_BITS_MAX, &node);
	at = search_bucket(&node, tag, &found);
	return found ? node.row + at : NULL;
}

OP_HANDLER(auth_get_bucket)
{
	struct trie_node node;

	find_bucket(m, req->prefix, req->bits, &node);
	if (is_split(&node)) {
		/* The prefix is too short. Return the depth of the leftmost bucket below it. */
		uint8_t prefix[4];

		memcpy(prefix, node.key + 1, 4);
		find_bucket(m, prefix, TREE_BITS_MAX, &node);
		node.len = 0;
	}
	res->bits = node.key[0];
	res->entries = bytes_of(node.row, node.len);
	return ST_OK;
}
