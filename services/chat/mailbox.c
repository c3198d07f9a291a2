/* Limits an account's mailbox: the records of its inbox that are not yet acknowledged. They are
 * counted in pools (enum mailbox_pool) with separate limits, so that records from non-contacts
 * and groups never take the space of contacts. `floor` is the inbox number up to which all of
 * the account's devices have acknowledged.
 *
 * An acknowledgement names only an inbox number, and not the pools or sizes of the records
 * that it covers. Each pool therefore keeps a short list of runs: the totals of some
 * consecutive records, and the inbox number of the last one. A run counts until all of it is
 * acknowledged, which overestimates the pool by at most one run.
 *
 * The contacts' pool has no row. It is whatever remains of the mailbox, so an ordinary send
 * does no extra work and the estimate errs in favor of contacts.
 *
 * Records are pooled by origin: POOL_CONTACTS, POOL_GROUPS (accepted groups), POOL_REQUESTS (what
 * non-contacts send for the user to see) and POOL_QUIET (their receipts, keys and group events). */
#include "services/chat/mailbox.h"
#include "log/store/tier.h"
#include "services/account/account_fsm.h"
#include "services/account/quota_fsm.h"

#define RUNS_PER_LIMIT 16 /* a run ends at this fraction of a limit */
/* Runs per pool. Only POOL_GROUPS can reach this limit, because it still accepts records without
 * their bodies when it is full. Its last run then keeps growing. */
#define RUNS_MAX 64

/* Byte offsets of a run's u64 fields, followed by its size. */
enum run_entry { RUN_LAST_N = 0, RUN_RECORDS = 8, RUN_BYTES = 16, RUN_SIZE = 24 };

struct usage {
	uint64_t records, bytes;
};

static const struct usage pool_limits[MAILBOX_POOLS] = {
	[POOL_REQUESTS] = { MAILBOX_REQUESTS_MAX, MAILBOX_POOL_BYTES_MAX },
	[POOL_QUIET] = { MAILBOX_QUIET_MAX, MAILBOX_POOL_BYTES_MAX },
	[POOL_GROUPS] = { MAILBOX_RECORDS_MAX, MAILBOX_GROUP_BYTES_MAX },
};

static uint8_t *pool_row(struct fsm *m, uint64_t account, unsigned pool, uint32_t *len)
{
	uint8_t key[9];

	*len = 0;
	quota_row_key(key, account, pool);
	return row_get(m->store, T_MAILBOX_POOL, key, 9, len);
}

/* Sums the runs that are not yet fully acknowledged. */
static struct usage sum_runs(const uint8_t *row, uint32_t len, uint64_t floor)
{
	struct usage sum = { 0, 0 };

	for (uint32_t at = 0; at < len; at += RUN_SIZE) {
		if (get_u64(row + at + RUN_LAST_N) <= floor)
			continue;
		sum.records += get_u64(row + at + RUN_RECORDS);
		sum.bytes += get_u64(row + at + RUN_BYTES);
	}
	return sum;
}

static struct usage pool_usage(struct fsm *m, uint64_t account, unsigned pool, uint64_t floor)
{
	uint32_t len;
	const uint8_t *row = pool_row(m, account, pool, &len);

	return sum_runs(row, len, floor);
}

static bool reaches_limit(struct usage used, enum mailbox_pool pool)
{
	return used.records >= pool_limits[pool].records || used.bytes >= pool_limits[pool].bytes;
}

static bool pool_is_full(struct fsm *m, uint64_t account, enum mailbox_pool pool)
{
	uint64_t floor = account_get_row(m, account)->floor;
	uint64_t total = account_unacknowledged(m, account);
	uint64_t limit = MAILBOX_RECORDS_MAX;
	unsigned other;

	if (pool != POOL_CONTACTS)
		return reaches_limit(pool_usage(m, account, pool, floor), pool);
	/* Records in the other pools do not count against contacts, so they raise the limit. */
	for (other = POOL_REQUESTS; other < MAILBOX_POOLS && total >= limit; other++)
		limit += pool_usage(m, account, other, floor).records;
	return total >= limit;
}

/* Sets *full if the pool has reached a limit. Returns 0 or a store error. */
int mailbox_check(struct fsm *m, uint64_t account, enum mailbox_pool pool, bool *full,
		  struct err *e)
{
	int rv;

	*full = pool_is_full(m, account, pool);
	if (!*full)
		return 0;
	rv = account_skip_trimmed(m, account, e); /* some of the records may have expired */
	if (!rv)
		*full = pool_is_full(m, account, pool);
	return rv;
}

static bool run_has_room(const uint8_t *run, enum mailbox_pool pool)
{
	return get_u64(run + RUN_RECORDS) < pool_limits[pool].records / RUNS_PER_LIMIT &&
	       get_u64(run + RUN_BYTES) < pool_limits[pool].bytes / RUNS_PER_LIMIT;
}

/* Discards acknowledged runs, and returns the run for the next record, in a dirty row. */
static uint8_t *current_run(struct fsm *m, uint64_t account, enum mailbox_pool pool, uint64_t floor)
{
	uint32_t len = 0, acked_len = 0;
	uint8_t key[9], *row;

	quota_row_key(key, account, pool);
	row = row_get(m->store, T_MAILBOX_POOL, key, 9, &len);
	while (acked_len < len && get_u64(row + acked_len + RUN_LAST_N) <= floor)
		acked_len += RUN_SIZE;
	len -= acked_len;
	if (acked_len)
		memmove(row, row + acked_len, len);
	if (len && (len == RUNS_MAX * RUN_SIZE || run_has_room(row + len - RUN_SIZE, pool)))
		return (uint8_t *)row_put(m->store, T_MAILBOX_POOL, key, 9, len) + len - RUN_SIZE;
	row = row_put(m->store, T_MAILBOX_POOL, key, 9, len + RUN_SIZE);
	return memset(row + len, 0, RUN_SIZE);
}

static void extend_run(uint8_t *run, uint64_t n, uint32_t bytes)
{
	put_u64(run + RUN_LAST_N, n);
	put_u64(run + RUN_RECORDS, get_u64(run + RUN_RECORDS) + 1);
	put_u64(run + RUN_BYTES, get_u64(run + RUN_BYTES) + bytes);
}

static uint64_t next_number(struct fsm *m, uint64_t account)
{
	return account_inbox_append(m, account, store_meta(m->store)->next_offset + m->n_recs);
}

/* Counts the record that the caller is about to append, and returns its inbox number. */
uint64_t mailbox_append(struct fsm *m, uint64_t account, enum mailbox_pool pool, uint32_t bytes)
{
	uint64_t n = next_number(m, account);

	if (pool != POOL_CONTACTS)
		extend_run(current_run(m, account, pool, account_get_row(m, account)->floor), n,
			   bytes);
	return n;
}

uint64_t mailbox_try_append_copy(struct fsm *m, uint64_t account, uint32_t bytes)
{
	uint64_t floor = account_get_row(m, account)->floor, n = account_inbox_end(m, account) + 1;
	uint8_t *runs;
	uint32_t len;

	if (n - floor > MAILBOX_RECORDS_MAX)
		return 0;
	runs = pool_row(m, account, POOL_GROUPS, &len);
	if (reaches_limit(sum_runs(runs, len, floor), POOL_GROUPS))
		return 0;
	if (len && get_u64(runs + RUN_LAST_N) > floor &&
	    run_has_room(runs + len - RUN_SIZE, POOL_GROUPS)) {
		extend_run(runs + len - RUN_SIZE, n, bytes);
		row_dirty(m->store, runs);
	} else {
		extend_run(current_run(m, account, POOL_GROUPS, floor), n, bytes);
	}
	return next_number(m, account);
}

/* Raises the inbox floor of an existing account past its trimmed records. No device can acknowledge
 * them any more, so they would otherwise count toward the mailbox limits. Returns 0 or a store
 * error.
 *
 * Finding the oldest retained record may read from disk, so it is done at most once per trim. For
 * this, the bits of `flags` from ACCOUNT_TRIMS_SHIFT upward hold the shard's trim count at the
 * previous call. The bits below are the ACCOUNT_* flags. */
int account_skip_trimmed(struct fsm *m, uint64_t account, struct err *e)
{
	uint32_t shifted_trims = (uint32_t)fsm_trim_count(m) << ACCOUNT_TRIMS_SHIFT, flags;
	uint64_t oldest_retained, inbox_floor;
	struct account_row *row;
	int rv;

	row = account_get_row(m, account);
	flags = row->flags;
	inbox_floor = row->floor;
	if (flags >> ACCOUNT_TRIMS_SHIFT == shifted_trims >> ACCOUNT_TRIMS_SHIFT)
		return 0; /* no trim since the previous call */
	/* The indexes of cold segments cannot be read here. Retention raises the floor instead. */
	if (store_key_may_be_cold(m->store, account))
		return 0;
	rv = store_key_oldest(m->store, account, inbox_floor + 1, &oldest_retained, e);
	if (rv)
		return rv;
	row = account_get_row(m, account);
	row->flags = (flags & ((1u << ACCOUNT_TRIMS_SHIFT) - 1)) | shifted_trims;
	if (oldest_retained - 1 > inbox_floor)
		row->floor = oldest_retained - 1;
	row_dirty(m->store, row);
	return 0;
}
