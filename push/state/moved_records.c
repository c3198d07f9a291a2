/* The T_PUSH_MOVED table lists the records that resharding moved to this shard before their push
 * notifications were sent. A key is an account and an inbox sequence number, both big-endian u64.
 * The row whose key is a single zero byte counts the others. */
#include "base/codec/big_endian.h"
#include "push/state/fsm.h"
#include "push/state/moved_records.h"

#define KEY_LEN 16

struct moved_record_row {
	uint64_t time_ms;  /* Unix time */
	uint32_t ttl;	   /* seconds */
	uint32_t priority; /* enum push_priority */
} PACKED;

static void make_key(uint8_t key[KEY_LEN], uint64_t account, uint64_t n)
{
	put_be64(key, account);
	put_be64(key + 8, n);
}

uint64_t push_moved_count(struct fsm *m)
{
	const uint8_t *row = fsm_last_move(m) ? row_get(m->store, T_PUSH_MOVED, "", 1, NULL) : NULL;

	return row ? get_u64(row) : 0;
}

static void add_to_count(struct fsm *m, int delta)
{
	uint8_t *row = row_put(m->store, T_PUSH_MOVED, "", 1, 8);

	put_u64(row, get_u64(row) + (uint64_t)delta);
}

void push_moved_purge(struct fsm *m, const struct moved_row *row)
{
	if (row_get(m->store, T_PUSH_MOVED, row->key, row->key_len, NULL))
		add_to_count(m, -1);
}

void push_moved_import(struct fsm *m, const struct moved_row *row)
{
	push_moved_purge(m, row);
	fsm_store_row(m, row);
	if (row->value)
		add_to_count(m, 1);
}

/* Writes a row, or deletes it if `value` is NULL. */
static void set_row(struct fsm *m, uint64_t account, uint64_t n, const void *value)
{
	uint8_t key[KEY_LEN];

	make_key(key, account, n);
	push_moved_import(
		m, &(struct moved_row){ .table = T_PUSH_MOVED,
					.key = key,
					.key_len = KEY_LEN,
					.value = value,
					.len = value ? sizeof(struct moved_record_row) : 0 });
}

void push_moved_delete(struct fsm *m, uint64_t account, uint64_t n)
{
	set_row(m, account, n, NULL);
}

bool push_record_pending(struct fsm *m, const struct record *record)
{
	struct push_device devices[DEVICES_MAX];
	uint64_t committed, end, retries;

	/* If a record that has moved before is still pending, its row moves too. */
	if (record->flags & RECORD_MOVED || !push_priority_of(record))
		return false;
	push_fsm_backlog(m, &committed, &end, &retries);
	if (record->offset < committed || record->offset >= end)
		return false;
	for (unsigned i = push_fsm_devices(m, record->key, devices); i--;)
		if (devices[i].cursor < record->n && devices[i].notified_seq < record->n)
			return true;
	return false;
}

void push_record_imported(struct fsm *m, const struct record *record, bool pending)
{
	struct moved_record_row row = { record->first_time_ms, record->ttl,
					push_priority_of(record) };

	if (pending)
		set_row(m, record->key, record->n, &row);
}

static bool on_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct push_moved_page *page = arg;
	const struct moved_record_row *row = val;

	if (klen != KEY_LEN || len != sizeof *row)
		return true;
	page->records[page->n++] = (struct push_record){
		.account = get_be64(key),
		.n = get_be64((const uint8_t *)key + 8),
		.time_ms = row->time_ms,
		.ttl = row->ttl,
		.priority = (enum push_priority)row->priority,
	};
	return page->n < PUSH_MOVED_PAGE;
}

int push_moved_list(struct fsm *m, const struct push_record *after, struct push_moved_page *page,
		    struct err *e)
{
	uint8_t key[KEY_LEN];

	page->n = 0;
	make_key(key, after->account, after->n + 1);
	return row_walk_from(m->store, T_PUSH_MOVED, key, KEY_LEN, on_row, page, e);
}
