/* The storage quota of a sender, and the limits on sends to one recipient.
 *
 * The storage quota is a leaky bucket per account and shard. It drains completely in the
 * longest time that a record can live, so it bounds the account's live bytes without any
 * bookkeeping when records are deleted.
 *
 * Send limits are token buckets, stored as the time at which each is full again (GCRA, ITU-T
 * I.371). One row holds the buckets of all recent senders to a recipient, so the number of
 * rows does not depend on the number of senders.
 *
 * The time (m->time_ms) and the limits come from the leader, in the batch of commands that is
 * being applied. Neither mechanism stays locked when that time moves backward. */
#include "services/account/quota_fsm.h"
#include "base/codec/big_endian.h"

#define DRAIN_STEP_MS 3600000ull
#define DRAIN_STEPS (TTL_MAX_S * 1000ull / DRAIN_STEP_MS)
#define PERMANENT_WEIGHT 16 /* data that never expires is charged this many times its size */

#define SENDERS_MAX 256 /* buckets per row; beyond that, the one with the most tokens is evicted */
/* Members of a group exchange keys and receipts ("quiet" records) without being contacts, so
 * these get a larger bucket that refills faster. A large record costs several tokens. */
#define QUIET_BURST_FACTOR 50
#define QUIET_RATE_FACTOR 120
#define QUIET_TOKEN_BYTES 2048

struct storage_row {
	uint64_t used; /* bytes */
	uint64_t drained_ms;
} PACKED;

struct bucket {
	uint64_t sender;
	uint64_t full_ms;
} PACKED;

/* Returns the account's row, drained up to the batch time, or NULL. */
static struct storage_row *drained_storage_row(struct fsm *m, uint64_t account)
{
	uint64_t since_ms, steps, used, drained;
	struct storage_row *row = row_get_id(m->store, T_STORAGE_QUOTA, account, NULL);

	if (!row)
		return NULL;
	since_ms = row->drained_ms;
	if (since_ms > m->time_ms)
		since_ms = m->time_ms;
	else if (m->time_ms - since_ms < DRAIN_STEP_MS)
		return row;
	steps = (m->time_ms - since_ms) / DRAIN_STEP_MS;
	used = row->used;
	drained = steps < DRAIN_STEPS ? steps * quota_of_batch(m).storage_bytes / DRAIN_STEPS :
					used;
	row->used = used > drained ? used - drained : 0;
	row->drained_ms = since_ms + steps * DRAIN_STEP_MS;
	row_dirty(m->store, row);
	return row;
}

/* Returns true if the account has used up its quota. A write that only completes an earlier send
 * sets `reserve`, and may exceed the quota by a sixteenth. */
bool storage_quota_exhausted(struct fsm *m, uint64_t account, bool reserve)
{
	uint64_t limit = quota_of_batch(m).storage_bytes;
	const struct storage_row *row = limit ? drained_storage_row(m, account) : NULL;

	return row && row->used >= limit + (reserve ? limit / 16 : 0);
}

void storage_quota_charge(struct fsm *m, uint64_t account, uint32_t bytes)
{
	struct storage_row *row;

	if (!quota_of_batch(m).storage_bytes)
		return;
	row = drained_storage_row(m, account);
	if (!row) {
		row = row_put_id(m->store, T_STORAGE_QUOTA, account, sizeof *row);
		row->drained_ms = m->time_ms;
	}
	row->used = row->used + bytes + QUOTA_RECORD_OVERHEAD;
	row_dirty(m->store, row);
}

void storage_quota_charge_permanent(struct fsm *m, uint64_t account, uint32_t bytes)
{
	storage_quota_charge(m, account, PERMANENT_WEIGHT * (bytes + QUOTA_RECORD_OVERHEAD));
}

/* The row does not show which recipients the bytes went to. The target of a slot move takes the
 * higher of the two counts, so that a move neither resets a quota nor exhausts it. */
static void merge_storage_row(struct fsm *m, const struct moved_row *moved)
{
	const struct storage_row *row;

	if (moved->key_len != 8 || moved->len != sizeof *row)
		return;
	row = drained_storage_row(m, get_be64(moved->key));
	if (!row || row->used < ((const struct storage_row *)moved->value)->used)
		fsm_store_row(m, moved);
}

const struct table_rule storage_quota_table_rule = {
	.table = T_STORAGE_QUOTA,
	.shared = true,
	.import_row = merge_storage_row,
};

/* Returns the sender's bucket, in a row that is marked dirty. A new bucket is full. */
static struct bucket *find_bucket(struct fsm *m, const uint8_t key[9], uint64_t sender)
{
	uint32_t len = 0;
	struct bucket *row = row_get(m->store, T_SEND_LIMIT, key, 9, &len), *slot = row;
	uint32_t n = len / sizeof *row;

	if (row)
		row_dirty(m->store, row);
	for (uint32_t i = 0; row && i < n; i++) {
		if (row[i].sender == sender)
			return &row[i];
		if (row[i].full_ms < slot->full_ms)
			slot = &row[i];
	}
	if (!slot || (slot->full_ms > m->time_ms && n < SENDERS_MAX))
		slot = (struct bucket *)row_put(m->store, T_SEND_LIMIT, key, 9, len + sizeof *row) +
		       n;
	*slot = (struct bucket){ .sender = sender };
	return slot;
}

/* Takes the tokens for one record of `bytes` bytes from the sender's bucket at `recipient`. Returns
 * 0, or the milliseconds until enough tokens exist. */
uint64_t send_limit_take(struct fsm *m, enum send_limit limit, uint64_t recipient, uint64_t sender,
			 uint32_t bytes)
{
	struct quota_rate rate = limit == SEND_LIMIT_CONTACT ? quota_of_batch(m).sends :
							       quota_of_batch(m).non_contact;
	uint64_t tokens = 1, full_ms, empty_ms, next_ms;
	uint8_t key[9];
	struct bucket *bucket;

	if (!rate.burst)
		return 0;
	if (limit == SEND_LIMIT_QUIET || limit == SEND_LIMIT_INVITATION_QUIET) {
		rate.burst *= QUIET_BURST_FACTOR;
		rate.interval_ms /= QUIET_RATE_FACTOR;
		tokens += bytes / QUIET_TOKEN_BYTES;
	}
	quota_row_key(key, recipient, limit);
	bucket = find_bucket(m, key, sender);
	/* The fewer tokens a bucket has, the later it is full. That time is full_ms now, would be
	 * next_ms after this send, and is empty_ms for a bucket without any tokens. */
	empty_ms = m->time_ms + (uint64_t)rate.burst * rate.interval_ms;
	full_ms = fsm_checked_deadline(m, bucket->full_ms, empty_ms - m->time_ms);
	if (full_ms < m->time_ms)
		full_ms = m->time_ms;
	if (full_ms > empty_ms) /* the clock or the settings changed */
		full_ms = empty_ms;
	next_ms = full_ms + tokens * rate.interval_ms;
	bucket->full_ms = next_ms <= empty_ms ? next_ms : full_ms;
	return next_ms <= empty_ms ? 0 : next_ms - empty_ms;
}

void quota_erase_account(struct fsm *m, uint64_t account)
{
	uint8_t key[9];
	unsigned kind;

	/* The key is the account and a byte for the send limit or mailbox pool. This range covers
	 * both. The last two tables are keyed by the account alone. */
	for (kind = 1; kind <= SEND_LIMIT_INVITATION_QUIET; kind++) {
		quota_row_key(key, account, kind);
		row_del(m->store, T_SEND_LIMIT, key, 9);
		row_del(m->store, T_MAILBOX_POOL, key, 9);
	}
	row_del(m->store, T_STORAGE_QUOTA, key, 8);
	row_del(m->store, T_INVITATIONS, key, 8);
}
