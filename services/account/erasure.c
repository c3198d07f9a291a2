/* Applies the erasure of an account. */
#include "services/account/account_fsm.h"
#include "services/account/fanout_queue.h"
#include "services/account/quota_fsm.h"
#include "services/account/removal.h"
#include "services/events.h"

/* Erases an account permanently: removes its devices, deletes its data in all services and notifies
 * its groups. The account row remains, marked ACCOUNT_ERASED, so that compaction deletes the
 * content of the account's records. */
int account_erase_now(struct fsm *m, uint64_t account, const uint8_t nonce[16])
{
	struct account_row *row = account_get_row(m, account);
	uint32_t devices[DEVICES_MAX];
	unsigned i;

	if (!row)
		return ST_NOT_FOUND;
	if (row->flags & ACCOUNT_ERASED)
		return ST_EXISTS;
	for (i = 0; i < DEVICES_MAX; i++) {
		devices[i] = row->devices[i];
		row->devices[i] = 0;
	}
	row->n_devices = 0;
	row->list_epoch++;
	row->flags |= ACCOUNT_ERASED;
	row_dirty(m->store, row);
	for (i = 0; i < DEVICES_MAX; i++) {
		struct device_row *device_row =
			devices[i] ? account_get_device_row(m, account, devices[i]) : NULL;

		if (!device_row)
			continue;
		device_row->epoch++;
		device_row->flags |= DEVICE_REMOVED;
		row_dirty(m->store, device_row);
		services_device_removed(m, account, devices[i]);
	}
	services_account_erased(m, account);
	quota_erase_account(m, account);
	removal_append(m, (struct removal_repeat_request){ .account = account });
	fsm_raise(m, EVENT_DEVICE_REMOVED, account);
	fsm_erase_key(m, account, nonce);
	chat_notify_groups(m, account, 0); /* device list epoch 0 announces an erasure */
	return ST_OK;
}

OP_HANDLER(account_erase)
{
	res->was_unknown = req->create && account_create(m, req->account) == ST_OK;
	return account_erase_now(m, req->account, ctx->nonce);
}
