/* Stores the dedupe sets and saved acknowledgements by which a shard recognizes a retried send, and
 * moves the sets between shards. */
#include "services/chat/dedupe.h"
#include "base/codec/big_endian.h"
#include "base/minmax.h"
#include "base/proto/send_lane.h"
#include "services/account/account_fsm.h"

#define TABLE "services/chat/dedupe.tbl"
#include "base/codec/schema_define.inc"

void dedupe_result_key(uint8_t key[20], uint64_t account, uint32_t device, uint64_t send_id)
{
	put_be64(key, account);
	put_be32(key + 8, device);
	put_be64(key + 12, send_id);
}

/* Returns the saved acknowledgement of a send (enum dedupe_result_row), or NULL. */
const uint8_t *dedupe_result_find(struct fsm *m, uint64_t account, uint32_t device,
				  uint64_t send_id)
{
	uint8_t key[20];

	dedupe_result_key(key, account, device, send_id);
	return row_get(m->store, T_DEDUPE_RESULT, key, 20, NULL);
}

void dedupe_result_delete(struct fsm *m, uint64_t account, uint32_t device, uint64_t send_id)
{
	uint8_t key[20];

	dedupe_result_key(key, account, device, send_id);
	row_del(m->store, T_DEDUPE_RESULT, key, 20);
}

/* Returns the index of the first slot whose ID is at least `id`. */
static uint32_t dedupe_search(const uint8_t *set, uint32_t count, uint64_t id)
{
	/* Search backward, because a send usually has the highest ID so far. */
	uint32_t i = count;

	while (i > 0 && get_u64(set + (i - 1) * DEDUPE_SLOT_SIZE) >= id)
		i--;
	return i;
}

/* After a restore, a device can take the number of another one (decision 90), whose sends must not
 * count as its own. Each holder of the number therefore has its own row. The key has the holder's
 * position, from 0, instead of its epoch, because retention knows only the fields of a record. */
static uint8_t *get_holder_row(struct fsm *m, const struct cmd_send *s, uint32_t holder,
			       uint8_t key[DEDUPE_KEY], uint32_t *len)
{
	put_be32(key + account_device_key(key, s->from, s->device),
		 holder * SEND_LANES + seq_lane(s->seq));
	return row_get(m->store, T_DEDUPE, key, DEDUPE_KEY, len);
}

uint8_t *dedupe_row_get(struct fsm *m, const struct cmd_send *s, uint8_t key[DEDUPE_KEY],
			uint32_t *len)
{
	for (uint32_t holder = 0;; holder++) {
		uint8_t *row = get_holder_row(m, s, holder, key, len);

		if (!row || get_u32(row + DEDUPE_EPOCH) == s->device_epoch)
			return row;
	}
}

uint8_t *dedupe_row_create(struct fsm *m, const struct cmd_send *s, const uint8_t key[DEDUPE_KEY],
			   uint32_t *len)
{
	uint8_t *row;

	*len = DEDUPE_SLOTS + 2 * DEDUPE_SLOT_SIZE;
	row = row_put(m->store, T_DEDUPE, key, DEDUPE_KEY, *len);
	put_u32(row + DEDUPE_EPOCH, s->device_epoch);
	return row;
}

bool dedupe_row_find(const uint8_t *row, uint64_t id, uint64_t *offset)
{
	uint32_t count = get_u32(row + DEDUPE_COUNT);
	const uint8_t *set = row + DEDUPE_SLOTS;
	uint32_t i = dedupe_search(set, count, id);

	if (i == count || get_u64(set + i * DEDUPE_SLOT_SIZE) != id)
		return false;
	*offset = get_u64(set + i * DEDUPE_SLOT_SIZE + 8);
	return true;
}

/* Returns true if the send is among the device's recent sends and its record is at `offset`. */
bool dedupe_contains(struct fsm *m, uint64_t account, uint32_t device, uint64_t send_id,
		     uint64_t offset)
{
	const struct cmd_send s = { .from = account, .device = device, .seq = send_id >> 1 };
	uint8_t key[DEDUPE_KEY];
	uint64_t stored_offset;
	const uint8_t *row;

	for (uint32_t holder = 0; (row = get_holder_row(m, &s, holder, key, NULL)); holder++)
		if (dedupe_row_find(row, send_id, &stored_offset) && stored_offset == offset)
			return true;
	return false;
}

void dedupe_insert(struct fsm *m, const struct cmd_send *s, uint8_t *row, uint32_t len,
		   const uint8_t key[DEDUPE_KEY], uint64_t id, uint64_t offset)
{
	uint32_t count = get_u32(row + DEDUPE_COUNT), i;
	uint64_t evicted_id = 0;
	uint8_t *set;

	if (count == DEDUPE_SET_MAX) {
		uint64_t seq = get_u64(row + DEDUPE_SLOTS) >> 1;

		/* Retention may have saved the evicted send's acknowledgement. */
		if (get_u64(row + DEDUPE_SLOTS + 8) < m->summarized_end)
			evicted_id = get_u64(row + DEDUPE_SLOTS);
		if (seq > get_u64(row + DEDUPE_FLOOR))
			put_u64(row + DEDUPE_FLOOR, seq);
		memmove(row + DEDUPE_SLOTS, row + DEDUPE_SLOTS + DEDUPE_SLOT_SIZE,
			(count - 1) * DEDUPE_SLOT_SIZE);
		count--;
	} else if (DEDUPE_SLOTS + (count + 1) * DEDUPE_SLOT_SIZE > len) {
		row = row_put(m->store, T_DEDUPE, key, DEDUPE_KEY,
			      DEDUPE_SLOTS + 2 * count * DEDUPE_SLOT_SIZE);
	}
	set = row + DEDUPE_SLOTS;
	i = dedupe_search(set, count, id);
	memmove(set + (i + 1) * DEDUPE_SLOT_SIZE, set + i * DEDUPE_SLOT_SIZE,
		(count - i) * DEDUPE_SLOT_SIZE);
	put_u64(set + i * DEDUPE_SLOT_SIZE, id);
	put_u64(set + i * DEDUPE_SLOT_SIZE + 8, offset);
	put_u32(row + DEDUPE_COUNT, count + 1);
	row_dirty(m->store, row);
	if (evicted_id)
		dedupe_result_delete(m, s->from, s->device, evicted_id);
}

/* A dedupe set covers a lane's sends to all recipients in the shard, so it cannot be divided. The
 * source keeps the set and the acknowledgements. The target merges the send IDs into its own set,
 * and refers a retry to the shard that stored the send.
 *
 * A full set spans more than a client's window (SEND_WINDOW). Evicted sends have therefore been
 * acknowledged, and one shard's floor is valid in every shard. */

/* Writes varints: the epoch, the floor, and for each send the increase of the ID and the shard. */
static void export_dedupe_set(struct fsm *m, const struct moved_row *row, struct buf *value)
{
	const uint8_t *slot = row->value + DEDUPE_SLOTS;
	uint64_t previous_id = 0;

	buf_varint(value, get_u32(row->value + DEDUPE_EPOCH));
	buf_varint(value, get_u64(row->value + DEDUPE_FLOOR));
	for (uint32_t i = get_u32(row->value + DEDUPE_COUNT); i > 0;
	     i--, slot += DEDUPE_SLOT_SIZE) {
		uint64_t offset = get_u64(slot + 8);

		buf_varint(value, get_u64(slot) - previous_id);
		buf_varint(value,
			   offset & DEDUPE_ELSEWHERE ? offset & ~DEDUPE_ELSEWHERE : m->shard);
		previous_id = get_u64(slot);
	}
}

static void raise_dedupe_floor(struct fsm *m, uint8_t *row, uint64_t seq)
{
	put_u64(row + DEDUPE_FLOOR, max_u64(get_u64(row + DEDUPE_FLOOR), seq));
	row_dirty(m->store, row);
}

static void merge_dedupe_set(struct fsm *m, const struct moved_row *moved)
{
	struct cursor in = cursor_of(moved->value, moved->len);
	struct cmd_send s = { 0 };
	uint64_t id = 0, offset;
	uint8_t key[DEDUPE_KEY], *row;
	uint32_t len;

	if (moved->key_len != DEDUPE_KEY || !moved->value)
		return;
	s.from = get_be64(moved->key);
	s.device = get_be32(moved->key + 8);
	s.seq = seq_of(get_be32(moved->key + 12) % SEND_LANES, 0);
	s.device_epoch = cursor_varint32(&in);
	row = dedupe_row_get(m, &s, key, &len);
	if (!row)
		row = dedupe_row_create(m, &s, key, &len);
	raise_dedupe_floor(m, row, cursor_varint(&in));
	while (!in.bad && cursor_left(&in)) {
		uint64_t shard;

		id += cursor_varint(&in);
		shard = cursor_varint(&in);
		if (id >> 1 <= get_u64(row + DEDUPE_FLOOR) || dedupe_row_find(row, id, &offset))
			continue;
		if (get_u32(row + DEDUPE_COUNT) == DEDUPE_SET_MAX &&
		    id < get_u64(row + DEDUPE_SLOTS))
			raise_dedupe_floor(m, row, id >> 1);
		else
			dedupe_insert(m, &s, row, len, key, id, DEDUPE_ELSEWHERE | shard);
		row = row_get(m->store, T_DEDUPE, key, DEDUPE_KEY, &len);
	}
}

const struct table_rule dedupe_table_rule = {
	.table = T_DEDUPE,
	.shared = true,
	.export_row = export_dedupe_set,
	.import_row = merge_dedupe_set,
};
