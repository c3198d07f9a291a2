/* Keeps the list of removals and erasures, and repeats them in a restored shard. Row 0 of T_REMOVAL
 * holds the length of the list, and row n its n-th item. */
#include "services/account/removal.h"
#include "base/minmax.h"
#include "services/account/account_fsm.h"

struct removal_row {
	uint64_t account;
	uint32_t device;
} PACKED;

uint64_t removal_count(struct fsm *m)
{
	const uint8_t *row = row_get_id(m->store, T_REMOVAL, 0, NULL);

	return row ? get_u64(row) : 0;
}

void removal_append(struct fsm *m, uint64_t account, uint32_t device)
{
	uint64_t count = removal_count(m) + 1;
	struct removal_row *row;

	put_u64(row_put_id(m->store, T_REMOVAL, 0, 8), count);
	row = row_put_id(m->store, T_REMOVAL, count, sizeof *row);
	*row = (struct removal_row){ account, device };
}

OP_HANDLER(removal_list)
{
	uint64_t end = min_u64(min_u64(req->end, removal_count(m)), req->first + REMOVAL_PAGE_MAX);

	for (uint64_t i = req->first; i < end; i++) {
		const struct removal_row *row = row_get_id(m->store, T_REMOVAL, i + 1, NULL);

		if (!row) {
			store_report_missing_row(m->store, T_REMOVAL);
			return store_check(m->store, ctx->err);
		}
		removal_put(&ctx->scratch, &(struct removal){ row->account, row->device });
	}
	res->removals = buf_bytes(&ctx->scratch);
	return ST_OK;
}

bool removal_is_in_effect(struct fsm *m, const struct removal *removal)
{
	const struct account_row *account = account_get_row(m, removal->account);
	const struct device_row *device;

	if (account && account->flags & ACCOUNT_ERASED)
		return true;
	device = account_get_device_row(m, removal->account, removal->device);
	return device && device->flags & DEVICE_REMOVED;
}

/* The device was added after the backup. Its token is still valid, so no other device may get its
 * number. */
static void add_removed_device(struct fsm *m, uint64_t account, uint32_t device)
{
	struct account_row *owner = account_get_row(m, account);
	struct device_row *row;
	uint8_t key[12];

	owner->next_device = (uint32_t)max_u64(owner->next_device, device + 1ull);
	row_dirty(m->store, owner);
	row = row_put(m->store, T_DEVICE, key, account_device_key(key, account, device),
		      sizeof *row);
	row->created_ms = m->time_ms;
	row->epoch = DEVICE_FIRST_EPOCH + 1;
	row->flags = DEVICE_REMOVED;
	removal_append(m, account, device);
}

OP_HANDLER(removal_repeat)
{
	const struct removal *removal = &req->removal;

	if (removal_is_in_effect(m, removal))
		return ST_OK;
	account_create(m, removal->account); /* in case it is newer than the backup */
	if (!removal->device) {
		/* The erasure proves that any hold was released. */
		account_set_flag(m, removal->account, ACCOUNT_HELD, false);
		return account_erase_now(m, removal->account, ctx->nonce);
	}
	if (account_remove_device(m, removal->account, removal->device) == ST_NOT_FOUND)
		add_removed_device(m, removal->account, removal->device);
	return ST_OK;
}
