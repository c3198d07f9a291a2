/* Finds the rows of an account's signed device lists in its shard's state. */
#include "services/account/device_list_rows.h"
#include "base/codec/big_endian.h"
#include "services/account/account_fsm.h"

unsigned device_list_key(uint8_t key[12], uint64_t account, uint32_t epoch)
{
	put_be64(key, account);
	put_be32(key + 8, epoch);
	return 12;
}

struct list_summary *device_list_summary(struct fsm *m, uint64_t account)
{
	const struct account_row *row = account_get_row(m, account);

	if (!row || !(row->flags & ACCOUNT_HAS_DEVICE_LIST))
		return NULL;
	return row_get_id(m->store, T_DEVICE_LIST_SUMMARY, account, NULL);
}

const uint8_t *device_list_row(struct fsm *m, uint64_t account, uint32_t epoch, uint32_t *len)
{
	uint8_t key[12];

	return row_get(m->store, T_DEVICE_LIST, key, device_list_key(key, account, epoch), len);
}

const uint8_t *device_list_latest(struct fsm *m, uint64_t account, uint32_t *len)
{
	const struct list_summary *row = device_list_summary(m, account);

	return row ? device_list_row(m, account, row->epoch, len) : NULL;
}

uint32_t device_list_epoch(struct fsm *m, uint64_t account)
{
	const struct list_summary *row = device_list_summary(m, account);

	return row ? row->epoch : 0;
}
