/* Applies the commands that create accounts, add and remove devices, and advance cursors.
 *
 * Device numbers are never reused, and a removed device keeps its row. The lowest cursor among
 * an account's devices is its "floor": records up to it no longer count toward mailbox limits
 * and may be deleted.
 *
 * A cursor is the highest inbox sequence number that a device has acknowledged, and A_LAST_N is the
 * number of the latest inbox record. A device's epoch (D_EPOCH) is incremented to revoke its access
 * tokens. A_LIST_EPOCH counts the changes to the account's set of devices. */
#include "services/account/account_fsm.h"
#include "base/assert.h"
#include "base/codec/big_endian.h"
#include "services/account/device_list_rows.h"
#include "services/account/fanout_queue.h"
#include "services/events.h"

unsigned account_device_key(uint8_t key[12], uint64_t account, uint32_t device)
{

	put_be64(key, account);
	put_be32(key + 8, device);
	return 12;
}

uint8_t *account_get_row(struct fsm *m, uint64_t account)
{
	return row_get_id(m->store, T_ACCOUNT, account, NULL);
}

bool account_exists(struct fsm *m, uint64_t account)
{
	const uint8_t *row = account_get_row(m, account);

	return row && !(get_u32(row + A_FLAGS) & ACCOUNT_ERASED);
}

/* Returns the device's row, or NULL. A device without an account row marks the store as corrupt. */
uint8_t *account_get_device_row(struct fsm *m, uint64_t account, uint32_t device)
{
	bool has_account = account_get_row(m, account) != NULL;
	uint8_t key[12], *row;

	row = row_get(m->store, T_DEVICE, key, account_device_key(key, account, device), NULL);
	/* Account rows are never deleted, and callers that find a device rely on that. */
	if (row && !has_account) {
		store_report_missing_row(m->store, T_ACCOUNT);
		return NULL;
	}
	return row;
}

uint32_t account_device_epoch(struct fsm *m, uint64_t account, uint32_t device)
{
	const uint8_t *row = account_get_device_row(m, account, device);

	return row && !(get_u32(row + D_FLAGS) & DEVICE_REMOVED) ? get_u32(row + D_EPOCH) : 0;
}

uint64_t account_device_cursor(struct fsm *m, uint64_t account, uint32_t device)
{
	const uint8_t *row = account_get_device_row(m, account, device);

	return row ? get_u64(row + D_CURSOR) : 0;
}

bool account_caller_active(struct fsm *m, const struct caller *caller)
{
	return caller->epoch &&
	       account_device_epoch(m, caller->account, caller->device) == caller->epoch;
}

uint64_t account_previous_owner_end(struct fsm *m, uint64_t account)
{
	const uint8_t *row = row_get_id(m->store, T_INBOX_START, account, NULL);

	return row ? get_u64(row) : 0;
}

int account_create(struct fsm *m, uint64_t account)
{
	uint8_t *row = account_get_row(m, account);

	if (row)
		return ST_EXISTS;
	row = row_put_id(m->store, T_ACCOUNT, account, ACCOUNT_ROW);
	put_u32(row + A_NEXT_DEVICE, 1);
	put_u64(row + A_CREATED, m->time_ms);
	return ST_OK;
}

/* Raises the floor to the lowest cursor of the account's devices. The floor never falls. */
void account_update_floor(struct fsm *m, uint64_t account)
{
	uint8_t *row = account_get_row(m, account);
	uint32_t devices[DEVICES_MAX];
	uint64_t floor = UINT64_MAX;
	unsigned i;

	for (i = 0; i < DEVICES_MAX; i++)
		devices[i] = get_u32(row + A_DEVICES + 4 * i);
	for (i = 0; i < DEVICES_MAX; i++) {
		uint8_t *d;

		if (!devices[i])
			continue;
		d = account_get_device_row(m, account, devices[i]);
		if (!d) {
			store_report_missing_row(m->store, T_DEVICE);
			return;
		}
		if (get_u64(d + D_CURSOR) < floor)
			floor = get_u64(d + D_CURSOR);
	}
	row = account_get_row(m, account);
	if (floor != UINT64_MAX && floor > get_u64(row + A_FLOOR)) {
		put_u64(row + A_FLOOR, floor);
		row_dirty(m->store, row);
	}
}

int account_add_device(struct fsm *m, uint64_t account, uint32_t *device)
{
	uint8_t *row = account_get_row(m, account), key[12];
	uint32_t number;
	uint64_t first_cursor;
	unsigned i;

	if (!row || get_u32(row + A_FLAGS) & ACCOUNT_ERASED)
		return ST_NOT_FOUND;
	for (i = 0; i < DEVICES_MAX; i++)
		if (!get_u32(row + A_DEVICES + 4 * i))
			break;
	if (i == DEVICES_MAX)
		return ST_TOO_MANY_DEVICES;
	number = get_u32(row + A_NEXT_DEVICE);
	/* The first device receives all pending messages. A linked device starts at the end of
	 * the inbox and gets the history from another device. */
	first_cursor = get_u32(row + A_N_DEVICES) ? get_u64(row + A_LAST_N) : 0;
	put_u32(row + A_DEVICES + 4 * i, number);
	put_u32(row + A_NEXT_DEVICE, number + 1);
	put_u32(row + A_N_DEVICES, get_u32(row + A_N_DEVICES) + 1);
	put_u32(row + A_LIST_EPOCH, get_u32(row + A_LIST_EPOCH) + 1);
	row_dirty(m->store, row);
	row = row_put(m->store, T_DEVICE, key, account_device_key(key, account, number),
		      DEVICE_ROW);
	put_u64(row + D_CURSOR, first_cursor);
	put_u64(row + D_CREATED, m->time_ms);
	put_u32(row + D_EPOCH, DEVICE_FIRST_EPOCH);
	*device = number;
	return ST_OK;
}

int account_remove_device(struct fsm *m, uint64_t account, uint32_t device)
{
	uint8_t *row = account_get_row(m, account), *device_row;
	unsigned i;

	if (!row)
		return ST_NOT_FOUND;
	for (i = 0; i < DEVICES_MAX; i++)
		if (device && get_u32(row + A_DEVICES + 4 * i) == device)
			break;
	if (i == DEVICES_MAX)
		return ST_NOT_FOUND;
	put_u32(row + A_DEVICES + 4 * i, 0);
	put_u32(row + A_N_DEVICES, get_u32(row + A_N_DEVICES) - 1);
	put_u32(row + A_LIST_EPOCH, get_u32(row + A_LIST_EPOCH) + 1);
	row_dirty(m->store, row);
	device_row = account_get_device_row(m, account, device);
	if (!device_row) {
		store_report_missing_row(m->store, T_DEVICE);
		return ST_OK; /* the batch fails, and the replica is repaired */
	}
	put_u32(device_row + D_EPOCH, get_u32(device_row + D_EPOCH) + 1);
	put_u32(device_row + D_FLAGS, get_u32(device_row + D_FLAGS) | DEVICE_REMOVED);
	row_dirty(m->store, device_row);
	account_update_floor(m, account);
	services_device_removed(m, account, device);
	fsm_raise(m, EVENT_DEVICE_REMOVED, account);
	/* The next device list will be the first without this device. */
	chat_notify_groups(m, account, device_list_epoch(m, account) + 1);
	return ST_OK;
}

OP_HANDLER(account_add)
{
	return account_create(m, req->account);
}

OP_HANDLER(device_add)
{
	int status = account_add_device(m, req->account, &res->device);

	res->epoch = status ? 0 : DEVICE_FIRST_EPOCH;
	return status;
}

OP_HANDLER(device_remove)
{
	return account_remove_device(m, req->account, req->device);
}

OP_HANDLER(inbox_acknowledge)
{
	uint8_t *row = account_get_row(m, req->account), *d;

	if (!row)
		return ST_NOT_FOUND;
	if (req->cursor > get_u64(row + A_LAST_N))
		return ST_AHEAD;
	d = account_get_device_row(m, req->account, req->device);
	if (!d)
		return ST_NOT_FOUND;
	if (get_u32(d + D_FLAGS) & DEVICE_REMOVED)
		return ST_DEVICE_REMOVED;
	if (req->cursor > get_u64(d + D_CURSOR)) {
		put_u64(d + D_CURSOR, req->cursor);
		row_dirty(m->store, d);
		account_update_floor(m, req->account);
	}
	return ST_OK;
}

/* The trim count in A_FLAGS is the source's. Storing one that has passed makes the next
 * account_skip_trimmed() check the inbox. */
static void import_account(struct fsm *m, const struct moved_row *moved)
{
	uint32_t trims = (uint32_t)(fsm_trim_count(m) - 1) << ACCOUNT_TRIMS_SHIFT;
	uint8_t *row;

	if (moved->len < ACCOUNT_ROW)
		return; /* account rows are never deleted */
	row = row_put(m->store, T_ACCOUNT, moved->key, moved->key_len, moved->len);
	memcpy(row, moved->value, moved->len);
	put_u32(row + A_FLAGS,
		(get_u32(row + A_FLAGS) & ((1u << ACCOUNT_TRIMS_SHIFT) - 1)) | trims);
}

const struct table_rule account_table_rule = {
	.table = T_ACCOUNT,
	.slot = row_slot_by_id,
	.import_row = import_account,
};

#define TABLE "services/account/account.tbl"
#include "services/operation_define.inc"

const struct service_ops account_service = { .operations = operations };
