/* The retention rules for messages, and the commands for audit holds and account erasure.
 *
 * The consensus layer scans, trims and compacts segments (consensus/shard/retention.h). It
 * calls chat_retention to classify each record, and to save the acknowledgements that retried
 * sends may still need. */
#include "base/assert.h"
#include "base/codec/big_endian.h"
#include "base/cursor.h"
#include "services/account/quota_fsm.h"
#include "services/events.h"

static void dedupe_result_key(uint8_t key[20], uint64_t account, uint32_t device, uint64_t id)
{
	put_be64(key, account);
	put_be32(key + 8, device);
	put_be64(key + 12, id);
}

const uint8_t *dedupe_result_find(struct fsm *m, uint64_t account, uint32_t device, uint64_t id)
{
	uint8_t key[20];
	uint32_t len;

	dedupe_result_key(key, account, device, id);
	return row_get(m->store, T_DEDUPE_RESULT, key, 20, &len);
}

void dedupe_result_delete(struct fsm *m, uint64_t account, uint32_t device, uint64_t id)
{
	uint8_t key[20];

	dedupe_result_key(key, account, device, id);
	row_del(m->store, T_DEDUPE_RESULT, key, 20);
}

bool dedupe_contains(struct fsm *m, uint64_t account, uint32_t device, uint64_t id, uint64_t offset)
{
	uint8_t key[12];
	uint64_t at, a = __builtin_bswap64(account);
	uint32_t len, d = __builtin_bswap32(device);
	const uint8_t *row;

	memcpy(key, &a, 8);
	memcpy(key + 8, &d, 4);
	row = row_get(m->store, T_DEDUPE, key, 12, &len);
	return row && dedupe_row_find(row, id, &at) && at == offset;
}

/* A retried send must get its original acknowledgement even after its record is trimmed. */
static void summarize_record(struct fsm *m, const struct record_summary *f, struct buf *out)
{
	struct dedupe_result r = { .from = f->sender,
				   .id = f->seq << 1 | f->part,
				   .offset = f->offset,
				   .lamport = f->lamport,
				   .stamp = f->stamp,
				   .time_ms = f->time_ms,
				   .n = f->n,
				   .device = f->device };

	if (!f->seq || !dedupe_contains(m, r.from, r.device, r.id, r.offset))
		return;
	memcpy(r.mid, f->mid, 16);
	dedupe_result_put(out, &r);
}

static void skip_summary(struct cursor *in)
{
	struct dedupe_result r;

	dedupe_result_get(&r, in);
}

static void save_summary(struct fsm *m, struct cursor *in)
{
	struct dedupe_result r;
	uint8_t key[20], *row;

	AZ(dedupe_result_get(&r, in));
	if (!dedupe_contains(m, r.from, r.device, r.id, r.offset))
		return;
	dedupe_result_key(key, r.from, r.device, r.id);
	row = row_put(m->store, T_DEDUPE_RESULT, key, 20, DEDUPE_RESULT_ROW);
	memcpy(row + R_MID, r.mid, 16);
	put_u64(row + R_LAMPORT, r.lamport);
	put_u64(row + R_STAMP, r.stamp);
	put_u64(row + R_TIME, r.time_ms);
	put_u64(row + R_N, r.n);
}

static int apply_hold(struct fsm *m, uint64_t account, bool on)
{
	uint8_t *row = account_get_row(m, account);
	uint32_t flags;

	if (!row || get_u32(row + A_FLAGS) & ACCOUNT_ERASED)
		return ST_NOT_FOUND;
	flags = get_u32(row + A_FLAGS) & ~ACCOUNT_HELD;
	put_u32(row + A_FLAGS, on ? flags | ACCOUNT_HELD : flags);
	row_dirty(m->store, row);
	fsm_invalidate_scans(m);
	return ST_OK;
}

static int apply_erase(struct fsm *m, uint64_t account, const uint8_t nonce[16])
{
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
		uint8_t *d = devices[i] ? account_get_device_row(m, account, devices[i]) : NULL;

		if (!d)
			continue;
		put_u32(d + D_EPOCH, get_u32(d + D_EPOCH) + 1);
		put_u32(d + D_FLAGS, get_u32(d + D_FLAGS) | DEVICE_REMOVED);
		row_dirty(m->store, d);
		services_device_removed(m, account, devices[i]);
	}
	services_account_erased(m, account);
	quota_erase_account(m, account);
	m->events |= EVENT_DEVICE_REMOVED;
	m->erased++;
	fsm_add_record(m, RECORD_ERASE, nonce)->key = account;
	chat_notify_groups(m, account, 0);
	return ST_OK;
}

int chat_apply_retention(struct fsm *m, const struct cmd *c, const uint8_t nonce[16])
{
	if (c->retain.op == RETAIN_HOLD)
		return apply_hold(m, c->account, c->hold);
	return apply_erase(m, c->account, nonce);
}

int account_skip_trimmed(struct fsm *m, uint64_t account, struct err *e)
{
	uint32_t trims = (uint32_t)fsm_trim_count(m) << ACCOUNT_TRIMS_SHIFT, flags;
	uint64_t oldest, floor;
	uint8_t *row;
	int rv;

	row = account_get_row(m, account);
	flags = get_u32(row + A_FLAGS);
	floor = get_u64(row + A_FLOOR);
	if (flags >> ACCOUNT_TRIMS_SHIFT == trims >> ACCOUNT_TRIMS_SHIFT)
		return 0;
	rv = store_key_oldest(m->store, account, floor + 1, &oldest, e);
	if (rv)
		return rv;
	row = account_get_row(m, account);
	put_u32(row + A_FLAGS, (flags & ((1u << ACCOUNT_TRIMS_SHIFT) - 1)) | trims);
	if (oldest - 1 > floor)
		put_u64(row + A_FLOOR, oldest - 1);
	row_dirty(m->store, row);
	return 0;
}

enum retain_verdict chat_classify_record(struct fsm *m, const struct record_summary *f,
					 uint64_t now_ms, uint64_t ttl_ms)
{
	uint64_t committed, end;
	const uint8_t *row;
	bool expired;

	if (chat_fanout_pending(m, &committed, &end) && f->offset >= committed && f->offset < end)
		return VERDICT_LIVE;
	/* A record that belongs to no inbox or group does not keep a segment alive. */
	if (!f->n)
		return VERDICT_DEAD;
	expired = now_ms > f->time_ms && now_ms - f->time_ms >= fsm_record_ttl_ms(f, ttl_ms);
	row = account_get_row(m, f->key);
	if (!row) {
		/* The key is normally a group. If it has a device, the account row was lost and
		 * may have carried a hold; the lookup then reports corruption. */
		account_get_device_row(m, f->key, 1);
		return expired && !store_check(m->store, NULL) ? VERDICT_DEAD : VERDICT_LIVE;
	}
	if (get_u32(row + A_FLAGS) & ACCOUNT_HELD)
		return VERDICT_HELD;
	if (get_u32(row + A_FLAGS) & ACCOUNT_ERASED)
		return VERDICT_ERASED;
	return expired || f->n <= get_u64(row + A_FLOOR) ? VERDICT_DEAD : VERDICT_LIVE;
}

/* Records that still await fan-out must stay in the log. */
static bool may_trim(struct fsm *m, uint64_t trim_end)
{
	uint64_t offset, end;

	return !chat_fanout_pending(m, &offset, &end) || trim_end <= offset;
}

const struct fsm_retention_ops chat_retention = {
	.classify = chat_classify_record,
	.may_trim = may_trim,
	.summarize = summarize_record,
	.skip_summary = skip_summary,
	.save_summary = save_summary,
};
