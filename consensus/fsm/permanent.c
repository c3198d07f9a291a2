/* Stores the permanent records (permanent.h) in SYSTEM_TABLE_PERMANENT, keyed by their offsets. */
#include "consensus/fsm/permanent.h"
#include "base/codec/big_endian.h"
#include "consensus/fsm/fsm_impl.h"
#include "log/segment/frame.h"

static uint64_t load_count(struct fsm *m)
{
	const uint8_t *row = row_get(m->store, SYSTEM_TABLE_RETAIN, "permanent", 9, NULL);

	return row ? get_u64(row) : 0;
}

static void save_record(struct fsm *m, struct record *record)
{
	struct buf encoded = BUF_INIT;

	record->seq = load_count(m) + 1;
	put_u64(row_put(m->store, SYSTEM_TABLE_RETAIN, "permanent", 9, 8), record->seq);
	record_encode(&encoded, record);
	memcpy(row_put_id(m->store, SYSTEM_TABLE_PERMANENT, record->offset, (uint32_t)encoded.len),
	       encoded.data, encoded.len);
	buf_release(&encoded);
	store_keep_leaf(m->store, record->offset);
}

void permanent_save_batch(struct fsm *m)
{
	for (struct record *record = m->recs; record < m->recs + m->n_recs; record++) {
		if (record_is_permanent(record->kind))
			save_record(m, record);
		else if (record->kind == RECORD_TRIM)
			record->seq = load_count(m);
	}
}

struct reading {
	bool (*cb)(void *arg, uint64_t offset, struct bytes record);
	void *arg;
};

static bool on_row(void *arg, const void *key, unsigned key_len, const void *value, uint32_t len)
{
	const struct reading *r = arg;

	return key_len != 8 || r->cb(r->arg, get_be64(key), bytes_of(value, len));
}

int permanent_read(struct fsm *m, uint64_t from,
		   bool (*cb)(void *arg, uint64_t offset, struct bytes record), void *arg,
		   struct err *e)
{
	uint8_t first[8];

	put_be64(first, from);
	return row_walk_from(m->store, SYSTEM_TABLE_PERMANENT, first, sizeof first, on_row,
			     &(struct reading){ cb, arg }, e);
}
