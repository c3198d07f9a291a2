/* Extends holds and erasure to the records that a key has left in the logs of its former owners.
 *
 * A former owner has deleted the key's rows, so it keeps one retention verdict for all of those
 * records. The current owner lists the former owners, and queues a notification for each when the
 * verdict changes. Notifications can come from successive owners in any order, so they carry a
 * version that moves with the key. */
#include "base/codec/big_endian.h"
#include "consensus/fsm/former_owner.h"
#include "log/meta/recovery_marker.h"

#include <string.h>

/* Byte offsets. A row of SYSTEM_TABLE_VERDICT_QUEUE ends before DEPARTED_END. */
enum { OWNERS_VERSION = 0, OWNERS_SHARDS = 8 };
enum {
	DEPARTED_VERSION = 0,
	DEPARTED_VERDICT = 8,
	DEPARTED_END = 9,
	DEPARTED_FLOOR = 17,
	DEPARTED_ROW = 25,
};
#define QUEUE_KEY 12
#define SCAN_ROWS_MAX 4096 /* rows of the queue that one call skips */

static uint8_t *get_key_row(struct fsm *m, unsigned table, uint64_t key, uint32_t *len)
{
	return m->slots ? row_get_id(m->store, table, key, len) : NULL;
}

/* ---- Moving a key ------------------------------------------------------------------------ */

void former_owner_add_source(struct fsm *m, uint64_t key)
{
	uint16_t source = (uint16_t)fsm_transfer(m)->source;
	uint32_t len = OWNERS_SHARDS;
	const uint8_t *row = get_key_row(m, SYSTEM_TABLE_FORMER_OWNERS, key, &len);

	for (uint32_t at = OWNERS_SHARDS; at < len; at += 2)
		if (get_u16(row + at) == source)
			return;
	put_u16((uint8_t *)row_put_id(m->store, SYSTEM_TABLE_FORMER_OWNERS, key, len + 2) + len,
		source);
}

static void import_owners(struct fsm *m, const struct moved_row *row)
{
	if (row->len < OWNERS_SHARDS || row->len > OWNERS_SHARDS + 2 * SHARDS_MAX || row->len % 2)
		return;
	fsm_store_row(m, row);
	former_owner_add_source(m, get_be64(row->key));
}

/* An inbox normally starts at the target with its first record. An empty one needs its next
 * sequence number, so that readers learn of the deleted records. */
static void export_inbox(struct fsm *m, const struct moved_row *row, struct buf *value)
{
	uint64_t key = get_be64(row->key);

	if (store_key_is_empty(m->store, key))
		buf_u64(value, store_key_last(m->store, key) + 1);
}

static void import_inbox(struct fsm *m, const struct moved_row *row)
{
	if (row->len != 8 || !get_u64(row->value))
		return;
	store_start_key(m->store, get_be64(row->key), get_u64(row->value));
	former_owner_add_source(m, get_be64(row->key));
}

/* The inbox index is purged first, so the source still has the key's other rows. */
static void purge_inbox(struct fsm *m, const struct moved_row *row)
{
	bool was_owner = fsm_transfer(m)->phase == TRANSFER_PURGING;
	uint64_t key = get_be64(row->key);
	enum retain_verdict verdict = was_owner ? m->ops->move->key_verdict(m, key) : VERDICT_DEAD;
	uint64_t floor = was_owner ? m->ops->move->key_floor(m, key) : 0;
	const uint8_t *owners = get_key_row(m, SYSTEM_TABLE_FORMER_OWNERS, key, NULL);
	uint64_t version = owners ? get_u64(owners + OWNERS_VERSION) : 0;
	uint8_t *departed = row_put_id(m->store, SYSTEM_TABLE_DEPARTED, key, DEPARTED_ROW);

	put_u64(departed + DEPARTED_END, store_meta(m->store)->next_offset);
	if (was_owner)
		put_u64(departed + DEPARTED_FLOOR, floor);
	if (was_owner && version >= get_u64(departed + DEPARTED_VERSION)) {
		put_u64(departed + DEPARTED_VERSION, version);
		departed[DEPARTED_VERDICT] = (uint8_t)verdict;
	}
}

const struct table_rule *former_owner_rule(unsigned table)
{
	static const struct table_rule inbox = { .slot = row_slot_by_id,
						 .export_row = export_inbox,
						 .import_row = import_inbox,
						 .purge_row = purge_inbox };
	static const struct table_rule owners = { .slot = row_slot_by_id,
						  .import_row = import_owners };

	if (table == T_STORE_INBOX_INDEX)
		return &inbox;
	return table == SYSTEM_TABLE_FORMER_OWNERS ? &owners : NULL;
}

/* ---- Retention --------------------------------------------------------------------------- */

uint64_t former_owner_end(struct fsm *m, uint64_t key)
{
	const uint8_t *row = get_key_row(m, SYSTEM_TABLE_DEPARTED, key, NULL);

	return row ? get_u64(row + DEPARTED_END) : 0;
}

bool fsm_classify_moved(struct fsm *m, const struct record_summary *record, bool expired,
			enum retain_verdict *verdict)
{
	const uint8_t *row = get_key_row(m, SYSTEM_TABLE_DEPARTED, record->key, NULL);

	if (row && record->offset < get_u64(row + DEPARTED_END)) {
		/* No reader needs a copy that has been copied again or was never served. */
		*verdict = record->moved ? VERDICT_ERASED :
					   (enum retain_verdict)row[DEPARTED_VERDICT];
		/* Readers of the log skip copies, so an original must outlast its copy. */
		if (*verdict == VERDICT_DEAD && !expired &&
		    record->n > get_u64(row + DEPARTED_FLOOR))
			*verdict = VERDICT_LIVE;
		return true;
	}
	*verdict = VERDICT_LIVE;
	return !fsm_key_readable(m, record->key);
}

/* ---- Forwarding verdicts ----------------------------------------------------------------- */

static void make_queue_key(uint8_t name[QUEUE_KEY], uint64_t key, uint32_t shard)
{
	put_be64(name, key);
	put_be32(name + 8, shard);
}

void fsm_key_verdict_changed(struct fsm *m, uint64_t key)
{
	uint8_t name[QUEUE_KEY], value[DEPARTED_END];
	uint32_t len;
	uint8_t *owners = get_key_row(m, SYSTEM_TABLE_FORMER_OWNERS, key, &len);

	if (!owners)
		return;
	put_u64(owners + OWNERS_VERSION, get_u64(owners + OWNERS_VERSION) + 1);
	row_dirty(m->store, owners);
	put_u64(value + DEPARTED_VERSION, get_u64(owners + OWNERS_VERSION));
	value[DEPARTED_VERDICT] = (uint8_t)m->ops->move->key_verdict(m, key);
	for (uint32_t at = OWNERS_SHARDS; at < len; at += 2) {
		owners = get_key_row(m, SYSTEM_TABLE_FORMER_OWNERS, key, &len);
		make_queue_key(name, key, get_u16(owners + at));
		row_set(m->store, SYSTEM_TABLE_VERDICT_QUEUE, name, QUEUE_KEY, value, sizeof value);
	}
	m->events |= FSM_EVENT_SLOTS;
}

struct queue_walk {
	struct verdict_scan *scan;
	struct move_cmd *cmd;
	unsigned skipped;
};

static bool on_queue_row(void *arg, const void *key, unsigned key_len, const void *value,
			 uint32_t len)
{
	const uint8_t *name = key, *row = value;
	struct queue_walk *w = arg;
	uint32_t shard = key_len == QUEUE_KEY ? get_be32(name + 8) : SHARDS_MAX;

	if (shard >= SHARDS_MAX || len != DEPARTED_END)
		return true;
	w->scan->found = true;
	w->scan->key = get_be64(name);
	w->scan->shard = shard + 1;
	if (shard_bitmap_test(w->scan->failed, shard))
		return ++w->skipped < SCAN_ROWS_MAX;
	*w->cmd = (struct move_cmd){ .op = MOVE_OP_VERDICT,
				     .key = w->scan->key,
				     .target = shard,
				     .version = get_u64(row + DEPARTED_VERSION),
				     .verdict = row[DEPARTED_VERDICT] };
	return false;
}

int former_owner_next_verdict(struct fsm *m, struct verdict_scan *scan, struct move_cmd *c,
			      struct err *e)
{
	struct queue_walk w = { .scan = scan, .cmd = c };
	uint8_t from[QUEUE_KEY];
	int rv;

	*c = (struct move_cmd){ 0 };
	make_queue_key(from, scan->key, scan->shard);
	rv = row_walk_from(m->store, SYSTEM_TABLE_VERDICT_QUEUE, from, QUEUE_KEY, on_queue_row, &w,
			   e);
	scan->ended = !c->op && w.skipped < SCAN_ROWS_MAX;
	return rv;
}

static void apply_verdict(struct fsm *m, const struct move_cmd *c, const uint8_t nonce[16])
{
	uint8_t *row = row_put_id(m->store, SYSTEM_TABLE_DEPARTED, c->key, DEPARTED_ROW);
	struct record *record;

	if (c->version <= get_u64(row + DEPARTED_VERSION))
		return;
	put_u64(row + DEPARTED_VERSION, c->version);
	row[DEPARTED_VERDICT] = (uint8_t)c->verdict;
	fsm_invalidate_scans(m);
	if (c->verdict != VERDICT_ERASED)
		return;
	/* An auditor of this log must see why the payloads disappear. */
	m->erased++;
	record = fsm_add_record(m, RECORD_ERASE, nonce);
	record->key = c->key;
	record_mark_moved(record, m->shard);
}

int former_owner_apply(struct fsm *m, const struct move_cmd *c, const uint8_t nonce[16])
{
	uint8_t name[QUEUE_KEY];
	const uint8_t *row;

	if (c->op == MOVE_OP_VERDICT) {
		apply_verdict(m, c, nonce);
		return FSM_OK;
	}
	make_queue_key(name, c->key, (uint32_t)c->target);
	row = row_get(m->store, SYSTEM_TABLE_VERDICT_QUEUE, name, QUEUE_KEY, NULL);
	if (row && get_u64(row + DEPARTED_VERSION) == c->version)
		row_del(m->store, SYSTEM_TABLE_VERDICT_QUEUE, name, QUEUE_KEY);
	return FSM_OK;
}
