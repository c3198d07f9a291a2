/* The rules by which a shard decides which message records it may delete.
 *
 * The consensus layer scans, trims and compacts segments (consensus/retention/retention.h). It
 * calls chat_retention to classify each record, and to save the acknowledgements that retried
 * sends may still need.
 *
 * An account's inbox numbers its records from 1 (the field `n`). The inbox floor (`floor`) is the
 * number up to which every record has been acknowledged by all of the account's devices, or
 * trimmed. Records up to the floor may be deleted before their TTL expires.
 *
 * Sends are deduplicated by device and send ID, which is seq << 1 | part. `seq` is the device's
 * send counter. `part` is 0 for the original message, and 1 for a copy, such as the one in the
 * sender's own inbox. T_DEDUPE maps a device's recent send IDs to record offsets. Before such a
 * record is trimmed, its acknowledgement is saved in T_DEDUPE_RESULT. */
#include "services/chat/retention.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "consensus/fsm/former_owner.h"
#include "consensus/fsm/slot_fsm.h"
#include "services/account/account_fsm.h"
#include "services/account/fanout_queue.h"
#include "services/audit/consumer_fsm.h"
#include "services/chat/dedupe.h"
#include "services/chat/fanout.h"
#include "services/chat/group.h"
#include "services/chat/group_members.h"
#include "services/events.h"

/* A mailbox regains the space of its expired records in steps of this many. */
#define FLOOR_STEP 64

/* Appends the acknowledgement of the record's send to `out` if the send can still be retried. A
 * retry must get the original acknowledgement even after the record is trimmed.
 *
 * An acknowledgement has three times. `stamp` is the Lamport timestamp that this shard gave the
 * record. `lamport` is that of the original message, and differs from `stamp` only for a copy.
 * `time_ms` is the Unix time at which the record was appended. */
static void summarize_record(struct fsm *m, const struct record_summary *record, struct buf *out)
{
	struct dedupe_result ack = { .from = record->sender,
				     .id = record->seq << 1 | record->part,
				     .offset = record->offset,
				     .lamport = record->lamport,
				     .stamp = record->stamp,
				     .time_ms = record->time_ms,
				     .n = record->n,
				     .device = record->device };

	if (!record->seq || !dedupe_contains(m, ack.from, ack.device, ack.id, ack.offset))
		return;
	memcpy(ack.mid, record->mid, 16);
	buf_u8(out, SUMMARY_ACK);
	dedupe_result_put(out, &ack);
}

static void summarize_expiry(struct fsm *m, const struct record_summary *record, struct buf *out)
{
	const struct account_row *row = record->n % FLOOR_STEP ? NULL :
								 account_get_row(m, record->key);

	/* The records of an earlier stay in this shard may be live in the later one. */
	if (!row || record->n <= row->floor || record->offset < former_owner_end(m, record->key))
		return;
	buf_u8(out, SUMMARY_FLOOR);
	buf_u64(out, record->key);
	buf_u64(out, record->n);
}

static void raise_floor(struct fsm *m, uint64_t account, uint64_t floor)
{
	struct account_row *row;

	if (!fsm_key_writable(m, account) || floor > account_inbox_end(m, account) ||
	    !(row = account_get_row(m, account)) || floor <= row->floor)
		return;
	row->floor = floor;
	row_dirty(m->store, row);
}

/* Reads one output of summarize_record(), and sets in->bad if it is malformed. */
static void read_summary(struct cursor *in, struct dedupe_result *ack)
{
	struct schema_reader reader = { .in = *in };
	int rv = schema_read(&reader, dedupe_result_schema(), ack);

	*in = reader.in;
	in->bad |= rv != 0;
}

static void skip_summary(struct cursor *in)
{
	if (cursor_u8(in) == SUMMARY_FLOOR)
		cursor_bytes(in, 2 * sizeof(uint64_t));
	else
		read_summary(in, &(struct dedupe_result){ 0 });
}

/* Stores one summary. Runs on every replica before the trim. */
static void save_summary(struct fsm *m, struct cursor *in)
{
	struct dedupe_result ack;
	uint8_t key[20], *row;

	if (cursor_u8(in) == SUMMARY_FLOOR) {
		uint64_t account = cursor_u64(in);

		raise_floor(m, account, cursor_u64(in));
		return;
	}
	read_summary(in, &ack);
	AZ(in->bad);
	if (!dedupe_contains(m, ack.from, ack.device, ack.id, ack.offset))
		return;
	dedupe_result_key(key, ack.from, ack.device, ack.id);
	row = row_put(m->store, T_DEDUPE_RESULT, key, 20, DEDUPE_RESULT_ROW);
	memcpy(row + R_MID, ack.mid, 16);
	put_u64(row + R_LAMPORT, ack.lamport);
	put_u64(row + R_STAMP, ack.stamp);
	put_u64(row + R_TIME, ack.time_ms);
	put_u64(row + R_N, ack.n);
}

/* Decides whether a record is still needed. record->key is the account or group that it belongs to,
 * now_ms is Unix time, and ttl_ms is the shard's limit on a record's lifetime. */
enum retain_verdict chat_classify_record(struct fsm *m, const struct record_summary *record,
					 uint64_t now_ms, uint64_t ttl_ms)
{
	uint64_t fanout_start, fanout_end;
	const struct account_row *row;
	enum retain_verdict verdict;
	bool expired;

	/* Fan-out has yet to copy the records in this range to the inboxes of group members. */
	if (chat_fanout_pending(m, &fanout_start, &fanout_end) && record->offset >= fanout_start &&
	    record->offset < fanout_end)
		return VERDICT_LIVE;
	/* A record that belongs to no inbox or group does not keep a segment alive. */
	if (!record->n)
		return VERDICT_DEAD;
	expired = now_ms > record->time_ms &&
		  now_ms - record->time_ms >= fsm_record_ttl_ms(record, ttl_ms);
	if (fsm_classify_moved(m, record, expired, &verdict))
		return verdict;
	row = account_get_row(m, record->key);
	if (!row) {
		/* A key without an account row is normally a group, whose records live until they
		 * expire. It could also be an account whose row was lost to corruption.
		 * To detect that, look up device 1, the first device of any
		 * account. If it exists, the lookup marks the store as corrupt, store_check()
		 * fails, and the record is kept. */
		account_get_device_row(m, record->key, 1);
		return expired && !store_check(m->store, NULL) ? VERDICT_DEAD : VERDICT_LIVE;
	}
	if (row->flags & ACCOUNT_ERASED)
		return VERDICT_ERASED;
	return expired || record->n <= row->floor ? VERDICT_DEAD : VERDICT_LIVE;
}

/* A member with a full mailbox receives only a pointer, so the group's record is the only one that
 * shows what the member has received. */
static bool is_held(struct fsm *m, const struct record_summary *record)
{
	return chat_is_group(record->key) && group_has_held_member(m, record->key, record->offset);
}

/* Records that still await fan-out must stay in the log. */
static bool may_trim(struct fsm *m, uint64_t trim_end)
{
	uint64_t fanout_start, fanout_end;

	/* Trims recur even if no group is in use any more, so they delete abandoned groups. */
	consumer_fsm_expire(m);
	return !chat_fanout_pending(m, &fanout_start, &fanout_end) || trim_end <= fanout_start;
}

const struct fsm_retention_ops chat_retention = {
	.classify = chat_classify_record,
	.is_unread = consumer_fsm_holds,
	.is_held = is_held,
	.may_trim = may_trim,
	.summarize = summarize_record,
	.summarize_expiry = summarize_expiry,
	.skip_summary = skip_summary,
	.save_summary = save_summary,
};
