/* Stores the unfinished erasures of a shard (erasure.h) in SYSTEM_TABLE_ERASURE. */
#include "consensus/fsm/erasure.h"
#include "base/codec/big_endian.h"
#include "consensus/fsm/fsm_impl.h"
#include "consensus/fsm/policy.h"

struct erasure_row {
	uint64_t offset, held_key;
} PACKED;

void erasure_start(struct fsm *m, uint64_t key)
{
	struct erasure_row *row = row_put_id(m->store, SYSTEM_TABLE_ERASURE, key, sizeof *row);

	*row = (struct erasure_row){ .offset = store_meta(m->store)->next_offset + m->n_recs };
}

struct listing {
	struct bytes held;
	struct erasure *out;
	unsigned n, max;
};

static bool list_if_due(void *arg, const void *key, unsigned key_len, const void *value,
			uint32_t len)
{
	const struct erasure_row *row = value;
	struct listing *l = arg;

	if (key_len == 8 && len == sizeof *row && !held_keys_contain(l->held, row->held_key))
		l->out[l->n++] = (struct erasure){ .key = get_be64(key), .offset = row->offset };
	return l->n < l->max;
}

int erasure_list_due(struct fsm *m, uint64_t from, struct erasure *out, unsigned max, unsigned *n,
		     struct err *e)
{
	struct buf held = BUF_INIT;
	struct listing l = { .held = policy_copy_held_keys(m, &held), .out = out, .max = max };
	uint8_t first[8];
	int rv;

	put_be64(first, from);
	rv = row_walk_from(m->store, SYSTEM_TABLE_ERASURE, first, sizeof first, list_if_due, &l, e);
	*n = l.n;
	buf_release(&held);
	return rv;
}

uint64_t erasure_committed_end(struct fsm *m)
{
	const uint8_t *row = row_get(m->store, SYSTEM_TABLE_RETAIN, "erased", 6, NULL);

	return row ? get_u64(row) : 0;
}

int erasure_apply(struct fsm *m, const struct cmd_retain *c, const uint8_t nonce[16])
{
	struct erasure_row *row = row_get_id(m->store, SYSTEM_TABLE_ERASURE, c->key, NULL);
	struct record *record;

	/* The command is a retry, or more records of the key have arrived since the scan. */
	if (!row || row->offset != c->end || (c->held_key && row->held_key == c->held_key))
		return FSM_OBSOLETE;
	record = fsm_add_record(m, c->held_key ? RECORD_ERASE_DEFERRED : RECORD_ERASE_COMMITTED,
				nonce);
	record->key = c->key;
	record->sender = c->held_key;
	if (c->held_key) {
		row->held_key = c->held_key;
		row_dirty(m->store, row);
		return FSM_OK;
	}
	row_del_id(m->store, SYSTEM_TABLE_ERASURE, c->key);
	put_u64(row_put(m->store, SYSTEM_TABLE_RETAIN, "erased", 6, 8), record->offset + 1);
	return FSM_OK;
}
