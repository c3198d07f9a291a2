/* Applies the commands that create accounts, add and remove devices, and advance cursors.
 *
 * Only a restore can reuse a device number. A removed device keeps its row. The lowest cursor among
 * an account's devices is its "floor": records up to it no longer count toward mailbox limits
 * and may be deleted.
 *
 * A cursor is the highest inbox sequence number that a device has acknowledged. A device's epoch
 * (`epoch`) is incremented to revoke its access tokens. `list_epoch` counts the changes to the
 * account's set of devices. */
#include "services/account/account_fsm.h"
#include "base/codec/big_endian.h"
#include "base/minmax.h"
#include "base/proto/devlist.h"
#include "consensus/fsm/erasure.h"
#include "services/account/device_list_rows.h"
#include "services/account/fanout_queue.h"
#include "services/account/removal.h"
#include "services/events.h"

#define VERSION_EPOCH_SHIFT 20 /* keeps versions below 2^53 */

unsigned account_device_key(uint8_t key[12], uint64_t account, uint32_t device)
{

	put_be64(key, account);
	put_be32(key + 8, device);
	return 12;
}

struct account_row *account_get_row(struct fsm *m, uint64_t account)
{
	return row_get_id(m->store, T_ACCOUNT, account, NULL);
}

void account_set_flag(struct fsm *m, uint64_t account, uint32_t flag, bool on)
{
	struct account_row *row = account_get_row(m, account);

	row->flags = on ? row->flags | flag : row->flags & ~flag;
	row_dirty(m->store, row);
}

bool account_exists(struct fsm *m, uint64_t account)
{
	const struct account_row *row = account_get_row(m, account);

	return row && !(row->flags & ACCOUNT_ERASED);
}

/* Returns the device's row, or NULL. A device without an account row marks the store as corrupt. */
struct device_row *account_get_device_row(struct fsm *m, uint64_t account, uint32_t device)
{
	bool has_account = account_get_row(m, account) != NULL;
	struct device_row *row;
	uint8_t key[12];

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
	const struct device_row *row = account_get_device_row(m, account, device);

	return row && !(row->flags & DEVICE_REMOVED) ? row->epoch : 0;
}

uint64_t account_device_cursor(struct fsm *m, uint64_t account, uint32_t device)
{
	const struct device_row *row = account_get_device_row(m, account, device);

	return row ? row->cursor : 0;
}

int account_inactive_status(struct fsm *m, uint64_t account, uint32_t device)
{
	const struct account_row *row;

	if (!fsm_last_restore(m).epoch || account_get_device_row(m, account, device))
		return ST_DEVICE_REMOVED;
	row = account_get_row(m, account);
	return !row || (!(row->flags & ACCOUNT_ERASED) && device >= row->next_device) ?
		       ST_DEVICE_LOST :
		       ST_DEVICE_REMOVED;
}

uint32_t account_new_device_epoch(struct fsm *m)
{
	return (uint32_t)min_u64(max_u64(fsm_last_restore(m).epoch, DEVICE_FIRST_EPOCH),
				 DEVICE_LINKED_EPOCH - 1);
}

uint64_t account_next_version(struct fsm *m, uint64_t version)
{
	return max_u64(version + 1, (uint64_t)fsm_last_restore(m).epoch << VERSION_EPOCH_SHIFT);
}

uint64_t account_version_epoch(uint64_t version)
{
	return version >> VERSION_EPOCH_SHIFT;
}

bool account_is_from_later_restore(struct fsm *m, uint32_t epoch, uint64_t version)
{
	return (epoch > account_new_device_epoch(m) && epoch < DEVICE_LINKED_EPOCH) ||
	       account_version_epoch(version) > fsm_last_restore(m).epoch;
}

void account_raise_rank(struct fsm *m, uint64_t account, struct rank rank)
{
	struct account_row *row = account_get_row(m, account);

	if (rank_exceeds(rank, row->latest_rank))
		row->latest_rank = rank;
	row_dirty(m->store, row);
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
	struct account_row *row = account_get_row(m, account);

	if (row)
		return ST_EXISTS;
	row = row_put_id(m->store, T_ACCOUNT, account, sizeof *row);
	row->next_device = 1;
	row->created_ms = m->time_ms;
	return ST_OK;
}

/* Raises the floor to the lowest cursor of the account's devices. The floor never falls. */
void account_update_floor(struct fsm *m, uint64_t account)
{
	struct account_row *row = account_get_row(m, account);
	uint32_t devices[DEVICES_MAX];
	uint64_t floor = UINT64_MAX;
	unsigned i;

	for (i = 0; i < DEVICES_MAX; i++)
		devices[i] = row->devices[i];
	for (i = 0; i < DEVICES_MAX; i++) {
		struct device_row *d;

		if (!devices[i])
			continue;
		d = account_get_device_row(m, account, devices[i]);
		if (!d) {
			store_report_missing_row(m->store, T_DEVICE);
			return;
		}
		if (d->cursor < floor)
			floor = d->cursor;
	}
	row = account_get_row(m, account);
	if (floor != UINT64_MAX && floor > row->floor) {
		row->floor = floor;
		row_dirty(m->store, row);
	}
}

int account_add_device(struct fsm *m, uint64_t account, uint32_t epoch, uint64_t origin,
		       uint32_t *device)
{
	struct account_row *row = account_get_row(m, account);
	struct device_row *added;
	uint8_t key[12];
	uint32_t number;
	uint64_t first_cursor;
	unsigned i;

	if (!row || row->flags & ACCOUNT_ERASED)
		return ST_NOT_FOUND;
	for (i = 0; i < DEVICES_MAX; i++)
		if (!row->devices[i])
			break;
	if (i == DEVICES_MAX)
		return ST_TOO_MANY_DEVICES;
	/* A restore can repeat the removal of a device whose predecessors it has lost. */
	for (number = *device ? *device : row->next_device;
	     !*device && account_get_device_row(m, account, number); number++)
		continue;
	if (!origin)
		origin = device_order(epoch, number);
	account_raise_rank(m, account, device_rank(origin, epoch, number));
	first_cursor = account_inbox_end(m, account);
	row = account_get_row(m, account);
	/* The first device receives all pending messages. A linked device starts at the end of
	 * the inbox and gets the history from another device. */
	if (!row->n_devices)
		first_cursor = 0;
	row->devices[i] = number;
	row->next_device = (uint32_t)max_u64(row->next_device, number + 1);
	row->n_devices++;
	row->list_epoch++;
	row_dirty(m->store, row);
	added = row_put(m->store, T_DEVICE, key, account_device_key(key, account, number),
			sizeof *added);
	*added = (struct device_row){
		.cursor = first_cursor, .created_ms = m->time_ms, .epoch = epoch, .origin = origin
	};
	*device = number;
	fsm_raise(m, EVENT_DEVICE_ADDED, account);
	return ST_OK;
}

/* Returns the origin of a removed device's rank, or 0 if an active device has a lower rank. The
 * repetition of a removal must not outrank a device that has survived it. */
static uint64_t removal_origin(struct fsm *m, uint64_t account, struct rank removed)
{
	for (unsigned i = 0; i < DEVICES_MAX; i++) {
		uint32_t device = account_get_row(m, account)->devices[i];
		const struct device_row *row = device ? account_get_device_row(m, account, device) :
							NULL;

		if (row && row->origin &&
		    rank_exceeds(removed, device_rank(row->origin, row->epoch, device)))
			return 0;
	}
	return removed.origin;
}

int account_revoke_device(struct fsm *m, uint64_t account, uint32_t device)
{
	struct account_row *row = account_get_row(m, account);
	struct device_row *device_row;
	struct removal_repeat_request removal = { .account = account, .device = device };
	struct rank rank;
	unsigned i;

	if (!row)
		return ST_NOT_FOUND;
	for (i = 0; i < DEVICES_MAX; i++)
		if (device && row->devices[i] == device)
			break;
	if (i == DEVICES_MAX)
		return ST_NOT_FOUND;
	row->devices[i] = 0;
	row->n_devices--;
	row->list_epoch++;
	row_dirty(m->store, row);
	device_row = account_get_device_row(m, account, device);
	if (!device_row) {
		store_report_missing_row(m->store, T_DEVICE);
		return ST_OK; /* the batch fails, and the replica is repaired */
	}
	removal.epoch = device_row->epoch++;
	rank = device_rank(device_row->origin, removal.epoch, device);
	device_row->flags |= DEVICE_REMOVED;
	row_dirty(m->store, device_row);
	account_update_floor(m, account);
	services_device_removed(m, account, device);
	removal.origin = removal_origin(m, account, rank);
	removal_append(m, removal);
	fsm_raise(m, EVENT_DEVICE_REMOVED, account);
	return ST_OK;
}

int account_remove_device(struct fsm *m, uint64_t account, uint32_t device)
{
	uint32_t epoch = device_list_epoch(m, account);
	int status = account_revoke_device(m, account, device);

	/* The other devices keep signing under this list until the primary one replaces it. */
	if (status == ST_OK)
		chat_notify_groups(m, account, epoch ? epoch : 1);
	return status;
}

OP_HANDLER(account_add)
{
	return account_create(m, req->account);
}

OP_HANDLER(device_add)
{
	uint32_t epoch = account_new_device_epoch(m);
	int status = account_add_device(m, req->account, epoch, 0, &res->device);

	res->epoch = status ? 0 : epoch;
	return status;
}

static bool may_remove_others(struct fsm *m, uint64_t account, uint32_t device)
{
	uint32_t len;
	const uint8_t *encoded = device_list_latest(m, account, &len);
	const struct devlist_device *listed;
	struct devlist l;

	return !encoded ||
	       (!devlist_decode(&l, encoded, len, NULL) && (listed = devlist_device(&l, device)) &&
		listed->flags & DEVLIST_PRIMARY);
}

/* The role is checked here, because it may move to the very device that is being removed. */
OP_HANDLER(device_remove)
{
	if (req->by && !may_remove_others(m, req->account, req->by))
		return ST_FORBIDDEN;
	return account_remove_device(m, req->account, req->device);
}

OP_HANDLER(inbox_acknowledge)
{
	struct device_row *d;

	if (!account_get_row(m, req->account))
		return ST_NOT_FOUND;
	if (req->cursor > account_inbox_end(m, req->account))
		return ST_AHEAD;
	d = account_get_device_row(m, req->account, req->device);
	if (!d)
		return ST_NOT_FOUND;
	if (d->flags & DEVICE_REMOVED)
		return ST_DEVICE_REMOVED;
	if (req->cursor > d->cursor) {
		d->cursor = req->cursor;
		row_dirty(m->store, d);
		account_update_floor(m, req->account);
	}
	return ST_OK;
}

static bool has_records(struct fsm *m, uint64_t account)
{
	for (unsigned i = 0; i < m->n_recs; i++)
		if (m->recs[i].key == account)
			return true;
	return !store_key_is_empty(m->store, account);
}

/* The trim count in `flags` is the source's. Storing one that has passed makes the next
 * account_skip_trimmed() check the inbox. */
static void import_account(struct fsm *m, const struct moved_row *moved)
{
	uint32_t trims = (uint32_t)(fsm_trim_count(m) - 1) << ACCOUNT_TRIMS_SHIFT;
	struct account_row *row;

	if (moved->len < sizeof *row)
		return; /* account rows are never deleted */
	row = row_put(m->store, T_ACCOUNT, moved->key, moved->key_len, moved->len);
	memcpy(row, moved->value, moved->len);
	row->flags = (row->flags & ((1u << ACCOUNT_TRIMS_SHIFT) - 1)) | trims;
	/* The account was erased after its records had been copied. */
	if (row->flags & ACCOUNT_ERASED && has_records(m, get_be64(moved->key)))
		erasure_start(m, get_be64(moved->key));
}

const struct table_rule account_table_rule = {
	.table = T_ACCOUNT,
	.slot = row_slot_by_id,
	.import_row = import_account,
};

#define TABLE "services/account/account.tbl"
#include "services/operation_define.inc"

const struct service_ops account_service = { .operations = operations };
