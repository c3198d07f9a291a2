/* Stores the shard's key transparency log (base/proto/keylog.h), a Merkle tree as in RFC 9162
 * with one entry per published device list. keylog.h describes the rows. */
#include "services/keys/keylog.h"
#include "base/codec/big_endian.h"
#include "services/keys/keymap.h"

static unsigned row_key(uint8_t key[9], unsigned level, uint64_t i)
{
	key[0] = (uint8_t)level;
	put_be64(key + 1, i);
	return 9;
}

uint64_t keylog_store_size(struct fsm *m)
{
	const uint8_t *row = row_get(m->store, T_KEYLOG, "size", 4, NULL);

	return row ? get_u64(row) : 0;
}

/* Returns zeros for a missing slot, which only a corrupt store can cause. */
static void slot_get(struct fsm *m, unsigned level, uint64_t i, void *out, uint32_t size)
{
	uint32_t len, at = (uint32_t)(i % KEYLOG_FANOUT) * size;
	const uint8_t *row;
	uint8_t key[9];

	row = row_get(m->store, T_KEYLOG, key, row_key(key, level, i / KEYLOG_FANOUT), &len);
	if (row && len >= at + size)
		memcpy(out, row + at, size);
	else
		memset(out, 0, size);
}

static void slot_put(struct fsm *m, unsigned level, uint64_t i, const void *p, uint32_t size)
{
	uint32_t at = (uint32_t)(i % KEYLOG_FANOUT) * size;
	uint8_t key[9], *row;

	row = row_put(m->store, T_KEYLOG, key, row_key(key, level, i / KEYLOG_FANOUT), at + size);
	memcpy(row + at, p, size);
}

void keylog_store_entry(struct fsm *m, uint64_t index, struct keylog_entry *e)
{
	uint8_t bytes[KEYLOG_ENTRY_LEN];

	slot_get(m, 0, index, bytes, sizeof bytes);
	keylog_entry_get(e, bytes);
}

static void load_hash(struct fsm *m, unsigned level, uint64_t i, tlog_hash out)
{
	uint8_t entry[KEYLOG_ENTRY_LEN];

	if (level) {
		slot_get(m, level, i, out, SHA256_LEN);
		return;
	}
	slot_get(m, 0, i, entry, sizeof entry);
	tlog_leaf(entry, sizeof entry, out);
}

/* Computes the root of the n adjacent hashes from index i of a stored level. n is a power of
 * two. */
static void hash_subtree(struct fsm *m, unsigned level, uint64_t i, unsigned n, tlog_hash out)
{
	tlog_hash h[KEYLOG_FANOUT];
	unsigned k;

	for (k = 0; k < n; k++)
		load_hash(m, level, i + k, h[k]);
	for (; n > 1; n /= 2)
		for (k = 0; k < n / 2; k++)
			tlog_node(h[2 * k], h[2 * k + 1], h[k]);
	memcpy(out, h[0], SHA256_LEN);
}

void keylog_store_read(void *arg, unsigned level, uint64_t i, tlog_hash out)
{
	unsigned n = 1u << level % KEYLOG_BITS;

	hash_subtree(arg, level / KEYLOG_BITS, i * n, n, out);
}

static void append_entry(struct fsm *m, uint64_t i, const struct keylog_entry *e)
{
	uint8_t bytes[KEYLOG_ENTRY_LEN];
	tlog_hash row_hash;
	unsigned level;

	keylog_entry_put(bytes, e);
	slot_put(m, 0, i, bytes, sizeof bytes);
	put_u64(row_put(m->store, T_KEYLOG, "size", 4, 8), i + 1);
	/* Each full row adds one hash to the level above. */
	for (level = 1; i % KEYLOG_FANOUT == KEYLOG_FANOUT - 1; level++) {
		i /= KEYLOG_FANOUT;
		hash_subtree(m, level - 1, i * KEYLOG_FANOUT, KEYLOG_FANOUT, row_hash);
		slot_put(m, level, i, row_hash, sizeof row_hash);
	}
}

void keylog_store_add(struct fsm *m, uint64_t account, uint32_t epoch,
		      const uint8_t list[SHA256_LEN])
{
	struct keylog_entry e = { .epoch = epoch, .time_ms = m->time_ms };
	struct keymap_leaf l = { .epoch = epoch, .index = keylog_store_size(m) };

	keymap_path(account, l.path);
	if (list)
		memcpy(l.list, list, sizeof l.list);
	memcpy(e.path, l.path, sizeof e.path);
	memcpy(e.list, l.list, sizeof e.list);
	e.previous = keymap_store_set(m, &l, e.map);
	append_entry(m, l.index, &e);
}
