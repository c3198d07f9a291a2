/* Extends erasure to the records that a key has left in the logs of its former owners.
 *
 * A former owner has deleted the key's rows, so it keeps one row for all of those records. The
 * current owner lists the former owners, and queues a notification for each when the key is
 * erased. */
#include "base/codec/big_endian.h"
#include "consensus/fsm/erasure.h"
#include "consensus/fsm/former_owner.h"
#include "log/meta/recovery_marker.h"

#include <string.h>

struct departed_row {
	uint64_t end;	/* the key's records are before this offset */
	uint64_t floor; /* of its inbox */
	uint8_t erased;
} PACKED;

#define QUEUE_KEY 12
#define SCAN_ROWS_MAX 4096 /* rows of the queue that one call skips */

static void *get_key_row(struct fsm *m, unsigned table, uint64_t key, uint32_t *len)
{
	return m->slots ? row_get_id(m->store, table, key, len) : NULL;
}

/* ---- Moving a key ------------------------------------------------------------------------ */

void former_owner_add_source(struct fsm *m, uint64_t key)
{
	uint16_t source = (uint16_t)fsm_transfer(m)->source;
	uint32_t len = 0;
	uint8_t *shards = get_key_row(m, SYSTEM_TABLE_FORMER_OWNERS, key, &len);

	for (uint32_t at = 0; at < len; at += 2)
		if (get_u16(shards + at) == source)
			return;
	shards = row_put_id(m->store, SYSTEM_TABLE_FORMER_OWNERS, key, len + 2);
	put_u16(shards + len, source);
}

static void import_owners(struct fsm *m, const struct moved_row *row)
{
	if (!row->len || row->len > 2 * SHARDS_MAX || row->len % 2)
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
	bool erased = was_owner && m->ops->move->key_is_erased(m, key);
	uint64_t floor = was_owner ? m->ops->move->key_floor(m, key) : 0;
	struct departed_row *departed = row_put_id(m->store, SYSTEM_TABLE_DEPARTED, key,
						   sizeof *departed);

	departed->end = store_meta(m->store)->next_offset;
	if (was_owner)
		departed->floor = floor;
	departed->erased |= erased;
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
	const struct departed_row *row = get_key_row(m, SYSTEM_TABLE_DEPARTED, key, NULL);

	return row ? row->end : 0;
}

bool fsm_classify_moved(struct fsm *m, const struct record_summary *record, bool expired,
			enum retain_verdict *verdict)
{
	const struct departed_row *row = get_key_row(m, SYSTEM_TABLE_DEPARTED, record->key, NULL);

	if (row && record->offset < row->end) {
		/* No reader needs a copy that has been copied again or was never served. */
		if (record->moved || row->erased)
			*verdict = VERDICT_ERASED;
		else /* Readers of the log skip copies, so an original must outlast its copy. */
			*verdict = expired || record->n <= row->floor ? VERDICT_DEAD : VERDICT_LIVE;
		return true;
	}
	*verdict = VERDICT_LIVE;
	return !fsm_key_readable(m, record->key);
}

/* ---- Forwarding erasures ----------------------------------------------------------------- */

static void make_queue_key(uint8_t name[QUEUE_KEY], uint64_t key, uint32_t shard)
{
	put_be64(name, key);
	put_be32(name + 8, shard);
}

void fsm_erase_key(struct fsm *m, uint64_t key, const uint8_t nonce[16])
{
	uint8_t name[QUEUE_KEY];
	const uint8_t *shards;
	uint32_t len;

	erasure_start(m, key);
	fsm_add_record(m, RECORD_ERASE, nonce)->key = key;
	for (uint32_t at = 0;
	     (shards = get_key_row(m, SYSTEM_TABLE_FORMER_OWNERS, key, &len)) && at < len;
	     at += 2) {
		make_queue_key(name, key, get_u16(shards + at));
		row_put(m->store, SYSTEM_TABLE_ERASURE_QUEUE, name, QUEUE_KEY, 1);
		m->events |= FSM_EVENT_SLOTS;
	}
}

struct queue_walk {
	struct erasure_queue_scan *scan;
	struct move_cmd *cmd;
	unsigned skipped;
};

static bool on_queue_row(void *arg, const void *key, unsigned key_len, const void *value,
			 uint32_t len)
{
	const uint8_t *name = key;
	struct queue_walk *w = arg;
	uint32_t shard = key_len == QUEUE_KEY ? get_be32(name + 8) : SHARDS_MAX;

	(void)value;
	(void)len;
	if (shard >= SHARDS_MAX)
		return true;
	w->scan->found = true;
	w->scan->key = get_be64(name);
	w->scan->shard = shard + 1;
	if (shard_bitmap_test(w->scan->failed, shard))
		return ++w->skipped < SCAN_ROWS_MAX;
	*w->cmd = (struct move_cmd){ .op = MOVE_OP_ERASE, .key = w->scan->key, .target = shard };
	return false;
}

int former_owner_next_erasure(struct fsm *m, struct erasure_queue_scan *scan, struct move_cmd *c,
			      struct err *e)
{
	struct queue_walk w = { .scan = scan, .cmd = c };
	uint8_t from[QUEUE_KEY];
	int rv;

	*c = (struct move_cmd){ 0 };
	make_queue_key(from, scan->key, scan->shard);
	rv = row_walk_from(m->store, SYSTEM_TABLE_ERASURE_QUEUE, from, QUEUE_KEY, on_queue_row, &w,
			   e);
	scan->ended = !c->op && w.skipped < SCAN_ROWS_MAX;
	return rv;
}

static void apply_erase(struct fsm *m, const struct move_cmd *c, const uint8_t nonce[16])
{
	struct departed_row *row = row_put_id(m->store, SYSTEM_TABLE_DEPARTED, c->key, sizeof *row);
	struct record *record;

	if (row->erased)
		return;
	row->erased = true;
	erasure_start(m, c->key);
	/* An auditor of this log must see why the payloads disappear. */
	record = fsm_add_record(m, RECORD_ERASE, nonce);
	record->key = c->key;
	record_mark_moved(record, m->shard);
}

int former_owner_apply(struct fsm *m, const struct move_cmd *c, const uint8_t nonce[16])
{
	uint8_t name[QUEUE_KEY];

	if (c->op == MOVE_OP_ERASE) {
		apply_erase(m, c, nonce);
		return FSM_OK;
	}
	make_queue_key(name, c->key, (uint32_t)c->target);
	row_del(m->store, SYSTEM_TABLE_ERASURE_QUEUE, name, QUEUE_KEY);
	return FSM_OK;
}
