/* The retention rules for messages, and the commands for audit holds and account erasure.
 *
 * The consensus layer scans, trims and compacts segments (consensus/retention/retention.h). It
 * calls chat_retention to classify each record, and to save the acknowledgements that retried
 * sends may still need.
 *
 * An account's inbox numbers its records from 1 (the field `n`). The inbox floor (A_FLOOR) is the
 * number up to which every record has been acknowledged by all of the account's devices, or
 * trimmed. Records up to the floor may be deleted before their TTL expires.
 *
 * An audit hold is a flag that an operator sets on an account. While it is set, the account's
 * records are kept even after their TTL, and the account cannot be erased.
 *
 * Sends are deduplicated by device and send ID, which is seq << 1 | part. `seq` is the device's
 * send counter. `part` is 0 for the original message, and 1 for a copy, such as the one in the
 * sender's own inbox. T_DEDUPE maps a device's recent send IDs to record offsets. Before such a
 * record is trimmed, its acknowledgement is saved in T_DEDUPE_RESULT. */
#include "base/assert.h"
#include "base/codec/big_endian.h"
#include "base/cursor.h"
#include "services/account/quota_fsm.h"
#include "services/audit/consumer_fsm.h"
#include "services/events.h"

static void dedupe_result_key(uint8_t key[20], uint64_t account, uint32_t device, uint64_t send_id)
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
	uint32_t len;

	dedupe_result_key(key, account, device, send_id);
	return row_get(m->store, T_DEDUPE_RESULT, key, 20, &len);
}

void dedupe_result_delete(struct fsm *m, uint64_t account, uint32_t device, uint64_t send_id)
{
	uint8_t key[20];

	dedupe_result_key(key, account, device, send_id);
	row_del(m->store, T_DEDUPE_RESULT, key, 20);
}

/* Returns true if the send is among the device's recent sends and its record is at `offset`. */
bool dedupe_contains(struct fsm *m, uint64_t account, uint32_t device, uint64_t send_id,
		     uint64_t offset)
{
	uint8_t key[DEDUPE_KEY];
	uint64_t stored_offset;
	uint32_t len;
	const uint8_t *row = row_get(m->store, T_DEDUPE, key,
				     dedupe_key(key, account, device, send_id >> 1), &len);

	return row && dedupe_row_find(row, send_id, &stored_offset) && stored_offset == offset;
}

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
	dedupe_result_put(out, &ack);
}

/* Reads past one output of summarize_record(), and sets in->bad if it is malformed. */
static void skip_summary(struct cursor *in)
{
	struct dedupe_result ack;

	dedupe_result_get(&ack, in);
}

/* Stores one output of summarize_record(). Runs on every replica before the trim. */
static void save_summary(struct fsm *m, struct cursor *in)
{
	struct dedupe_result ack;
	uint8_t key[20], *row;

	AZ(dedupe_result_get(&ack, in));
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

OP_HANDLER(account_hold)
{
	uint8_t *row = account_get_row(m, req->account);
	uint32_t flags;

	if (!row || get_u32(row + A_FLAGS) & ACCOUNT_ERASED)
		return ST_NOT_FOUND;
	flags = get_u32(row + A_FLAGS) & ~ACCOUNT_HELD;
	put_u32(row + A_FLAGS, req->held ? flags | ACCOUNT_HELD : flags);
	row_dirty(m->store, row);
	/* A scan that began before this change may have classified held records as dead. */
	fsm_invalidate_scans(m);
	fsm_key_verdict_changed(m, req->account);
	return ST_OK;
}

/* Erases an account permanently: removes its devices, deletes its data in all services and notifies
 * its groups. The account row remains, marked ACCOUNT_ERASED, so that compaction deletes the
 * content of the account's records. */
OP_HANDLER(account_erase)
{
	uint64_t account = req->account;
	uint8_t *row = account_get_row(m, account);
	uint32_t devices[DEVICES_MAX];
	unsigned i;

	if (!row)
		return ST_NOT_FOUND;
	if (get_u32(row + A_FLAGS) & ACCOUNT_ERASED)
		return ST_EXISTS;
	if (get_u32(row + A_FLAGS) & ACCOUNT_HELD)
		return ST_HELD;
	for (i = 0; i < DEVICES_MAX; i++) {
		devices[i] = get_u32(row + A_DEVICES + 4 * i);
		put_u32(row + A_DEVICES + 4 * i, 0);
	}
	put_u32(row + A_N_DEVICES, 0);
	put_u32(row + A_LIST_EPOCH, get_u32(row + A_LIST_EPOCH) + 1);
	put_u32(row + A_FLAGS, get_u32(row + A_FLAGS) | ACCOUNT_ERASED);
	row_dirty(m->store, row);
	for (i = 0; i < DEVICES_MAX; i++) {
		uint8_t *device_row = devices[i] ? account_get_device_row(m, account, devices[i]) :
						   NULL;

		if (!device_row)
			continue;
		put_u32(device_row + D_EPOCH, get_u32(device_row + D_EPOCH) + 1);
		put_u32(device_row + D_FLAGS, get_u32(device_row + D_FLAGS) | DEVICE_REMOVED);
		row_dirty(m->store, device_row);
		services_device_removed(m, account, devices[i]);
	}
	services_account_erased(m, account);
	quota_erase_account(m, account);
	fsm_raise(m, EVENT_DEVICE_REMOVED, account);
	m->erased++;
	fsm_key_verdict_changed(m, account);
	fsm_add_record(m, RECORD_ERASE, ctx->nonce)->key = account;
	chat_notify_groups(m, account, 0); /* device list epoch 0 announces an erasure */
	return ST_OK;
}

/* Raises the inbox floor of an existing account past its trimmed records. No device can acknowledge
 * them any more, so they would otherwise count toward the mailbox limits. Returns 0 or a store
 * error.
 *
 * Finding the oldest retained record may read from disk, so it is done at most once per trim. For
 * this, the bits of A_FLAGS from ACCOUNT_TRIMS_SHIFT upward hold the shard's trim count at the
 * previous call. The bits below are the ACCOUNT_* flags. */
int account_skip_trimmed(struct fsm *m, uint64_t account, struct err *e)
{
	uint32_t shifted_trims = (uint32_t)fsm_trim_count(m) << ACCOUNT_TRIMS_SHIFT, flags;
	uint64_t oldest_retained, inbox_floor;
	uint8_t *row;
	int rv;

	row = account_get_row(m, account);
	flags = get_u32(row + A_FLAGS);
	inbox_floor = get_u64(row + A_FLOOR);
	if (flags >> ACCOUNT_TRIMS_SHIFT == shifted_trims >> ACCOUNT_TRIMS_SHIFT)
		return 0; /* no trim since the previous call */
	rv = store_key_oldest(m->store, account, inbox_floor + 1, &oldest_retained, e);
	if (rv)
		return rv;
	row = account_get_row(m, account);
	put_u32(row + A_FLAGS, (flags & ((1u << ACCOUNT_TRIMS_SHIFT) - 1)) | shifted_trims);
	if (oldest_retained - 1 > inbox_floor)
		put_u64(row + A_FLOOR, oldest_retained - 1);
	row_dirty(m->store, row);
	return 0;
}

/* Decides whether a record is still needed. record->key is the account or group that it belongs to,
 * now_ms is Unix time, and ttl_ms is the shard's limit on a record's lifetime. */
enum retain_verdict chat_classify_record(struct fsm *m, const struct record_summary *record,
					 uint64_t now_ms, uint64_t ttl_ms)
{
	uint64_t fanout_start, fanout_end;
	const uint8_t *row;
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
		 * expire. It could also be an account whose row was lost to corruption, along with
		 * any audit hold. To detect that, look up device 1, the first device of any
		 * account. If it exists, the lookup marks the store as corrupt, store_check()
		 * fails, and the record is kept. */
		account_get_device_row(m, record->key, 1);
		return expired && !store_check(m->store, NULL) ? VERDICT_DEAD : VERDICT_LIVE;
	}
	if (get_u32(row + A_FLAGS) & ACCOUNT_HELD)
		return VERDICT_HELD;
	if (get_u32(row + A_FLAGS) & ACCOUNT_ERASED)
		return VERDICT_ERASED;
	return expired || record->n <= get_u64(row + A_FLOOR) ? VERDICT_DEAD : VERDICT_LIVE;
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
	.may_trim = may_trim,
	.summarize = summarize_record,
	.skip_summary = skip_summary,
	.save_summary = save_summary,
};
