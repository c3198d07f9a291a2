/* Applies audit holds and the erasure of accounts.
 *
 * An audit hold is a flag that an operator sets on an account. While it is set, the account's
 * records are kept even after their TTL, and the account cannot be erased. */
#include "services/account/account_fsm.h"
#include "services/account/fanout_queue.h"
#include "services/account/quota_fsm.h"
#include "services/account/removal.h"
#include "services/events.h"

OP_HANDLER(account_hold)
{
	if (req->create)
		account_create(m, req->account);
	if (!account_exists(m, req->account))
		return ST_NOT_FOUND;
	account_set_flag(m, req->account, ACCOUNT_HELD, req->held);
	removal_append_hold(m, req->account, req->held);
	/* A scan that began before this change may have classified held records as dead. */
	fsm_invalidate_scans(m);
	fsm_key_verdict_changed(m, req->account);
	return ST_OK;
}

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
	if (row->flags & ACCOUNT_HELD)
		return ST_HELD;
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
	m->erased++;
	fsm_key_verdict_changed(m, account);
	fsm_add_record(m, RECORD_ERASE, nonce)->key = account;
	chat_notify_groups(m, account, 0); /* device list epoch 0 announces an erasure */
	return ST_OK;
}

OP_HANDLER(account_erase)
{
	res->was_unknown = req->create && account_create(m, req->account) == ST_OK;
	return account_erase_now(m, req->account, ctx->nonce);
}
