/* Tracks, in one row per shard, the records that group fan-out has yet to deliver. */
#include "services/account/fanout_queue.h"
#include "base/minmax.h"
#include "base/proto/message_class.h"
#include "services/events.h"

struct fanout_row {
	uint64_t committed; /* all records before this offset have been copied */
	uint64_t end;	    /* offset after the last record that needs copies */
} PACKED;

/* Returns the shard's only fan-out row, or NULL. The records at offsets from `committed` up
 * to, but excluding, `end` may still need copies. */
static struct fanout_row *fanout_row(struct fsm *m)
{
	return row_get(m->store, T_FANOUT_POSITION, "position", 8, NULL);
}

void chat_schedule_fanout(struct fsm *m, uint64_t offset)
{
	struct fanout_row *row = row_put(m->store, T_FANOUT_POSITION, "position", 8, sizeof *row);

	/* If nothing is pending, the consumer can skip ahead to this record. */
	if (row->committed == row->end)
		row->committed = offset;
	row->end = offset + 1;
	m->events |= EVENT_FANOUT_DUE;
}

int chat_fanout_advance(struct fsm *m, uint64_t offset)
{
	struct fanout_row *row = fanout_row(m);

	if (!row || offset > row->end)
		return ST_BAD_REQUEST;
	if (offset > row->committed) {
		row->committed = offset;
		row_dirty(m->store, row);
	}
	return ST_OK;
}

void chat_fanout_rewind(struct fsm *m, uint64_t offset)
{
	uint64_t first = max_u64(offset, store_trim_offset(m->store));
	struct fanout_row *row = fanout_row(m);

	if (row && first < row->committed) {
		row->committed = first;
		row_dirty(m->store, row);
	}
}

bool chat_fanout_pending(struct fsm *m, uint64_t *committed, uint64_t *end)
{
	const struct fanout_row *row = fanout_row(m);

	*committed = row ? row->committed : 0;
	*end = row ? row->end : 0;
	return *committed < *end;
}

/* Appends a notice, which fan-out delivers to the account's groups. list_epoch is the version of
 * the account's new device list, or 0 if the account was erased; it travels in the `after`
 * field. */
static struct record *append_notice(struct fsm *m, uint64_t account, uint32_t list_epoch)
{
	struct record *rec = &m->recs[m->n_recs];

	*rec = (struct record){
		.kind = RECORD_DIRECTORY,
		.cls = CLASS_EVENT,
		.msg_flags = CHAT_FLAG_NOTICE,
		.offset = store_meta(m->store)->next_offset + m->n_recs,
		.time_ms = m->time_ms,
		.lamport = fsm_lamport(m) + 1,
		.key = account,
		.sender = account,
		.after = list_epoch,
	}; /* A record without a payload needs no nonce. */
	m->n_recs++;
	chat_schedule_fanout(m, rec->offset);
	return rec;
}

struct record *chat_notify_groups(struct fsm *m, uint64_t account, uint32_t list_epoch)
{
	return row_get_id(m->store, T_ACCOUNT_GROUPS, account, NULL) ?
		       append_notice(m, account, list_epoch) :
		       NULL;
}

struct record *chat_notify_group(struct fsm *m, uint64_t account, uint64_t group,
				 uint32_t list_epoch)
{
	struct record *rec = append_notice(m, account, list_epoch);

	rec->msg_flags |= CHAT_FLAG_ONE_GROUP;
	put_u64(rec->mid, group);
	return rec;
}

void chat_notify_new_identity(struct fsm *m, uint64_t account, uint32_t list_epoch)
{
	struct record *rec = chat_notify_groups(m, account, list_epoch);

	if (rec)
		rec->msg_flags |= CHAT_FLAG_REREGISTERED;
}

unsigned chat_account_groups(struct fsm *m, uint64_t account, uint64_t *groups)
{
	uint32_t len = 0, i;
	const uint8_t *row = row_get_id(m->store, T_ACCOUNT_GROUPS, account, &len);

	for (i = 0; i < len / 8; i++)
		groups[i] = get_u64(row + 8 * i) | CHAT_GROUP_BIT; /* ignored groups lack the bit */
	return i;
}
