/* The receiving side of fan-out, which copies a group's messages into its members' inboxes: the
 * positions by which a shard deduplicates those copies (decision 50).
 *
 * Copies from one source shard arrive ordered by position: the source record's offset, then the
 * recipient's ID. While a shard has the slots that it was created with, one position per source
 * (T_FANIN_POSITION) describes them all.
 *
 * A slot that arrives from another shard can be ahead of the others or behind them. From its first
 * move on, a shard therefore keeps a position per slot and source (T_FANIN_SLOT), which moves with
 * the slot. T_FANIN_POSITION no longer changes. It is the default for the shard's initial slots, so
 * it is copied to every shard that receives any of them.
 *
 * T_FANIN_STREAM then takes over the detection of gaps. Its position means that all earlier copies
 * have been applied to the slots that one epoch of the slot table assigns to this shard. */
#include "services/chat/fanin.h"
#include "base/cluster/slot.h"
#include "base/codec/big_endian.h"

struct fanin_row {
	uint64_t offset;	/* of the source record */
	uint64_t member;	/* ID of the last recipient processed for that record */
	uint32_t cluster_epoch; /* to which the offset belongs */
	uint32_t slot_epoch;	/* of the slot table in T_FANIN_STREAM, otherwise 0 */
} PACKED;

/* `row` may be NULL. After a restore or an unsafe recovery (decisions 16 and 19), the source reuses
 * offsets for different records. The position therefore restarts in each cluster epoch, which can
 * duplicate copies but never drops one. */
static struct chat_position read_position(const struct fanin *in, const struct fanin_row *row)
{
	if (!row || row->cluster_epoch != in->source->cluster_epoch)
		return (struct chat_position){ 0, 0 };
	return (struct chat_position){ row->offset, row->member };
}

static void write_position(const struct fanin *in, struct fanin_row *row,
			   struct chat_position position)
{
	row->offset = position.offset;
	row->member = position.member;
	row->cluster_epoch = in->source->cluster_epoch;
	row_dirty(in->fsm->store, row);
}

static unsigned stream_table(const struct fanin *in)
{
	return in->by_slot ? T_FANIN_STREAM : T_FANIN_POSITION;
}

bool fanin_begin(struct fanin *in, struct fsm *m, const struct chat_source *source)
{
	uint32_t key = __builtin_bswap32(source->shard);
	const struct fanin_row *row;

	*in = (struct fanin){ .fsm = m, .source = source, .by_slot = fsm_last_move(m) != 0 };
	row = row_get(m->store, stream_table(in), &key, 4, NULL);
	if (row && row->cluster_epoch > source->cluster_epoch)
		return false;
	if (row && (!in->by_slot || row->slot_epoch == source->slot_epoch))
		in->applied = read_position(in, row);
	return !chat_position_before(in->applied, source->prev);
}

/* Returns the position that the recipient's initial shard had reached before its first move. */
static struct chat_position initial_position(const struct fanin *in, uint64_t recipient)
{
	uint32_t shard = chat_initial_shard(in->fsm, recipient);
	uint8_t key[8];

	put_be32(key, in->source->shard);
	put_be32(key + 4, shard);
	return read_position(in, row_get(in->fsm->store, T_FANIN_POSITION, key,
					 shard == in->fsm->shard ? 4 : 8, NULL));
}

/* Advances the recipient's slot to `position`. Returns false if it has already reached it. */
static bool advance_slot(const struct fanin *in, struct chat_position position)
{
	struct chat_position applied;
	struct fanin_row *row;
	uint8_t key[8];

	put_be32(key, slot_of_key(position.member));
	put_be32(key + 4, in->source->shard);
	row = row_get(in->fsm->store, T_FANIN_SLOT, key, 8, NULL);
	applied = row ? read_position(in, row) : initial_position(in, position.member);
	if (!chat_position_before(applied, position))
		return false;
	if (!row)
		row = row_put(in->fsm->store, T_FANIN_SLOT, key, 8, sizeof *row);
	write_position(in, row, position);
	return true;
}

bool fanin_accept(struct fanin *in, uint64_t recipient)
{
	const struct chat_position position = { in->source->offset, recipient };

	if (!chat_position_before(in->applied, position))
		return false;
	in->applied = position;
	return !in->by_slot || advance_slot(in, position);
}

void fanin_end(struct fanin *in)
{
	uint32_t key = __builtin_bswap32(in->source->shard);
	struct fanin_row *row = row_put(in->fsm->store, stream_table(in), &key, 4, sizeof *row);

	row->slot_epoch = in->by_slot ? in->source->slot_epoch : 0;
	write_position(in, row, in->applied);
}

uint32_t fanin_row_slot(const uint8_t *key, unsigned key_len)
{
	return key_len == 8 && get_be32(key) < SLOT_COUNT ? get_be32(key) : SLOT_NONE;
}

void fanin_import_position(struct fsm *m, const struct moved_row *row)
{
	uint8_t key[8];

	if (!row->value || row->len != sizeof(struct fanin_row) || row->key_len > sizeof key)
		return;
	/* The key of a shard's own row lacks the shard's number. */
	put_be64(key, fsm_transfer(m)->source);
	memcpy(key, row->key, row->key_len);
	row_set(m->store, T_FANIN_POSITION, key, 8, row->value, sizeof(struct fanin_row));
}

uint32_t chat_initial_shard(struct fsm *m, uint64_t key)
{
	return fsm_last_move(m) ? slot_initial_shard(slot_of_key(key), m->initial_shards) :
				  m->shard;
}
